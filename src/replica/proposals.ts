/**
 * This member's proposals, from the request until the entry is applied here, across leader changes.
 *
 * If the leader supports it, a forwarded proposal is bound to the leader's term, which means that
 * it is appended in that term or not at all (`raft/proposals.ts`). Terms never decrease along the
 * log. So if this member applies an entry of a later term without having applied the proposal, the
 * proposal will never commit, and it is proposed again.
 *
 * Safety: no other proposal is retried. An unbound proposal may still commit, because a deposed
 * leader running Go's etcd or etcd-node up to 0.4.0 forwards it to the new leader. A proposal in
 * flight during a snapshot install may be in that snapshot. These proposals, and those that we
 * appended as leader, fail with an unknown outcome unless they are applied soon after an election.
 *
 * A proposal is neither submitted nor retried once its caller has given up. The caller may have
 * written a newer value through another member since.
 *
 * Without `rescuesWrites`, proposals fare as in etcd: one that an election has lost waits for the
 * request timeout, and a leader refuses new ones while it transfers its leadership.
 */

import { type EtcdError, errors } from '../base/errors.ts';
import type { Cancellable } from '../base/ports.ts';
import type { MemberId, Term } from '../base/types.ts';
import { ETCD_OUTCOMES } from '../config/behavior.ts';
import type { Raft } from '../raft/raft.ts';
import { Waiters } from './waiting.ts';

export interface Conditions {
  /** If set, the proposal is never forwarded, and fails unless this member leads in this term. */
  readonly onlyInTerm?: Term | undefined;
  /** If this caller has cancelled before Raft accepts the proposal, it is dropped. */
  readonly caller?: Cancellable | undefined;
}

/** An encoded proposal that Raft has not accepted yet. */
export interface QueuedProposal extends Conditions {
  readonly kind: 'normal' | 'conf-change' | 'conf-change-v2';
  readonly data: Uint8Array;
}

/** A proposal that Raft has accepted. */
interface InFlight {
  readonly term: Term;
  /** The proposal to retry if it does not commit in `term`, or `null` if a retry is unsafe. */
  retry: QueuedProposal | null;
}

type Proposer = Pick<Raft, 'propose' | 'proposeMembership' | 'state' | 'term' | 'isTransferring'>;

export class Proposals {
  /** Waiters by request ID. A proposal may be applied after its timeout; its result is dropped. */
  readonly outcomes = new Waiters<bigint, unknown>();
  readonly #graceMs: number;
  readonly #rescuesWrites: boolean;
  #unaccepted = new Map<bigint, QueuedProposal>();
  readonly #inFlight = new Map<bigint, InFlight>();
  #appliedTerm: Term;
  /** The latest term that a proposal was bound to. `null` once a later term's entry is applied. */
  #boundTerm: Term | null = null;
  /** When proposals were last withheld from an unreachable leader, and in which term. */
  #withheld = { atMs: Number.NEGATIVE_INFINITY, term: 0 };

  /** `graceMs` is the extra wait for a proposal that the previous leader may still forward. */
  constructor(appliedTerm: Term, graceMs: number, rescuesWrites = true) {
    this.#appliedTerm = appliedTerm;
    this.#graceMs = rescuesWrites ? graceMs : Number.POSITIVE_INFINITY;
    this.#rescuesWrites = rescuesWrites;
  }

  get unaccepted(): number {
    return this.#unaccepted.size;
  }

  add<T>(id: bigint, offer: QueuedProposal, sinceMs: number, timeoutMs: number): Promise<T> {
    this.#unaccepted.set(id, offer);
    return this.outcomes.add(id, sinceMs, timeoutMs) as Promise<T>;
  }

  /** Records that the queued proposals are not submitted, because the leader is unreachable. */
  withhold(nowMs: number, term: Term): void {
    this.#withheld = { atMs: nowMs, term };
  }

  #wasWithheld(sinceMs: number | null): boolean {
    return sinceMs !== null && sinceMs <= this.#withheld.atMs;
  }

  /**
   * Submits the queued proposals to Raft in order, until it drops one. `isBound` is true if this
   * member is a follower whose leader checks proposal terms.
   */
  submitTo(raft: Proposer, isBound: boolean): void {
    const { term } = raft;
    // Wait while proposals of an earlier term may need a retry, so that new ones do not overtake.
    if (this.#inFlight.size > 0 && (this.#boundTerm ?? term) < term) return;
    for (const [id, offer] of this.#unaccepted) {
      const { kind, data, onlyInTerm, caller } = offer;
      if (isAbandoned(offer)) {
        // It fails at the end of this turn, through `withdraw`.
        this.outcomes.shorten(id, Number.NEGATIVE_INFINITY);
        continue;
      }
      if (onlyInTerm !== undefined && (raft.state !== 'leader' || term !== onlyInTerm)) {
        this.#refuse(id, errors.leaderChanged);
        continue;
      }
      if (raft.isTransferring) {
        if (this.#rescuesWrites) caller?.onDeviation?.(ETCD_OUTCOMES.writeInTransfer);
        else this.#refuse(id, errors.proposalDropped);
        continue;
      }
      // A new leader discards membership changes until it has applied the log that it inherited.
      if (kind !== 'normal' && this.#appliedTerm < term && this.#rescuesWrites) return;
      const isAccepted =
        kind === 'normal'
          ? raft.propose(data, isBound)
          : raft.proposeMembership(kind, data, isBound);
      if (!isAccepted) return;
      this.#unaccepted.delete(id);
      this.#inFlight.set(id, { term, retry: isBound ? offer : null });
      if (isBound) this.#boundTerm = term;
      if (caller?.onDeviation === undefined || this.#withheld.term === term) continue;
      if (this.#wasWithheld(this.outcomes.sinceMs(id))) caller.onDeviation(ETCD_OUTCOMES.write);
    }
  }

  #refuse(id: bigint, error: EtcdError): void {
    this.#unaccepted.delete(id);
    this.outcomes.reject(id, error);
  }

  /** Records that the proposal's entry was applied. Its result may be reported later. */
  applied(id: bigint): void {
    this.#inFlight.delete(id);
  }

  /** Disables retries of the proposals in flight, because the snapshot may contain them. */
  snapshotInstalled(): void {
    for (const proposal of this.#inFlight.values()) proposal.retry = null;
  }

  /**
   * Records the term of the last applied entry, and returns whether it is new. If so, proposals of
   * earlier terms are queued again or, if a retry is unsafe, time out within `graceMs`.
   */
  reachedTerm(term: Term, nowMs: number): boolean {
    if (term <= this.#appliedTerm) return false;
    this.#appliedTerm = term;
    if ((this.#boundTerm ?? term) < term) this.#boundTerm = null;
    const retries: [bigint, QueuedProposal][] = [];
    for (const [id, proposal] of this.#inFlight) {
      if (proposal.term >= term) continue;
      if (proposal.retry === null) this.outcomes.shorten(id, nowMs + this.#graceMs);
      else retries.push([id, proposal.retry]);
    }
    for (const [id, { caller }] of retries) {
      this.#inFlight.delete(id);
      caller?.onDeviation?.(ETCD_OUTCOMES.write);
    }
    this.#unaccepted = new Map([...retries, ...this.#unaccepted]);
    return true;
  }

  /** Removes a timed-out proposal. Returns its error, or `null` if the cause is unknown. */
  withdraw(id: bigint): EtcdError | null {
    const offer = this.#unaccepted.get(id);
    // Raft never accepted it. etcd gives the same errors if a proposal waits in vain for a leader.
    if (offer !== undefined) {
      this.#unaccepted.delete(id);
      if (isAbandoned(offer)) return errors.contextCanceled;
      // etcd would have forwarded a proposal that we withheld, so it counts as lost.
      return this.#wasWithheld(this.outcomes.sinceMs(id)) ? null : errors.deadlineExceeded;
    }
    const term = this.#inFlight.get(id)?.term ?? this.#appliedTerm;
    this.#inFlight.delete(id);
    return term < this.#appliedTerm && this.#rescuesWrites ? errors.timeoutDueToLeaderFail : null;
  }
}

function isAbandoned({ caller }: Conditions): boolean {
  return caller?.cancelled === true && caller.keepsWrites !== true;
}

export interface LostProposal {
  /** When the proposal was made. */
  readonly sinceMs: number;
  /** When this member last learned of a new leader. */
  readonly electedMs: number;
  readonly electionTimeoutMs: number;
  readonly self: MemberId;
  readonly lead: MemberId | null;
  readonly members: readonly MemberId[];
  readonly activeSinceMs: (id: MemberId) => number | null;
}

/**
 * Chooses the error for a proposal that timed out. As in etcd, it names the likely cause if there
 * is one: a leader failure or a lost connection.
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
