/**
 * Everything for which this member's callers are waiting: proposals, linearizable reads, an applied
 * index, or a leadership transfer. `Replica` adds a request to one of the queues here. The request
 * then ends when an entry is applied, when the leader changes, when its deadline passes or when the
 * replica stops. The loop and the applier report those events.
 *
 * Every `nowMs` is the monotonic time at which the loop began its current or latest pass.
 */

import { type EtcdError, errors } from '../base/errors.ts';
import type { Index, MemberId } from '../base/types.ts';
import { behaviorOf } from '../config/behavior.ts';
import { effective } from '../config/start.ts';
import type { Peers } from '../raft/peers.ts';
import type { Raft } from '../raft/raft.ts';
import type { View } from './apply/state-machine.ts';
import type { ReplicaOptions } from './options.ts';
import { lostProposalError, Proposals } from './proposals.ts';
import { ReadBarriers } from './read-barriers.ts';
import { type RequestIds, Waiters } from './waiting.ts';

interface PendingParts {
  readonly raft: Pick<Raft, 'id' | 'state' | 'requestRead'>;
  readonly peers: Pick<Peers, 'activeSinceMs'>;
  readonly requestIds: RequestIds;
  readonly view: () => View;
}

export class PendingRequests {
  readonly proposals: Proposals;
  readonly reads: ReadBarriers;
  readonly appliedWaiters = new Waiters<{ readonly index: Index }>();
  readonly transfers = new Waiters<{ readonly to: MemberId }>();
  readonly leaderListeners: (() => void)[] = [];
  readonly #options: ReplicaOptions;
  readonly #parts: PendingParts;
  readonly #electionTimeoutMs: number;
  /**
   * The leader that Raft last reported. When a proposal times out, the error says whether the
   * connection to this leader was lost.
   */
  #lead: MemberId | null = null;
  /** When this member last learned of an election that may explain why a proposal timed out. */
  #leadElectedMs = Number.NEGATIVE_INFINITY;

  constructor(options: ReplicaOptions, parts: PendingParts) {
    const { config, observer } = options;
    const { rescuesWrites, followsNewLeader } = behaviorOf(config);
    const { requestTimeoutMs, electionTimeoutMs } = effective(config);
    this.#options = options;
    this.#parts = parts;
    this.#electionTimeoutMs = electionTimeoutMs;
    this.proposals = new Proposals(
      parts.view().appliedTerm,
      config.heartbeatInterval,
      rescuesWrites,
    );
    this.reads = new ReadBarriers(parts.requestIds, requestTimeoutMs, observer, followsNewLeader);
  }

  /** Gives Raft one ReadIndex request for all waiting reads, if a new request or a retry is due. */
  requestRead(nowMs: number): void {
    const context = this.reads.open(nowMs);
    if (context !== null) this.#parts.raft.requestRead(context);
  }

  /**
   * Called whenever Raft reports that the leader has changed, or that this member has become a
   * follower, candidate or leader. If there is a leader now, sends it the waiting reads again and
   * notifies the listeners for leader changes.
   */
  leaderChanged(lead: MemberId | null, nowMs: number): void {
    if (lead !== null) {
      // Retry the waiting reads even if the same member was elected again, because a leader drops
      // its queue of ReadIndex requests when it steps down.
      this.reads.leaderChanged();
      this.requestRead(nowMs);
      // A proposal that was made shortly before an election and times out gets the error "possibly
      // due to previous leader failure". In etcd, only the member that won the election gives that
      // error. Here every member does, except with `--ext-behave-as 3.7`.
      const { rescuesWrites } = behaviorOf(this.#options.config);
      if (rescuesWrites || this.#parts.raft.state === 'leader') this.#leadElectedMs = nowMs;
      for (const listener of this.leaderListeners) listener();
    }
    this.#lead = lead;
  }

  /** Resolves the leadership transfers whose target is now the leader. */
  releaseTransfers(lead: MemberId | null): void {
    for (const wait of this.transfers.all()) {
      if (wait.to === lead) this.transfers.resolve(wait);
    }
  }

  /**
   * Called when entries or a snapshot have advanced the applied index. Resolves the callers that
   * wait for that index. If the applied term has risen too, then the proposals of earlier terms are
   * retried or given up, and the callbacks in `leaderListeners` are called.
   */
  releaseApplied(nowMs: number): void {
    const { appliedIndex, appliedTerm } = this.#parts.view();
    if (this.proposals.reachedTerm(appliedTerm, nowMs)) {
      for (const listener of this.leaderListeners) listener();
    }
    for (const wait of this.appliedWaiters.all()) {
      if (wait.index <= appliedIndex) this.appliedWaiters.resolve(wait);
    }
  }

  /** Rejects the requests whose deadline has passed, each kind with its own timeout error. */
  expire(nowMs: number): void {
    this.proposals.outcomes.expire(nowMs, (id, sinceMs) => this.#timeoutOf(id, sinceMs));
    this.reads.expire(nowMs);
    this.appliedWaiters.expire(nowMs, () => errors.timeoutWaitAppliedIndex);
    this.transfers.expire(nowMs, () => errors.timeoutLeaderTransfer);
  }

  rejectAll(error: EtcdError): void {
    this.proposals.outcomes.rejectAll(error);
    this.reads.rejectAll(error);
    this.appliedWaiters.rejectAll(error);
    this.transfers.rejectAll(error);
  }

  /** Gives up a proposal that was made at `sinceMs` and has timed out, and returns its error. */
  #timeoutOf(id: bigint, sinceMs: number): EtcdError {
    const { raft, peers, view } = this.#parts;
    this.#options.observer.proposalFailed();
    const known = this.proposals.withdraw(id);
    if (known !== null) return known;
    return lostProposalError({
      sinceMs,
      electedMs: this.#leadElectedMs,
      electionTimeoutMs: this.#electionTimeoutMs,
      self: raft.id,
      lead: this.#lead,
      members: view()
        .members.list()
        .map(({ id }) => id),
      activeSinceMs: (id) => peers.activeSinceMs(id),
    });
  }
}
