/**
 * Tracks this member's proposals from the request until this member has applied the entry, also
 * across leader changes. Unlike etcd, it retries a proposal that an election has provably lost.
 *
 * If the leader supports it, a follower binds a forwarded proposal to the current term, so that the
 * proposal is appended in that term or not at all (`raft/proposals.ts`). Terms never decrease along
 * the log. So if this member applies an entry of a later term without having applied the proposal,
 * the proposal will never commit, and it is proposed again.
 *
 * Safety: no other proposal is retried, because it could be applied twice. An unbound proposal may
 * still commit, because a deposed leader that runs Go's etcd forwards it to the new leader. A
 * proposal that was in flight when a snapshot was installed may be contained in that snapshot.
 * These proposals, and those that this member appended as the leader, fail with an unknown outcome
 * unless they are applied soon after an election.
 *
 * A proposal is neither given to Raft nor retried once its caller has cancelled it. The client may
 * have written a newer value through another member since, which the proposal would overwrite.
 *
 * If `rescuesWrites` is off, proposals are treated as in etcd: one that is lost in an election
 * waits for the request timeout, and a leader refuses new ones while it transfers its leadership.
 */

import { type EtcdError, errors } from '../base/errors.ts';
import { type Cancellable, isAbandoned } from '../base/ports.ts';
import type { MemberId, Term } from '../base/types.ts';
import type { Raft } from '../raft/raft.ts';
import { Waiters } from './waiting.ts';

export interface Conditions {
  /** If set, the proposal is never forwarded, and fails unless this member leads in this term. */
  readonly onlyInTerm?: Term | undefined;
  /**
   * The client's call. If it is cancelled before Raft accepts the proposal, the proposal is
   * dropped.
   */
  readonly caller?: Cancellable | undefined;
}

/** An encoded proposal that Raft has not accepted yet. */
export interface QueuedProposal extends Conditions {
  readonly kind: 'normal' | 'conf-change' | 'conf-change-v2';
  readonly data: Uint8Array;
}

/** A proposal that Raft has appended or forwarded to the leader, and that is not applied yet. */
interface InFlight {
  readonly term: Term;
  /**
   * What to propose again if the entry turns out not to have been committed in `term`. It is `null`
   * if a retry is unsafe, because the first attempt might be applied as well.
   */
  retry: QueuedProposal | null;
}

type Proposer = Pick<Raft, 'propose' | 'proposeMembership' | 'state' | 'term' | 'isTransferring'>;

export class Proposals {
  /**
   * The callers that wait for the result of a proposal, by request ID. A proposal may still be
   * applied after its caller has timed out, in which case the result is dropped.
   */
  readonly outcomes = new Waiters<bigint, unknown>();
  readonly #graceMs: number;
  readonly #rescuesWrites: boolean;
  #unaccepted = new Map<bigint, QueuedProposal>();
  readonly #inFlight = new Map<bigint, InFlight>();
  #appliedTerm: Term;
  /**
   * The latest term in which this member forwarded a proposal that the leader may append only in
   * that term. This becomes `null` once an entry of a later term is applied. By then, each such
   * proposal has either been applied, or is known to be lost and is proposed again.
   */
  #boundTerm: Term | null = null;
  /** When the queued proposals were last kept back, because the leader was unreachable. */
  #withheldMs = Number.NEGATIVE_INFINITY;

  /**
   * `graceMs` is how long a proposal of an earlier term that cannot be retried is still waited for,
   * once an entry of a new term has been applied. The previous leader may yet forward such a
   * proposal to the new one.
   */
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

  /**
   * Records that the queued proposals are being kept back instead of forwarded, because the leader
   * is unreachable. etcd would have sent and lost them, so if they time out they get the error that
   * etcd gives for a lost proposal.
   */
  withhold(nowMs: number): void {
    this.#withheldMs = nowMs;
  }

  #wasWithheld(sinceMs: number | null): boolean {
    return sinceMs !== null && sinceMs <= this.#withheldMs;
  }

  /**
   * Gives the queued proposals to Raft in order, and stops at the first one that Raft drops. That
   * one and the rest stay queued. `isBound` is true if this member is a follower whose leader can
   * be told to append a proposal only in the current term, which makes it safe to retry the
   * proposal after an election.
   */
  submitTo(raft: Proposer, isBound: boolean): void {
    const { term } = raft;
    // Some forwarded proposals may be appended only in the term in which they were sent. While such
    // proposals from an earlier term are unresolved, submit nothing new. If the election has lost
    // them, they will be retried, and newer proposals must not get into the log before them.
    if (this.#inFlight.size > 0 && (this.#boundTerm ?? term) < term) return;
    for (const [id, offer] of this.#unaccepted) {
      const { kind, data, onlyInTerm } = offer;
      if (isAbandoned(offer.caller)) {
        // The caller has cancelled. Move the proposal's deadline into the past, so that the
        // proposal is removed and rejected when the replica's loop next checks the deadlines.
        this.outcomes.shorten(id, Number.NEGATIVE_INFINITY);
        continue;
      }
      if (onlyInTerm !== undefined && (raft.state !== 'leader' || term !== onlyInTerm)) {
        this.#refuse(id, errors.leaderChanged);
        continue;
      }
      if (raft.isTransferring) {
        if (!this.#rescuesWrites) this.#refuse(id, errors.proposalDropped);
        continue;
      }
      // Keep a conf change queued until an entry of the current term has been applied. A new leader
      // discards conf changes until it has applied the entries that it inherited.
      if (kind !== 'normal' && this.#appliedTerm < term && this.#rescuesWrites) return;
      const isAccepted =
        kind === 'normal'
          ? raft.propose(data, isBound)
          : raft.proposeMembership(kind, data, isBound);
      if (!isAccepted) return;
      this.#unaccepted.delete(id);
      this.#inFlight.set(id, { term, retry: isBound ? offer : null });
      if (isBound) this.#boundTerm = term;
    }
  }

  #refuse(id: bigint, error: EtcdError): void {
    this.#unaccepted.delete(id);
    this.outcomes.reject(id, error);
  }

  /**
   * Records that the proposal's entry has been applied, so that it is never retried. Its caller
   * gets the result separately through `outcomes`, possibly later.
   */
  applied(id: bigint): void {
    this.#inFlight.delete(id);
  }

  /**
   * Called when a snapshot has been installed. The proposals in flight must no longer be retried,
   * because the snapshot may already contain their effects, and this member cannot tell.
   */
  snapshotInstalled(): void {
    for (const proposal of this.#inFlight.values()) proposal.retry = null;
  }

  /**
   * Records the term of the last applied entry, and returns whether it is higher than before. If
   * so, no entry of an earlier term can follow in the log. The proposals in flight from earlier
   * terms are then queued again or, if a retry is unsafe, time out within `graceMs`.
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
    for (const [id] of retries) this.#inFlight.delete(id);
    this.#unaccepted = new Map([...retries, ...this.#unaccepted]);
    return true;
  }

  /**
   * Forgets a proposal whose deadline has passed, and returns the error for the client. Returns
   * `null` if the cause of the timeout is not known here. The caller then chooses the error from
   * the recent elections and the state of the connections.
   */
  withdraw(id: bigint): EtcdError | null {
    const offer = this.#unaccepted.get(id);
    // The proposal was still queued, and never reached Raft. It fails with "context canceled" or
    // "context deadline exceeded", as a call does in etcd that is cancelled or times out while its
    // proposal is waiting for a leader.
    if (offer !== undefined) {
      this.#unaccepted.delete(id);
      if (isAbandoned(offer.caller)) return errors.contextCanceled;
      // If the proposal was kept back from an unreachable leader, etcd would have forwarded it and
      // lost it. Return `null`, so that the client gets etcd's "request timed out" error, as for a
      // lost proposal, and not `deadlineExceeded`.
      return this.#wasWithheld(this.outcomes.sinceMs(id)) ? null : errors.deadlineExceeded;
    }
    const term = this.#inFlight.get(id)?.term ?? this.#appliedTerm;
    this.#inFlight.delete(id);
    return term < this.#appliedTerm && this.#rescuesWrites ? errors.timeoutDueToLeaderFail : null;
  }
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
