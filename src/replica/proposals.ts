/**
 * This member's proposals, from the request until the entry is applied here, across leader changes.
 *
 * A proposal that is forwarded to a leader which checks terms is bound to that leader's term: it is
 * appended in that term or not at all (`raft/proposals.ts`). Terms never decrease along the log. So
 * if this member applies an entry of a later term without having applied the proposal, the proposal
 * will never commit, and it is proposed again.
 *
 * Safety: nothing else is proposed twice. Go's etcd and etcd-node up to 0.4.0 pass a late proposal
 * on to their successor, and a snapshot does not show which proposals it contains. Those fail with
 * an unknown outcome soon after the election, as do the entries that a deposed leader appended.
 */

import { type EtcdError, errors } from '../base/errors.ts';
import type { MemberId, Term } from '../base/types.ts';
import type { Raft } from '../raft/raft.ts';
import { Waiters } from './waiting.ts';

/** An encoded entry that waits for Raft to take it. */
export interface Offer {
  readonly kind: 'normal' | 'conf-change' | 'conf-change-v2';
  readonly data: Uint8Array;
  /** Only this member may append it, as the leader of this term; any other leader must not. */
  readonly onlyInTerm?: Term | undefined;
}

/** A proposal that Raft has taken. */
interface InFlight {
  readonly term: Term;
  /** What to propose again if the term ends without it; `null` where that is not safe. */
  retry: Offer | null;
}

type Proposer = Pick<Raft, 'propose' | 'proposeMembership' | 'state' | 'term'>;

export class Proposals {
  /** By request id. One that timed out may still be applied: that outcome finds nobody waiting. */
  readonly outcomes = new Waiters<bigint, unknown>();
  readonly #graceMs: number;
  #unaccepted = new Map<bigint, Offer>();
  readonly #inFlight = new Map<bigint, InFlight>();
  #appliedTerm: Term;
  /** The latest term to which a proposal was bound; `null` once that term has ended in the log. */
  #boundTerm: Term | null = null;

  /** `graceMs`: how long a proposal that the former leader may pass on is still waited for. */
  constructor(appliedTerm: Term, graceMs: number) {
    this.#appliedTerm = appliedTerm;
    this.#graceMs = graceMs;
  }

  /** How many Raft has not taken yet. */
  get unaccepted(): number {
    return this.#unaccepted.size;
  }

  add<T>(id: bigint, offer: Offer, sinceMs: number, timeoutMs: number): Promise<T> {
    this.#unaccepted.set(id, offer);
    return this.outcomes.add(id, sinceMs, timeoutMs) as Promise<T>;
  }

  /**
   * Hands over what waits for Raft, in order, until it refuses one. `isBound`: this member is a
   * follower, and its leader checks terms.
   */
  offerTo(raft: Proposer, isBound: boolean): void {
    const { term } = raft;
    // A later request must not overtake one that is about to be proposed again.
    if (this.#inFlight.size > 0 && (this.#boundTerm ?? term) < term) return;
    for (const [id, offer] of this.#unaccepted) {
      const { kind, data, onlyInTerm } = offer;
      if (onlyInTerm !== undefined && (raft.state !== 'leader' || term !== onlyInTerm)) {
        this.#unaccepted.delete(id);
        this.outcomes.reject(id, errors.leaderChanged);
        continue;
      }
      // A new leader discards membership changes until it has applied the log that it inherited.
      if (kind !== 'normal' && this.#appliedTerm < term) return;
      const isTaken =
        kind === 'normal'
          ? raft.propose(data, isBound)
          : raft.proposeMembership(kind, data, isBound);
      if (!isTaken) return;
      this.#unaccepted.delete(id);
      this.#inFlight.set(id, { term, retry: isBound ? offer : null });
      if (isBound) this.#boundTerm = term;
    }
  }

  /** The proposal's entry was applied. Its outcome may be reported later. */
  applied(id: bigint): void {
    this.#inFlight.delete(id);
  }

  /** The snapshot may contain any proposal in flight. */
  snapshotInstalled(): void {
    for (const proposal of this.#inFlight.values()) proposal.retry = null;
  }

  /** The log is applied up to an entry of `term`. True if that is the first of its term. */
  reachedTerm(term: Term, nowMs: number): boolean {
    if (term <= this.#appliedTerm) return false;
    this.#appliedTerm = term;
    if ((this.#boundTerm ?? term) < term) this.#boundTerm = null;
    const retries: [bigint, Offer][] = [];
    for (const [id, proposal] of this.#inFlight) {
      if (proposal.term >= term) continue;
      if (proposal.retry === null) this.outcomes.shorten(id, nowMs + this.#graceMs);
      else retries.push([id, proposal.retry]);
    }
    for (const [id] of retries) this.#inFlight.delete(id);
    this.#unaccepted = new Map([...retries, ...this.#unaccepted]);
    return true;
  }

  /** Forgets a proposal whose time is up. Returns its error, or `null` if the cause is unknown. */
  withdraw(id: bigint): EtcdError | null {
    // etcd: a proposal that no leader took ends as a deadline.
    if (this.#unaccepted.delete(id)) return errors.deadlineExceeded;
    const term = this.#inFlight.get(id)?.term ?? this.#appliedTerm;
    this.#inFlight.delete(id);
    return term < this.#appliedTerm ? errors.timeoutDueToLeaderFail : null;
  }
}

export interface LostProposal {
  /** When it was proposed. */
  readonly sinceMs: number;
  /** When the present leader, or the last one, came to be known. */
  readonly electedMs: number;
  readonly electionTimeoutMs: number;
  readonly self: MemberId;
  readonly lead: MemberId | null;
  readonly members: readonly MemberId[];
  readonly activeSinceMs: (id: MemberId) => number | null;
}

/**
 * What the client of a request is told that was proposed and then not heard of again. etcd: a
 * timeout that names the likely reason, as far as this member can know it.
 */
export function lostProposalError(lost: LostProposal): EtcdError {
  const { sinceMs, electedMs, electionTimeoutMs, self, lead, members } = lost;
  if (sinceMs > electedMs - 2 * electionTimeoutMs && sinceMs < electedMs) {
    return errors.timeoutDueToLeaderFail;
  }
  if (lead === null) return errors.timeout;
  const connected = (id: MemberId): boolean => {
    const since = id === self ? 0 : lost.activeSinceMs(id);
    return since !== null && since <= sinceMs;
  };
  const reached =
    lead === self ? 2 * members.filter(connected).length > members.length : connected(lead);
  return reached ? errors.timeout : errors.timeoutDueToConnectionLost;
}
