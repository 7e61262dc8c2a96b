/**
 * The loop that drives Raft, the WAL and the state machine. Each turn consumes all pending input
 * (proposals, reads, messages, completed writes and elapsed time), so a burst of proposals becomes
 * one WAL write and one fsync without a batching timer. A turn yields to the event loop when its
 * time budget is spent, even in the middle of a long entry.
 *
 * Ticks and deadlines use the time at which the turn began. The timer only triggers turns, so it
 * may fire late or be skipped. Queued messages are stepped before ticking, so that a long pause
 * does not start an election. Deadlines are checked last.
 *
 * Invariant: entries are fsynced before they are applied or acknowledged. Rows reach the backend
 * later, in one synced batch with the applied index, and only then is the WAL released. Recovery
 * therefore replays the entries between the backend's applied index and the WAL's commit index.
 *
 * A disk error or a failed assertion stops the member through `onFatal`. Nothing is acknowledged
 * after that, and pending requests fail with `stopped`, which leaves their outcome unknown.
 */

import { ANONYMOUS_IDENTITY, type Identity } from '../auth/identity.ts';
import { CopyPool } from '../base/copy-pool.ts';
import { EtcdError, errors } from '../base/errors.ts';
import { allowManyListeners } from '../base/host.ts';
import { limits } from '../base/limits.ts';
import type { Cancellable, Clock, Stop } from '../base/ports.ts';
import { reached } from '../base/rare-states.ts';
import { withAnySignal } from '../base/signals.ts';
import type { Steps } from '../base/steps.ts';
import {
  type ClusterId,
  EMPTY_BYTES,
  type Index,
  type LeaseId,
  type MemberId,
  type Revision,
  type Term,
} from '../base/types.ts';
import { AlarmAction, AlarmType, encodeInternalRaftRequest } from '../codec/gen/etcdserverpb.ts';
import { encodeConfChange } from '../codec/raftpb.ts';
import { encode } from '../codec/wire.ts';
import { type Behavior, behaviorOf } from '../config/behavior.ts';
import { type Effective, effective } from '../config/start.ts';
import type { HashResult } from '../mvcc/hash.ts';
import type { ConfChange, ConfChangeV2, ConfState, Entry, Message } from '../raft/messages.ts';
import type { PeerAddress, Peers, SnapMessage } from '../raft/peers.ts';
import type { Persist, Raft, RaftStatus, Ready } from '../raft/raft.ts';
import { isIdle } from '../raft/ready.ts';
import { LOST_LOG } from '../raft/validation.ts';
import type { Wal } from '../wal/wal.ts';
import { CompactionRunner } from './apply/compaction-runner.ts';
import type { CommandOf, Outcomes, ProposalKind, Result } from './apply/entry.ts';
import type { Applied, StateMachine, View } from './apply/state-machine.ts';
import { type Bootstrapped, bootstrap, type PreloadedState } from './bootstrap/bootstrap.ts';
import { type Awaited, WalGuard } from './data-loss/wal-guard.ts';
import { Durability } from './durability.ts';
import { FirstElection } from './first-election.ts';
import { LeaderLink } from './leader-link.ts';
import { LeaseClock, LeaseKeeper, STALL_HEARTBEATS } from './lease/lease-keeper.ts';
import { RenewalWindow } from './lease/renewal-window.ts';
import type { ReplicaOptions } from './options.ts';
import { PeerList } from './peer-list.ts';
import { type Conditions, lostProposalError, Proposals, type QueuedProposal } from './proposals.ts';
import { ReadBarriers } from './read-barriers.ts';
import { removeReceived, Snapshots } from './snapshot/snapshot.ts';
import { REQUEST_TERM, requestedIndex } from './snapshot/snapshot-request.ts';
import { RequestIds, Waiters } from './waiting.ts';

/** The timeout of `whenApplied`. It equals etcd's `applyTimeout`, which lease requests use. */
const WAIT_APPLIED_MS = 1000;

export class Replica {
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  readonly requestIds: RequestIds;
  readonly peers: Peers;
  /** The clock for every time that is passed to the lessor. */
  readonly leaseClock: Pick<Clock, 'monotonic'>;
  readonly renewalWindow: RenewalWindow;
  /** Set by the test kit. Called when the revocation of an expired lease has been proposed. */
  onLeaseExpiry?: (id: LeaseId, revoked: Promise<Outcomes['leaseRevoke']>) => void;
  readonly #options: ReplicaOptions;
  readonly #started: Bootstrapped;
  readonly #raft: Raft;
  readonly #times: Effective;
  readonly #behavior: Behavior;
  readonly #entryPool = new CopyPool();
  readonly #proposals: Proposals;
  #proposalsAwaitFlush = false;
  readonly #reads: ReadBarriers;
  readonly #appliedWaiters = new Waiters<{ readonly index: Index }>();
  readonly #transfers = new Waiters<{ readonly to: MemberId }>();
  readonly #durability: Durability;
  readonly #leases: LeaseKeeper;
  readonly #compaction: CompactionRunner;
  readonly #snapshots: Snapshots;
  readonly #peerList: PeerList;
  readonly #walGuard: WalGuard;
  readonly #firstElection: FirstElection | null;
  #raisingNoSpace: Promise<void> | null = null;
  #messages: Message[] = [];
  /** Forwarded proposals that Raft would drop during a leadership transfer, held until it ends. */
  readonly #heldProposals: Message[] = [];
  readonly #leaderListeners: (() => void)[] = [];
  #turnDue = false;
  /** The committed entries from the last `ready.apply` that are not fully applied yet. */
  #committed: readonly Entry[] = [];
  /** The generator that is applying `#committed[0]`, or `null` between entries. */
  #steps: Steps<Applied> | null = null;
  #stepsBeganMs = 0;
  /** The monotonic time at which the current or last turn began. */
  #nowMs: number;
  /** The monotonic time up to which Raft has been ticked. */
  #tickedMs: number;
  #lead: MemberId | null = null;
  #leadElectedMs = Number.NEGATIVE_INFINITY;
  readonly #link: LeaderLink;
  /** Without `runsDuringSync`, when the WAL write began that Raft waits for. Otherwise infinite. */
  #blockedSinceMs = Number.POSITIVE_INFINITY;
  readonly #stopping = new AbortController();
  #stopTicking: Stop | null = null;
  #phase: 'running' | 'closing' | 'failed' = 'running';
  #closed: Promise<void> | null = null;

  /**
   * Creates a replica by recovering from disk, or by bootstrapping or joining a cluster. Call
   * `start` to run it. Call `close` even if it was never started.
   */
  static async open(options: ReplicaOptions, known: PreloadedState = {}): Promise<Replica> {
    await removeReceived(options);
    const started = await bootstrap(options, known);
    options.observer.bootstrapped(started);
    try {
      return new Replica(options, started);
    } catch (error) {
      await started.wal.close();
      throw error;
    }
  }

  private constructor(options: ReplicaOptions, started: Bootstrapped) {
    const { config, clock, observer } = options;
    this.#options = options;
    this.#started = started;
    this.#times = effective(config);
    this.#behavior = behaviorOf(config);
    allowManyListeners(this.stopping); // Each pending leader call or hash adds a listener.
    this.memberId = started.memberId;
    this.clusterId = started.clusterId;
    const failed = (error: unknown): void => this.#fail(error);
    this.#walGuard = new WalGuard(options, started, {
      view: () => this.view(),
      receive: (message) => this.#receive(message),
      fail: failed,
      stopping: this.stopping,
    });
    const peers = options.connect(started, (id, urls) => this.#walGuard.calledBy(id, urls));
    this.peers = peers;
    this.requestIds = new RequestIds(this.memberId, clock.now());
    this.#raft = started.raft;
    this.#link = new LeaderLink(options, started.raft, peers);
    this.#nowMs = clock.monotonic();
    this.#tickedMs = this.#nowMs;
    const { rescuesWrites, followsNewLeader } = this.#behavior;
    const { appliedTerm } = started.state;
    const { requestTimeoutMs } = this.#times;
    this.#proposals = new Proposals(appliedTerm, config.heartbeatInterval, rescuesWrites);
    this.#reads = new ReadBarriers(this.requestIds, requestTimeoutMs, observer, followsNewLeader);
    const stepMsMax = options.toleratesStalls
      ? STALL_HEARTBEATS * config.heartbeatInterval
      : Number.POSITIVE_INFINITY;
    this.renewalWindow = new RenewalWindow(options, this.#raft, this.#times.electionTimeoutMs);
    const isStopped = (): boolean => this.#raft.isQuorumOverdue || this.renewalWindow.isLapsed;
    this.leaseClock = new LeaseClock(clock, stepMsMax, isStopped);
    const revoke = async (id: LeaseId): Promise<void> => {
      // Propose only in this term, because a later leader may have renewed the lease.
      const inTerm = { onlyInTerm: this.term };
      const revoked = this.propose('leaseRevoke', { id }, this.view().auth.root, inTerm);
      this.onLeaseExpiry?.(id, revoked);
      await revoked;
      observer.leaseExpired();
    };
    const { electionTimeoutMs } = this.#times;
    this.#leases = new LeaseKeeper(this.leaseClock, electionTimeoutMs, revoke, options.orderPolicy);
    this.#compaction = new CompactionRunner({
      clock,
      pauseMs: this.#times.compactionSleepMs,
      stopping: this.stopping,
      observer: observer.compactions,
      failed,
    });
    this.#durability = new Durability({
      ...started,
      clock,
      snapshotEntries: this.#times.snapshotCount,
      observer,
      compaction: this.#compaction,
      recordDigest: options.recordDigest,
      flushed: () => {
        if (this.#proposalsAwaitFlush) this.#schedule();
      },
      failed,
    });
    this.#snapshots = new Snapshots(options, peers, this.#durability, this.stopping);
    this.#peerList = new PeerList(this.memberId, peers, options);
    this.#firstElection = config.initialElectionTickAdvance
      ? new FirstElection(this.#times.electionTicks)
      : null;
  }

  /**
   * Returns the current replicated state. Call it again after each `await`, because installing a
   * snapshot replaces the state.
   */
  view(): View {
    return this.#durability.state;
  }

  get term(): Term {
    return this.#raft.term;
  }

  get lead(): MemberId | null {
    return this.#raft.lead;
  }

  get isLeader(): boolean {
    return this.#raft.state === 'leader';
  }

  /** Whether this leader may have been replaced, and must not renew leases. */
  get isQuorumOverdue(): boolean {
    const stallMs = STALL_HEARTBEATS * this.#options.config.heartbeatInterval;
    return this.#raft.isQuorumOverdue || this.#nowMs - this.#blockedSinceMs >= stallMs;
  }

  get isDiskStalled(): boolean {
    return this.#raft.isDiskStalled;
  }

  get commit(): Index {
    return this.#raft.commit;
  }

  get applied(): Index {
    return this.#durability.state.appliedIndex;
  }

  raftStatus(): RaftStatus {
    return this.#raft.status();
  }

  get pendingProposals(): number {
    return this.#proposals.outcomes.size;
  }

  /** When the oldest pending proposal or read began. Infinite if there is none. */
  get waitingSinceMs(): number {
    return Math.min(this.#proposals.outcomes.oldestMs, this.#reads.oldestMs);
  }

  /** Set while this member has lost its WAL, or cannot find out whether it has. */
  get awaited(): Awaited | null {
    return this.#walGuard.awaited;
  }

  /** What the comparison of the data needs, to carry out its verdict. */
  get guard(): Pick<
    WalGuard,
    'isUncompared' | 'isContradicted' | 'strangers' | 'compared' | 'stop'
  > {
    return this.#walGuard;
  }

  /** Aborted when the member stops. */
  get stopping(): AbortSignal {
    return this.#stopping.signal;
  }

  get confState(): ConfState {
    return this.#durability.state.confState;
  }

  get isLearner(): boolean {
    return this.confState.learners.includes(this.memberId);
  }

  /** Whether the WAL existed before this replica was opened. */
  get restarted(): boolean {
    return this.#started.restarted;
  }

  /** Peer addresses that a joining member uses until it has applied the membership entries. */
  get remotes(): readonly PeerAddress[] {
    return this.#started.remotes;
  }

  start(): void {
    const { clock, config } = this.#options;
    const turn = (): void => this.#guard(() => this.#turn());
    this.#stopTicking = clock.every(config.heartbeatInterval, turn);
    this.#startPeers();
    this.#campaignIfSingleVoter();
    // Resume any compaction that the previous run left unfinished.
    this.#compaction.start(this.#durability.state.store);
    this.#schedule();
  }

  /**
   * Proposes a command and waits until it is applied locally. Rejects with the command's error,
   * `tooManyRequests`, `requestTooLarge`, `stopped`, a timeout, or an error of its `Conditions`.
   */
  propose<C extends ProposalKind>(
    kind: C,
    value: CommandOf<C>,
    { user: username, revision: authRevision }: Identity = ANONYMOUS_IDENTITY,
    { onlyInTerm, caller }: Conditions = {},
  ): Promise<Outcomes[C]> {
    if (this.#phase !== 'running') return Promise.reject(errors.stopped);
    if (
      this.commit - this.applied > limits.applyBacklogEntriesMax ||
      this.#proposals.unaccepted > limits.proposalsQueuedMax
    ) {
      return Promise.reject(errors.tooManyRequests);
    }
    const id = this.requestIds.next();
    const data = encode(encodeInternalRaftRequest, {
      id: 0n,
      header: { id, username, authRevision },
      request: { case: kind, value } as never,
    });
    if (data.length > this.#options.config.maxRequestBytes)
      return Promise.reject(errors.requestTooLarge);
    const kept = this.#entryPool.keep(data);
    return this.#addProposal(id, { kind: 'normal', data: kept, onlyInTerm, caller });
  }

  /**
   * Proposes an entry without `propose`'s size and backlog limits, and waits for its local apply.
   * `encode` must embed the given request ID in the entry.
   */
  proposeEncoded<R extends Result>(
    kind: QueuedProposal['kind'],
    encode: (requestId: bigint) => Uint8Array,
    caller?: Cancellable,
  ): Promise<R> {
    if (this.#phase !== 'running') return Promise.reject(errors.stopped);
    const id = this.requestIds.next();
    return this.#addProposal(id, { kind, data: this.#entryPool.keep(encode(id)), caller });
  }

  /**
   * Proposes a conf change and waits until it is applied locally. Rejects with a validation error,
   * `stopped` or a timeout. It also times out if Raft discards it because another one is pending.
   */
  async changeMembership(change: Omit<ConfChange, 'id'>, caller?: Cancellable): Promise<void> {
    await this.proposeEncoded('conf-change', (id) => encodeConfChange({ ...change, id }), caller);
  }

  /** Resolves once no joint change is under way. Rejects with `timeout` or `stopped`. */
  whenMembersSettled(): Promise<void> {
    return this.#peerList.whenSettled(this.#times.requestTimeoutMs);
  }

  #addProposal<T>(id: bigint, offer: QueuedProposal): Promise<T> {
    this.#schedule();
    const nowMs = this.#options.clock.monotonic();
    return this.#proposals.add<T>(id, offer, nowMs, this.#times.requestTimeoutMs);
  }

  /**
   * Transfers leadership, and resolves when `to` is the leader. Rejects with
   * `timeoutLeaderTransfer` or `stopped`.
   */
  transferLeadership(to: MemberId, timeoutMs = this.#times.requestTimeoutMs): Promise<void> {
    if (this.#phase !== 'running') return Promise.reject(errors.stopped);
    if (this.lead === to) return Promise.resolve();
    this.#raft.transferLeadership(to);
    this.#schedule();
    return this.#transfers.add({ to }, this.#options.clock.monotonic(), timeoutMs);
  }

  /** Calls `listener` when a new leader is known, and again when its first entry is applied. */
  onLeaderChange(listener: () => void): void {
    this.#leaderListeners.push(listener);
  }

  /** Resolves when every write that any member acknowledged before the call is applied locally. */
  readBarrier(caller?: Cancellable): Promise<void> {
    if (this.#phase !== 'running') return Promise.reject(errors.stopped);
    this.#schedule();
    return this.#reads.join(this.#options.clock.monotonic(), caller);
  }

  /** Resolves once entry `index` has been applied here; rejects when that takes over a second. */
  whenApplied(index: Index): Promise<void> {
    if (this.applied >= index) return Promise.resolve();
    if (this.#phase !== 'running') return Promise.reject(errors.stopped);
    return this.#appliedWaiters.add({ index }, this.#options.clock.monotonic(), WAIT_APPLIED_MS);
  }

  /** Computes etcd's HashKV at `revision` (0 for the current one). Rejects when aborted. */
  hashKv(revision: Revision, signal = this.stopping): Promise<HashResult | EtcdError> {
    return this.#withState(signal, ({ store }, cancelled) => store.hashKv(revision, cancelled));
  }

  /** Resolves when scheduled compactions have deleted their rows. Rejects if the member stops. */
  whenCompacted(): Promise<void> {
    return this.#withState(this.stopping, ({ store }, cancelled) => store.whenCompacted(cancelled));
  }

  /** Runs `work` on the state machine, and starts over if a snapshot is installed meanwhile. */
  async #withState<T>(
    stopped: AbortSignal,
    work: (state: StateMachine, cancelled: AbortSignal) => Promise<T>,
  ): Promise<T> {
    for (;;) {
      const { state, replaced } = this.#durability;
      try {
        const result = await withAnySignal([stopped, replaced], (signal) => work(state, signal));
        if (!replaced.aborted) return result;
      } catch (error) {
        if (!replaced.aborted || stopped.aborted) throw error;
      }
    }
  }

  /**
   * Activates this member's NOSPACE alarm. Concurrent callers share one proposal. It never rejects:
   * as in etcd, the client gets `noSpace` whether or not the alarm was raised.
   */
  raiseNoSpace(): Promise<void> {
    const { memberId } = this;
    const alarm = { action: AlarmAction.ACTIVATE, memberId, alarm: AlarmType.NOSPACE };
    const done = (): void => {
      this.#raisingNoSpace = null;
    };
    this.#raisingNoSpace ??= this.propose('alarm', alarm).then(done, done);
    return this.#raisingNoSpace;
  }

  /** Makes everything applied so far durable in the engine. */
  flush(): Promise<void> {
    return this.#durability.flush();
  }

  /** Flushes, and records in the WAL that recovery can begin here. */
  saveSnapshotRecord(): Promise<void> {
    return this.#durability.flush(true);
  }

  get wal(): Pick<Wal, 'snapshotIndex' | 'extents' | 'endSegment'> {
    return this.#started.wal;
  }

  /**
   * Rejects pending requests, flushes the applied state unless the replica has failed, and waits
   * for background work. The caller remains responsible for closing the backend.
   */
  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async #close(): Promise<void> {
    if (this.#phase === 'running') {
      this.#phase = 'closing';
      this.#stop();
    }
    await this.#walGuard.close();
    await this.#finishEntry();
    const { hub, store } = this.#durability.state;
    await hub.close();
    await this.#compaction.stop();
    await store.whenHashed();
    await this.#snapshots.close();
    try {
      await this.#durability.close();
    } finally {
      await this.peers.close();
      await this.#started.wal.close();
    }
  }

  #stop(): void {
    this.#stopTicking?.();
    this.#stopping.abort(errors.stopped);
    this.#proposals.outcomes.rejectAll(errors.stopped);
    this.#reads.rejectAll(errors.stopped);
    this.#appliedWaiters.rejectAll(errors.stopped);
    this.#transfers.rejectAll(errors.stopped);
    this.#peerList.stop();
    this.renewalWindow.stop();
    this.#leases.demote();
  }

  /** Queues a message for the next turn. Drops it if the queue is full, which Raft tolerates. */
  #receive(message: Message): void {
    this.#link.heardFrom(message.from);
    if (this.#messages.length >= limits.messagesQueuedMax) return;
    this.#messages.push(message);
    this.#schedule();
  }

  #schedule(): void {
    if (this.#turnDue || this.#phase !== 'running') return;
    this.#turnDue = true;
    this.#options.clock.defer(() => {
      // Only here, or each turn of the timer during a long entry would add a chain of turns.
      this.#turnDue = false;
      this.#guard(() => this.#turn());
    });
  }

  /** Runs `step`. Any exception is a bug or a storage failure, and is fatal to the replica. */
  #guard(step: () => void): void {
    if (this.#phase === 'failed') return;
    try {
      step();
    } catch (error) {
      this.#fail(error);
    }
  }

  #fail(error: unknown): void {
    if (this.#phase === 'failed') return;
    this.abandon();
    this.#options.onFatal(error);
  }

  /** Stops the replica without flushing, as if its process had been killed. */
  abandon(): void {
    this.#phase = 'failed';
    this.#durability.abandon();
    this.#stop();
  }

  #turn(): void {
    if (this.#phase !== 'running') return;
    const { clock, config } = this.#options;
    const previousMs = this.#nowMs;
    this.#nowMs = clock.monotonic();
    this.#link.turnBegan(this.#nowMs, previousMs);
    if (this.#blockedSinceMs <= this.#nowMs && this.#committed.length === 0) {
      // As in etcd, Raft stands still during the sync, and keeps only one tick.
      this.#tickedMs = Math.max(this.#tickedMs, this.#nowMs - config.heartbeatInterval);
      return this.#expire();
    }
    const messages = this.#messages;
    this.#messages = [];
    for (const message of messages) this.#step(message);
    if (this.stopping.aborted) return;
    this.#tick();
    this.#link.forgetDeadLeader();
    if (this.#heldProposals.length > 0 && !this.#isTransferringLeadership) {
      for (const message of this.#heldProposals.splice(0)) this.#step(message);
    }
    this.#requestRead();
    this.#drainReady();
    this.#expire();
  }

  #requestRead(): void {
    const context = this.#reads.open(this.#nowMs);
    if (context !== null) this.#raft.requestRead(context);
  }

  get #isTransferringLeadership(): boolean {
    return this.#transfers.size > 0 && (this.#raft.isTransferring || this.lead === null);
  }

  #tick(): void {
    this.#durability.state.lessor.tick(this.leaseClock.monotonic());
    const { heartbeatInterval: tickMs } = this.#options.config;
    const ticks = Math.floor((this.#nowMs - this.#tickedMs) / tickMs);
    if (ticks === 0) return;
    this.#tickedMs += ticks * tickMs;
    this.#raft.tick(ticks, this.renewalWindow.isEnforced ? this.#nowMs : null);
    this.renewalWindow.tick(this.#nowMs, this.leaseClock.monotonic());
    this.#link.notePeers();
    this.#firstElection?.maybeAdvanceTicks(this.#raft, this.peers, this.confState.voters);
  }

  #expire(): void {
    const nowMs = this.#nowMs;
    this.#leases.revokeExpired();
    this.#proposals.outcomes.expire(nowMs, (id, sinceMs) => this.#timeoutOf(id, sinceMs));
    this.#reads.expire(nowMs);
    this.#appliedWaiters.expire(nowMs, () => errors.timeoutWaitAppliedIndex);
    this.#transfers.expire(nowMs, () => errors.timeoutLeaderTransfer);
    this.#peerList.expire(nowMs);
    this.renewalWindow.release(nowMs);
  }

  #step(message: Message): void {
    if (message.type === 'prop' && this.#isTransferringLeadership && this.#behavior.rescuesWrites) {
      if (this.#heldProposals.length < limits.messagesQueuedMax) this.#heldProposals.push(message);
      return;
    }
    if (!this.#walGuard.admits(message)) return;
    const wanted = requestedIndex(message);
    if (wanted !== null) this.#sendRequestedSnapshot(message.from, wanted);
    const refusal = wanted === null ? this.#raft.step(message) : null;
    if (refusal === null) {
      if (message.type === 'heartbeat' && message.commit === 0) this.#reportCommit(message);
      return;
    }
    this.#options.observer.messageRefused(message, refusal);
    if (refusal === LOST_LOG) this.#walGuard.logFellShort(message.from);
  }

  /**
   * Steps a made-up stale append, which Raft answers by acknowledging our commit index. During a
   * rebuild (`state-fetch.ts`) we rejected appends, so the leader may think that our log is empty.
   * It then offers only snapshots, which it cannot send if its own backend is damaged.
   */
  #reportCommit({ from, to, term }: Extract<Message, { type: 'heartbeat' }>): void {
    if (term !== this.#raft.term || this.#raft.commit === 0 || this.#raft.abstains) return;
    this.#raft.step({ type: 'app', from, to, term, index: 0, logTerm: 0, entries: [], commit: 0 });
  }

  #sendRequestedSnapshot(to: MemberId, index: Index): void {
    if (this.applied < index || this.peers.activeSinceMs(to) === null) return;
    if (this.view().alarms.has(AlarmType.CORRUPT)) return;
    const snapshot = { metadata: this.#durability.state.position, data: EMPTY_BYTES };
    this.#snapshots
      .send({ type: 'snap', from: this.memberId, to, term: REQUEST_TERM, snapshot })
      ?.then(
        // Any snapshot that Raft wanted to send to this peer meanwhile was skipped. Report a
        // failure so that Raft tries again.
        () => this.#guard(() => this.#raft.snapshotSent(to, false)),
        (error: unknown) => this.#fail(error),
      );
  }

  /** Handles `Ready`s until Raft is idle or the turn's time budget is spent. */
  #drainReady(): void {
    const { clock } = this.#options;
    const untilMs = this.#nowMs + limits.turnMsMax;
    for (;;) {
      // Try in every iteration, because the previous one may have completed an election.
      if (this.#proposals.unaccepted > 0) this.#submitProposals();
      if (this.#durability.state.leaving.list.length > 0) this.#raft.confirmMembership();
      // Safety: drop the unapplied entries, which the pending snapshot covers. Raft already uses
      // the snapshot's configuration, and an older conf change would alter it. A partly applied
      // entry must still finish.
      if (this.#raft.snapshotPending) {
        this.#committed = this.#committed.slice(0, this.#steps === null ? 0 : 1);
      }
      const ready = this.#raft.takeReady();
      if (ready.role !== null) this.#onRole(ready.role);
      if (ready.send.length > 0) this.#send(ready.send);
      if (ready.persist !== null) this.#persist(ready.persist);
      for (const read of ready.reads) this.#reads.confirm(read.context, read.index, this.#nowMs);
      if (ready.apply.length > 0) this.#committed = ready.apply;
      const isApplying = this.#committed.length > 0;
      if (isApplying) this.#apply(untilMs);
      this.#reads.release(this.applied);
      if (isIdle(ready) && !isApplying) break;
      if (clock.monotonic() < untilMs) continue;
      this.#schedule();
      break;
    }
    this.#durability.advance();
  }

  #submitProposals(): void {
    const { lead } = this;
    this.#proposalsAwaitFlush = this.#durability.state.rows.stagedBytes > limits.stagedBytesMax;
    if (lead === null || this.#walGuard.holdsProposals || this.#proposalsAwaitFlush) return;
    if (!this.isLeader && this.#link.isReconnecting(this.#nowMs)) return;
    if (!this.#behavior.rescuesWrites) return this.#proposals.submitTo(this.#raft, false);
    const isBound = !this.isLeader && this.peers.checksProposalTerms(lead);
    // A proposal that is not bound to a term cannot be retried (`proposals.ts`), so withhold it
    // from an unreachable leader.
    if (isBound || !this.#link.isLost) this.#proposals.submitTo(this.#raft, isBound);
    else this.#proposals.withhold(this.#nowMs, this.term);
  }

  #unreachable(id: MemberId): void {
    this.#raft.unreachable(id);
    this.#link.unreachable(id);
    if (this.#link.seemsDead) this.#schedule();
  }

  #send(messages: readonly Message[]): void {
    const snapMessages = messages.filter((message) => message.type === 'snap');
    for (const message of snapMessages) this.#sendSnapshot(message);
    const others = messages.filter(({ type }) => type !== 'snap');
    this.peers.send(snapMessages.length === 0 ? messages : others);
  }

  /** Writes `persist`. Clients are waiting, so a turn runs as soon as an async write completes. */
  #persist(persist: Persist): void {
    const { snapshot } = persist;
    const written =
      snapshot === null
        ? this.#durability.append(persist)
        : this.#durability.install(persist, this.#snapshots.take(snapshot.metadata));
    if (written === null) {
      this.#persisted(persist);
      return;
    }
    if (snapshot === null && !this.#behavior.runsDuringSync) this.#blockedSinceMs = this.#nowMs;
    written.then(
      () =>
        this.#guard(() => {
          this.#blockedSinceMs = Number.POSITIVE_INFINITY;
          this.#persisted(persist);
          this.#turn();
        }),
      (error: unknown) => this.#fail(error),
    );
  }

  #persisted({ snapshot, hardState, thenSend }: Persist): void {
    this.#raft.persisted();
    this.#walGuard.persisted(hardState);
    if (snapshot !== null) this.#installed();
    if (thenSend.length > 0) this.#send(thenSend);
  }

  #installed(): void {
    this.#snapshots.installed();
    this.#proposals.snapshotInstalled();
    this.#options.observer.snapshotInstalled(this.applied);
    this.#peerList.update(this.#durability.state);
    this.#reads.release(this.applied);
    this.#releaseApplied();
    this.#compaction.start(this.#durability.state.store);
  }

  #apply(untilMs: number): void {
    const { clock } = this.#options;
    const entries = this.#committed;
    const { hub } = this.#durability.state;
    let done = 0;
    let nowMs = clock.monotonic();
    hub.beginBatch();
    for (let entry = entries[0]; entry !== undefined; entry = entries[done]) {
      if (this.#steps === null) {
        this.#steps = this.#durability.state.apply(entry);
        this.#stepsBeganMs = nowMs;
      }
      const step = this.#steps.next();
      nowMs = clock.monotonic();
      if (step.done === true) {
        this.#steps = null;
        done++;
        this.#entryApplied(entry, step.value, nowMs);
        // This entry spanned turns. Allow a flush now, because a flush cannot start mid-entry and
        // this turn may end inside the next long entry.
        if (this.#stepsBeganMs < this.#nowMs) this.#durability.advance();
      }
      if (nowMs >= untilMs) break;
    }
    hub.endBatch();
    if (done === 0) return;
    this.#committed = entries.slice(done);
    this.#raft.applied(this.applied);
    this.#snapshots.trimLog(this.#raft);
    this.#campaignIfSingleVoter();
    this.#compaction.start(this.#durability.state.store);
    this.#releaseApplied();
  }

  #releaseApplied(): void {
    if (this.#proposals.reachedTerm(this.view().appliedTerm, this.#nowMs)) {
      for (const listener of this.#leaderListeners) listener();
    }
    for (const wait of this.#appliedWaiters.all()) {
      if (wait.index <= this.applied) this.#appliedWaiters.resolve(wait);
    }
  }

  #entryApplied(entry: Entry, applied: Applied, nowMs: number): void {
    const { observer } = this.#options;
    if (applied.confChange !== null) this.#reconfigure(applied.confChange);
    observer.entryApplied(applied, (nowMs - this.#stepsBeganMs) / 1000, entry);
    // The set of leases is up to date only once the leader has applied an entry of its own term.
    if (this.isLeader && entry.term === this.term) {
      this.#leases.promote(this.#durability.state.lessor, this.term);
    }
    if (applied.requestId === null) return;
    const proposedMs = this.#proposals.outcomes.sinceMs(applied.requestId);
    if (proposedMs !== null) {
      this.#proposals.applied(applied.requestId);
      observer.requestCompleted(applied.kind, (nowMs - proposedMs) / 1000);
      this.#walGuard.ownProposalApplied();
    }
    this.#settleProposal(applied.requestId, applied.result);
  }

  /** Finishes a partly applied entry at shutdown, because a flush cannot start mid-entry. */
  async #finishEntry(): Promise<void> {
    const { clock } = this.#options;
    // Safety: a pending snapshot may cover the later entries, as in `#drainReady`.
    this.#committed = this.#committed.slice(0, 1);
    if (this.#steps !== null) reached('a shutdown begins inside an entry');
    while (this.#steps !== null && this.#phase !== 'failed') {
      await new Promise<void>((resolve) => clock.defer(resolve));
      this.#guard(() => this.#apply(clock.monotonic() + limits.turnMsMax));
    }
  }

  #settleProposal(requestId: bigint, result: Result): void {
    if (!(result instanceof EtcdError)) {
      this.#proposals.outcomes.resolve(requestId, result);
    } else if (result === errors.noSpace && !this.view().alarms.has(AlarmType.NOSPACE)) {
      // As in etcd, the request was applied. Each member whose quota it exceeded raises an alarm.
      this.#options.observer.quotaExceeded();
      this.raiseNoSpace().then(
        () => this.#proposals.outcomes.reject(requestId, result),
        (error: unknown) => this.#fail(error),
      );
    } else {
      this.#proposals.outcomes.reject(requestId, result);
    }
  }

  /** A single voter campaigns without waiting for the election timeout. */
  #campaignIfSingleVoter(): void {
    const { isSingleVoter, lead, state } = this.#raft;
    if (isSingleVoter && lead === null && state === 'follower') this.#raft.campaign();
  }

  #reconfigure(change: ConfChange | ConfChangeV2): void {
    this.#durability.state.confState = this.#raft.applyConfChange(change);
    this.#peerList.update(this.#durability.state);
  }

  #startPeers(): void {
    this.peers.start({
      message: (message) => this.#receive(message),
      misaddressed: (message) => this.#walGuard.noticeRival(message),
      unreachable: (id) => this.#guard(() => this.#unreachable(id)),
      refused: () => this.#link.seemsDead && this.#schedule(),
      snapshot: (message, body) =>
        this.#snapshots.receive(message, body, () => this.#stepSnapshot(message)),
      removed: () => this.#peerList.removed(),
    });
    this.peers.setMembers(this.remotes, new Set());
    this.#peerList.update(this.#durability.state);
  }

  #onRole(role: NonNullable<Ready['role']>): void {
    this.#options.observer.roleChanged(role, this.memberId);
    if (role.lead !== null) {
      // Retry reads even if the same member was re-elected, because it has dropped its read queue.
      this.#reads.leaderChanged();
      this.#requestRead();
      // In etcd, only the new leader blames the election for a timeout.
      if (this.#behavior.rescuesWrites || this.isLeader) this.#leadElectedMs = this.#nowMs;
      for (const listener of this.#leaderListeners) listener();
    }
    this.#lead = role.lead;
    this.#link.leaderChanged();
    if (role.state !== 'leader') this.#leases.demote();
    for (const wait of this.#transfers.all()) {
      if (wait.to === role.lead) this.#transfers.resolve(wait);
    }
  }

  #timeoutOf(id: bigint, sinceMs: number): EtcdError {
    this.#options.observer.proposalFailed();
    const known = this.#proposals.withdraw(id);
    if (known !== null) return known;
    return lostProposalError({
      sinceMs,
      electedMs: this.#leadElectedMs,
      electionTimeoutMs: this.#times.electionTimeoutMs,
      self: this.memberId,
      lead: this.#lead,
      members: this.view()
        .members.list()
        .map(({ id }) => id),
      activeSinceMs: (id) => this.peers.activeSinceMs(id),
    });
  }

  #sendSnapshot(message: SnapMessage): void {
    this.#snapshots.send(message)?.then(
      (isSent) => this.#guard(() => this.#snapshotSent(message.to, isSent)),
      (error: unknown) => this.#fail(error),
    );
  }

  /**
   * Reports the result to Raft, and proposes a no-op after a success. A Go receiver advances its
   * applied index only on entries, not on snapshots. While that index is over 5000 behind the
   * commit index, it rejects all local proposals, even the one that publishes its attributes.
   */
  #snapshotSent(to: MemberId, ok: boolean): void {
    this.#raft.snapshotSent(to, ok);
    if (ok && this.isLeader) this.#raft.propose(EMPTY_BYTES);
    this.#schedule();
  }

  #stepSnapshot(message: SnapMessage): boolean {
    if (this.#phase !== 'running') return false;
    this.#guard(() => this.#step(message));
    this.#schedule();
    return this.#raft.snapshotPending;
  }
}
