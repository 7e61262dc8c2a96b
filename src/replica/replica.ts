/**
 * The only loop of a member. Everything that happens (proposals, reads, messages, a finished disk
 * write, the passing of time) is an input; one turn takes in all that is waiting, so a burst of
 * proposals becomes one WAL write and one fsync without anybody deciding to batch. A turn gives way
 * to sockets and timers when its time is up, in the middle of a long entry if need be.
 *
 * A turn happens at one moment: it looks at the clock when it begins. The timer only sees to it
 * that there are turns, so it does not matter how late it is, or how often it was missed. How much
 * time has passed, Raft hears after what was said meanwhile; deadlines come last.
 *
 * Invariant: entries are fsynced before they are applied or acknowledged. Rows reach the engine
 * later, in one synced batch with the applied index, and only then is the WAL released. So recovery
 * has one case: replay what lies between the engine's applied index and the WAL's commit.
 *
 * An error of the disk or a failed assertion ends the member through `onFatal`: from then on
 * nothing is acknowledged, and whoever waits is told that the server stopped, so that the outcome
 * is unknown. It knows nothing of transports.
 */

import { type Identity, NOBODY } from '../auth/identity.ts';
import { CopyPool } from '../base/copy-pool.ts';
import { EtcdError, errors } from '../base/errors.ts';
import { allowManyListeners } from '../base/host.ts';
import { limits } from '../base/limits.ts';
import type { Stop } from '../base/ports.ts';
import type { Steps } from '../base/steps.ts';
import {
  type ClusterId,
  EMPTY_BYTES,
  type Index,
  type MemberId,
  type Revision,
  type Term,
} from '../base/types.ts';
import { AlarmAction, AlarmType, encodeInternalRaftRequest } from '../codec/gen/etcdserverpb.ts';
import { encodeConfChange } from '../codec/raftpb.ts';
import { encode } from '../codec/wire.ts';
import { type Effective, effective } from '../config/start.ts';
import type { HashResult } from '../mvcc/hash.ts';
import type { ConfChange, ConfChangeV2, ConfState, Entry, Message } from '../raft/messages.ts';
import type { PeerAddress, Peers, SnapMessage } from '../raft/peers.ts';
import type { Persist, Raft, RaftStatus, Ready, Role } from '../raft/raft.ts';
import { isIdle } from '../raft/ready.ts';
import { LOST_LOG } from '../raft/refusal.ts';
import type { Wal, WalObserver } from '../wal/wal.ts';
import {
  type BootstrapOptions,
  type Bootstrapped,
  bootstrap,
  type KnownState,
} from './bootstrap.ts';
import { type CompactionObserver, CompactionRunner } from './compaction-runner.ts';
import { Durability, type DurabilityObserver } from './durability.ts';
import type { CommandOf, Outcomes, ProposalKind, Result } from './entry.ts';
import { FirstElection } from './first-election.ts';
import { LeaseKeeper } from './lease-keeper.ts';
import { clearLostWal, lostWalError, markLostWal } from './lost-wal.ts';
import { lostProposalError, type Offer, Proposals } from './proposals.ts';
import { ReadBarriers, type ReadObserver } from './read-barriers.ts';
import { removeReceived, Snapshots } from './snapshot.ts';
import { REQUEST_TERM, requestedIndex } from './snapshot-request.ts';
import type { Applied, StateMachine, View } from './state-machine.ts';
import { RequestIds, Waiters } from './waiting.ts';

/** What the replica reports while it works; everything else is read from it when asked. */
export interface ReplicaObserver extends ReadObserver, DurabilityObserver {
  readonly wal: WalObserver;
  readonly compactions: CompactionObserver;
  /** The disk was read: it is known who this member is. */
  bootstrapped(started: Bootstrapped): void;
  entryApplied(applied: Applied, seconds: number, entry: Entry): void;
  /** A request proposed here was answered, so long after it began. */
  requestAnswered(kind: string, seconds: number): void;
  proposalFailed(): void;
  /** Another member sent what none should. */
  messageRefused(message: Message, reason: string): void;
  roleChanged(role: Role, self: MemberId): void;
  /** The state was replaced by another member's, which stands at `index`. */
  snapshotInstalled(index: Index): void;
  leaseExpired(): void;
  /** A request that was applied did not fit; this member raises its alarm. */
  quotaExceeded(): void;
}

export interface ReplicaOptions extends BootstrapOptions {
  readonly observer: ReplicaObserver;
  /** The way to the other members, once it is known who this one is. */
  readonly connect: (ids: Pick<Bootstrapped, 'memberId' | 'clusterId'>) => Peers;
  /** The replica has ended, by a broken disk or a bug, and with it the member. */
  readonly onFatal: (error: unknown) => void;
  /** This member was removed from the cluster for good, and has to end. */
  readonly onRemoved: () => void;
  /** Gets the digest of the state after each flush. */
  readonly recordDigest?: ((digest: Uint8Array) => void) | undefined;
}

/** etcd: how long the leader waits for its own applying before it answers about leases. */
const WAIT_APPLIED_MS = 1000;
/** etcd: how long a removed member goes on, so that the others hear of the commit. */
const REMOVED_GRACE_MS = 1000;

export class Replica {
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  readonly requestIds: RequestIds;
  readonly peers: Peers;
  readonly #options: ReplicaOptions;
  readonly #started: Bootstrapped;
  readonly #raft: Raft;
  readonly #times: Effective;
  readonly #entryPool = new CopyPool();
  readonly #proposals: Proposals;
  readonly #reads: ReadBarriers;
  readonly #appliedWaiters = new Waiters<{ readonly index: Index }>();
  readonly #transfers = new Waiters<{ readonly to: MemberId }>();
  readonly #durability: Durability;
  readonly #leases: LeaseKeeper;
  readonly #compaction: CompactionRunner;
  readonly #snapshots: Snapshots;
  readonly #firstElection: FirstElection | null;
  #raisingNoSpace: Promise<void> | null = null;
  #messages: Message[] = [];
  /** Proposals of other members that arrived during a leadership transfer. Raft would drop them. */
  readonly #heldProposals: Message[] = [];
  readonly #leaderListeners: (() => void)[] = [];
  #turnDue = false;
  /** What Raft has handed out to apply, from the next entry on. */
  #committed: readonly Entry[] = [];
  /** Of the first of them, once it has begun. */
  #steps: Steps<Applied> | null = null;
  #stepsBeganMs = 0;
  /** The moment of this turn, or of the last one. */
  #nowMs: number;
  /** Up to then Raft knows that time has passed. */
  #tickedMs: number;
  /** Set when this member was removed from the cluster. */
  #endMs: number | null = null;
  #lead: MemberId | null = null;
  #leadElectedMs = Number.NEGATIVE_INFINITY;
  /** When sending to the leader failed, unless it has been heard from well after that. */
  #leadUnreachableMs: number | null = null;
  /** When proposals last waited for that reason. */
  #withheldMs = Number.NEGATIVE_INFINITY;
  readonly #stopping = new AbortController();
  #stopTicking: Stop | null = null;
  #phase: 'running' | 'closing' | 'failed' = 'running';
  #closed: Promise<void> | null = null;
  /** Whether the log is known to hold all that was committed before this start: `lost-wal.ts`. */
  #isLogComplete: boolean;
  #hasLostWalMarker: boolean;
  #markerWrite: Promise<void> | null = null;

  /**
   * Reads what is on the disk, or founds or joins a cluster: the one way to a replica. `start` sets
   * it going, `close` ends it, also one that was never started.
   */
  static async open(options: ReplicaOptions, known: KnownState = {}): Promise<Replica> {
    await removeReceived(options);
    const started = await bootstrap(options, known);
    options.observer.bootstrapped(started);
    try {
      return new Replica(options, started, options.connect(started));
    } catch (error) {
      await started.wal.close();
      throw error;
    }
  }

  private constructor(options: ReplicaOptions, started: Bootstrapped, peers: Peers) {
    const { config, clock, observer } = options;
    this.#options = options;
    this.#started = started;
    this.#times = effective(config);
    allowManyListeners(this.stopping); // Every call that waits for something listens.
    this.memberId = started.memberId;
    this.clusterId = started.clusterId;
    this.peers = peers;
    this.requestIds = new RequestIds(this.memberId, clock.now());
    this.#raft = started.raft;
    this.#isLogComplete = started.forced !== null;
    this.#hasLostWalMarker = started.raft.abstains;
    this.#nowMs = clock.monotonic();
    this.#tickedMs = this.#nowMs;
    this.#proposals = new Proposals(started.state.appliedTerm, config.heartbeatInterval);
    this.#reads = new ReadBarriers(this.requestIds, this.#times.requestTimeoutMs, observer);
    const failed = (error: unknown): void => this.#fail(error);
    this.#leases = new LeaseKeeper(clock, this.#times.electionTimeoutMs, async (id) => {
      // A later leader may have renewed the lease.
      await this.propose('leaseRevoke', { id }, this.view().auth.root, this.term);
      observer.leaseExpired();
    });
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
      failed,
    });
    this.#snapshots = new Snapshots(options, peers, this.#durability, this.stopping);
    this.#firstElection = config.initialElectionTickAdvance
      ? new FirstElection(this.#times.electionTicks)
      : null;
  }

  /**
   * The replicated state as it is now. Whoever waits for something asks again afterwards: an
   * install puts another member's state in its place.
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

  /** It had a log already when it was opened. */
  get restarted(): boolean {
    return this.#started.restarted;
  }

  /** Addresses for a joiner, until it has applied the entries that name its members. */
  get remotes(): readonly PeerAddress[] {
    return this.#started.remotes;
  }

  start(): void {
    const { clock, config } = this.#options;
    const turn = (): void => this.#guard(() => this.#turn());
    this.#stopTicking = clock.every(config.heartbeatInterval, turn);
    this.#joinPeers();
    this.#campaignAlone();
    // A compaction that the last life did not finish goes on.
    this.#compaction.start(this.#durability.state.store);
    this.#schedule();
  }

  /**
   * Puts a command into the log and waits until it is applied here. Rejects with the outcome's
   * error, `tooManyRequests`, `requestTooLarge`, `stopped`, a timeout, or `leaderChanged` (a term).
   */
  propose<C extends ProposalKind>(
    kind: C,
    value: CommandOf<C>,
    { user: username, revision: authRevision }: Identity = NOBODY,
    onlyInTerm?: Term,
  ): Promise<Outcomes[C]> {
    if (this.#phase !== 'running') return Promise.reject(errors.stopped);
    if (
      this.commit - this.applied > limits.applyBacklogEntriesMax ||
      this.#proposals.unaccepted > limits.proposalsQueuedMax ||
      this.#durability.state.rows.stagedBytes > limits.stagedBytesMax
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
    return this.#offer(id, { kind: 'normal', data: this.#entryPool.keep(data), onlyInTerm });
  }

  /**
   * Puts an entry into the log that is not an `InternalRaftRequest`, and waits as `propose` does.
   * What `encode` makes carries the id that it is given.
   */
  proposeEncoded<R extends Result>(
    kind: Offer['kind'],
    encode: (requestId: bigint) => Uint8Array,
  ): Promise<R> {
    if (this.#phase !== 'running') return Promise.reject(errors.stopped);
    const id = this.requestIds.next();
    return this.#offer(id, { kind, data: this.#entryPool.keep(encode(id)) });
  }

  /**
   * Resolves when the change is applied here; rejects with the verdict of the membership table, as
   * `timeout` when Raft would not have it (another change is pending), or as `propose` does.
   */
  async changeMembership(change: Omit<ConfChange, 'id'>): Promise<void> {
    await this.proposeEncoded('conf-change', (id) => encodeConfChange({ ...change, id }));
  }

  #offer<T>(id: bigint, offer: Offer): Promise<T> {
    this.#schedule();
    const nowMs = this.#options.clock.monotonic();
    return this.#proposals.add<T>(id, offer, nowMs, this.#times.requestTimeoutMs);
  }

  /**
   * Gives the leadership of this member to another one. Resolves when that one leads; rejects with
   * `timeoutLeaderTransfer`, or `stopped`.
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

  /** Resolves when everything acknowledged before the call, anywhere, is visible here. */
  readBarrier(): Promise<void> {
    if (this.#phase !== 'running') return Promise.reject(errors.stopped);
    this.#schedule();
    return this.#reads.join(this.#options.clock.monotonic());
  }

  /** Resolves once entry `index` has been applied here; rejects when that takes over a second. */
  whenApplied(index: Index): Promise<void> {
    if (this.applied >= index) return Promise.resolve();
    if (this.#phase !== 'running') return Promise.reject(errors.stopped);
    return this.#appliedWaiters.add({ index }, this.#options.clock.monotonic(), WAIT_APPLIED_MS);
  }

  /** etcd's HashKV at a revision, 0 for the current one. Rejects when aborted. */
  hashKv(revision: Revision, signal = this.stopping): Promise<HashResult | EtcdError> {
    return this.#onState(signal, ({ store }, isOver) => store.hashKv(revision, isOver));
  }

  /** Resolves when what is compacted by now is deleted; rejects when the member stops. */
  whenCompacted(): Promise<void> {
    return this.#onState(this.stopping, ({ store }, isOver) => store.whenCompacted(isOver));
  }

  /** Work that an install interrupts begins again, on the state that has come. */
  async #onState<T>(
    stopped: AbortSignal,
    work: (state: StateMachine, isOver: AbortSignal) => Promise<T>,
  ): Promise<T> {
    for (;;) {
      const { state, replaced } = this.#durability;
      // On Node 20, `AbortSignal.any` would leave a reference in both signals for every call.
      const over = new AbortController();
      const abort = (): void => over.abort((stopped.aborted ? stopped : replaced).reason);
      for (const source of [stopped, replaced]) {
        allowManyListeners(source);
        source.addEventListener('abort', abort);
        if (source.aborted) abort();
      }
      try {
        const result = await work(state, over.signal);
        if (!replaced.aborted) return result;
      } catch (error) {
        if (!replaced.aborted || stopped.aborted) throw error;
      } finally {
        for (const source of [stopped, replaced]) source.removeEventListener('abort', abort);
      }
    }
  }

  /**
   * Activates this member's NOSPACE alarm, once for all who meet the quota at the same time. etcd:
   * they are answered after this, and in the same way whether it was possible or not.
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
   * Rejects what waits, writes what is applied, and leaves disk and engine to their owner, with
   * nothing of the replica's under way. After a failure nothing is written.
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
    await this.#markerWrite;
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

  /** Nothing new begins; everybody who waits is told. */
  #stop(): void {
    this.#stopTicking?.();
    this.#stopping.abort(errors.stopped);
    this.#proposals.outcomes.rejectAll(errors.stopped);
    this.#reads.rejectAll(errors.stopped);
    this.#appliedWaiters.rejectAll(errors.stopped);
    this.#transfers.rejectAll(errors.stopped);
    this.#leases.follow();
  }

  /** Raft survives the loss of what finds no room. */
  #receive(message: Message): void {
    if (this.#leadUnreachableMs !== null && message.from === this.lead) {
      // The last messages of a dead leader may arrive just after its stream has closed.
      const { clock, config } = this.#options;
      const isAlive = clock.monotonic() - this.#leadUnreachableMs >= config.heartbeatInterval;
      if (isAlive) this.#leadUnreachableMs = null;
    }
    if (this.#messages.length >= limits.messagesQueuedMax) return;
    this.#messages.push(message);
    this.#schedule();
  }

  #schedule(): void {
    if (this.#turnDue || this.#phase !== 'running') return;
    this.#turnDue = true;
    this.#options.clock.defer(() => this.#guard(() => this.#turn()));
  }

  /** Runs `step`; whatever escapes it is a bug or a broken disk, and ends the member. */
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

  /** Nothing more is sent, applied or written, as when its process is killed. */
  abandon(): void {
    this.#phase = 'failed';
    this.#durability.abandon();
    this.#stop();
  }

  #turn(): void {
    this.#turnDue = false;
    if (this.#phase !== 'running') return;
    this.#nowMs = this.#options.clock.monotonic();
    const messages = this.#messages;
    this.#messages = [];
    for (const message of messages) this.#step(message);
    if (this.stopping.aborted) return;
    this.#passTime();
    if (this.#heldProposals.length > 0 && !this.#isHandingOver) {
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

  get #isHandingOver(): boolean {
    return this.#transfers.size > 0 && (this.#raft.isTransferring || this.lead === null);
  }

  #passTime(): void {
    this.#durability.state.lessor.tick(this.#nowMs);
    const { heartbeatInterval: tickMs } = this.#options.config;
    const ticks = Math.floor((this.#nowMs - this.#tickedMs) / tickMs);
    if (ticks === 0) return;
    this.#tickedMs += ticks * tickMs;
    this.#raft.tick(ticks);
    this.#firstElection?.maybeHurry(this.#raft, this.peers, this.confState.voters);
  }

  /** Ends what lasts no longer than until now. */
  #expire(): void {
    const nowMs = this.#nowMs;
    this.#leases.revokeExpired();
    this.#proposals.outcomes.expire(nowMs, (id, sinceMs) => this.#timeoutOf(id, sinceMs));
    this.#reads.expire(nowMs);
    this.#appliedWaiters.expire(nowMs, () => errors.timeoutWaitAppliedIndex);
    this.#transfers.expire(nowMs, () => errors.timeoutLeaderTransfer);
    if (this.#endMs === null || nowMs < this.#endMs) return;
    this.#endMs = Number.POSITIVE_INFINITY;
    this.#options.onRemoved();
  }

  #step(message: Message): void {
    if (message.type === 'prop' && this.#isHandingOver) {
      if (this.#heldProposals.length < limits.messagesQueuedMax) this.#heldProposals.push(message);
      return;
    }
    const wanted = requestedIndex(message);
    if (wanted !== null) this.#sendRequestedSnapshot(message.from, wanted);
    const refusal = wanted === null ? this.#raft.step(message) : null;
    if (refusal === null) {
      if (message.type === 'heartbeat' && message.commit === 0) this.#tellCommit(message);
      return;
    }
    this.#options.observer.messageRefused(message, refusal);
    if (refusal === LOST_LOG && !this.#isLogComplete) this.#failWithLostWal();
  }

  /**
   * A leader that was told of an empty log (`state-fetch.ts`) offers nothing but snapshots, which
   * it may be too damaged to send. Raft responds to an outdated append with its commit index.
   */
  #tellCommit({ from, to, term }: Extract<Message, { type: 'heartbeat' }>): void {
    if (term !== this.#raft.term || this.#raft.commit === 0) return;
    this.#raft.step({ type: 'app', from, to, term, index: 0, logTerm: 0, entries: [], commit: 0 });
  }

  #failWithLostWal(): void {
    if (this.#phase === 'failed' || this.#raft.isAlone) return;
    this.#markerWrite = markLostWal(this.#options).catch(this.#options.onFatal);
    const evidence = `it ends at entry ${this.#raft.lastIndex}, but more was acknowledged`;
    this.#fail(lostWalError(this.#times.walDir, evidence));
  }

  #sendRequestedSnapshot(to: MemberId, index: Index): void {
    if (this.applied < index || this.peers.activeSinceMs(to) === null) return;
    if (this.view().alarms.has(AlarmType.CORRUPT)) return;
    const snapshot = { metadata: this.#durability.state.position, data: EMPTY_BYTES };
    this.#snapshots
      .send({ type: 'snap', from: this.memberId, to, term: REQUEST_TERM, snapshot })
      ?.then(
        // Raft may have asked for one meanwhile, and waits for a report.
        () => this.#guard(() => this.#raft.snapshotSent(to, false)),
        (error: unknown) => this.#fail(error),
      );
  }

  /** Until nothing is left to do, or the time of one turn is up. */
  #drainReady(): void {
    const { clock } = this.#options;
    const untilMs = this.#nowMs + limits.turnMsMax;
    for (;;) {
      // In every round: the one before may have made somebody leader.
      if (this.#proposals.unaccepted > 0) this.#offerProposals();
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

  #offerProposals(): void {
    const { lead } = this;
    if (lead === null) return;
    const isBound = !this.isLeader && this.peers.checksProposalTerms(lead);
    // If the leader has died, an unbound proposal would fail. One that waits goes to its successor.
    if (isBound || this.#leadUnreachableMs === null) this.#proposals.offerTo(this.#raft, isBound);
    else this.#withheldMs = this.#nowMs;
  }

  #unreachable(id: MemberId): void {
    this.#raft.unreachable(id);
    if (id === this.lead) this.#leadUnreachableMs ??= this.#options.clock.monotonic();
  }

  #send(messages: readonly Message[]): void {
    const states = messages.filter((message) => message.type === 'snap');
    for (const message of states) this.#sendState(message);
    const others = messages.filter(({ type }) => type !== 'snap');
    this.peers.send(states.length === 0 ? messages : others);
  }

  /** Clients wait for exactly this, so a turn follows at once. */
  #persist(persist: Persist): void {
    const { snapshot } = persist;
    // The state has what is left to apply, but for an entry that has begun.
    if (snapshot !== null) this.#committed = this.#committed.slice(0, this.#steps === null ? 0 : 1);
    const written =
      snapshot === null
        ? this.#durability.append(persist)
        : this.#durability.install(persist, this.#snapshots.take(snapshot.metadata));
    if (written === null) {
      this.#persisted(persist);
      return;
    }
    written.then(
      () =>
        this.#guard(() => {
          this.#persisted(persist);
          this.#turn();
        }),
      (error: unknown) => this.#fail(error),
    );
  }

  #persisted({ snapshot, hardState, thenSend }: Persist): void {
    this.#raft.persisted();
    if (this.#hasLostWalMarker && this.#isLogComplete && (hardState?.vote ?? null) !== null) {
      this.#hasLostWalMarker = false;
      this.#markerWrite = clearLostWal(this.#options).catch((error: unknown) => this.#fail(error));
    }
    if (snapshot !== null) this.#installed();
    if (thenSend.length > 0) this.#send(thenSend);
  }

  #installed(): void {
    this.#snapshots.installed();
    this.#proposals.snapshotInstalled();
    this.#options.observer.snapshotInstalled(this.applied);
    this.#tellPeers();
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
    hub.gather();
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
        // Of many long entries, hardly one ends with its turn; their rows have to get to the disk.
        if (this.#stepsBeganMs < this.#nowMs) this.#durability.advance();
      }
      if (nowMs >= untilMs) break;
    }
    hub.release();
    if (done === 0) return;
    this.#committed = entries.slice(done);
    this.#raft.applied(this.applied);
    this.#trimLog();
    this.#campaignAlone();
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
    // Not before: it is now known which leases there are.
    if (this.isLeader && entry.term === this.term) {
      this.#leases.lead(this.#durability.state.lessor, this.term);
    }
    if (applied.requestId === null) return;
    const asked = this.#proposals.outcomes.sinceMs(applied.requestId);
    if (asked !== null) {
      this.#proposals.applied(applied.requestId);
      observer.requestAnswered(applied.kind, (nowMs - asked) / 1000);
      this.#isLogComplete = true;
      if (this.#raft.abstains) this.#raft.resumeVoting();
    }
    this.#answer(applied.requestId, applied.result);
  }

  /** Turns have ended, perhaps in the middle of an entry, which then cannot be flushed. */
  async #finishEntry(): Promise<void> {
    const { clock } = this.#options;
    while (this.#steps !== null && this.#phase !== 'failed') {
      await new Promise<void>((resolve) => clock.defer(resolve));
      this.#guard(() => this.#apply(clock.monotonic() + limits.turnMsMax));
    }
  }

  #answer(requestId: bigint, result: Result): void {
    if (!(result instanceof EtcdError)) {
      this.#proposals.outcomes.resolve(requestId, result);
    } else if (result === errors.noSpace && !this.view().alarms.has(AlarmType.NOSPACE)) {
      // etcd: the request that crossed the quota was applied; each member tells of itself.
      this.#options.observer.quotaExceeded();
      this.raiseNoSpace().then(
        () => this.#proposals.outcomes.reject(requestId, result),
        (error: unknown) => this.#fail(error),
      );
    } else {
      this.#proposals.outcomes.reject(requestId, result);
    }
  }

  /** A lone voter has nobody to wait for. */
  #campaignAlone(): void {
    const { isLoneVoter, lead, state } = this.#raft;
    if (isLoneVoter && lead === null && state === 'follower') this.#raft.campaign();
  }

  #reconfigure(change: ConfChange | ConfChangeV2): void {
    this.#durability.state.confState = this.#raft.applyConfChange(change);
    this.#tellPeers();
    if (this.view().members.isRemoved(this.memberId)) this.#removed();
  }

  #joinPeers(): void {
    this.peers.start({
      message: (message) => this.#receive(message),
      unreachable: (id) => this.#guard(() => this.#unreachable(id)),
      snapshot: (message, body) =>
        this.#snapshots.receive(message, body, () => this.#takeSnapshot(message)),
      removed: () => this.#removed(),
    });
    this.peers.setMembers(this.remotes, new Set());
    this.#tellPeers();
    if (this.view().members.isRemoved(this.memberId)) this.#removed();
  }

  #tellPeers(): void {
    const { members } = this.view();
    this.peers.setMembers(members.list(), members.removed());
  }

  /** etcd: the others may still have to hear that the entry is committed; then the member ends. */
  #removed(): void {
    this.#endMs ??= this.#options.clock.monotonic() + REMOVED_GRACE_MS;
  }

  #onRole(role: NonNullable<Ready['role']>): void {
    this.#options.observer.roleChanged(role, this.memberId);
    if (role.lead !== null) {
      // Also if the same member leads in a new term: it has forgotten the reads of the old one.
      this.#reads.leaderChanged();
      this.#requestRead();
      this.#leadElectedMs = this.#nowMs;
      for (const listener of this.#leaderListeners) listener();
    }
    this.#lead = role.lead;
    this.#leadUnreachableMs = null;
    if (role.state !== 'leader') this.#leases.follow();
    for (const wait of this.#transfers.all()) {
      if (wait.to === role.lead) this.#transfers.resolve(wait);
    }
  }

  #timeoutOf(id: bigint, sinceMs: number): EtcdError {
    this.#options.observer.proposalFailed();
    const known = this.#proposals.withdraw(id);
    // etcd would have forwarded a proposal that was withheld, and reported it as lost.
    const wasWithheld = known === errors.deadlineExceeded && sinceMs <= this.#withheldMs;
    if (known !== null && !wasWithheld) return known;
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

  #sendState(message: SnapMessage): void {
    this.#snapshots.send(message)?.then(
      (isSent) => this.#guard(() => this.#stateSent(message.to, isSent)),
      (error: unknown) => this.#fail(error),
    );
  }

  /**
   * etcd: how far it has applied a member learns from entries alone. With a state beyond 5000 of
   * them it refuses every proposal, that of its own name too, until one comes; so one does.
   */
  #stateSent(to: MemberId, ok: boolean): void {
    this.#raft.snapshotSent(to, ok);
    if (ok && this.isLeader) this.#raft.propose(EMPTY_BYTES);
    this.#schedule();
  }

  #takeSnapshot(message: SnapMessage): boolean {
    if (this.#phase !== 'running') return false;
    this.#guard(() => this.#step(message));
    this.#schedule();
    return this.#raft.snapshotPending;
  }

  /**
   * etcd: the log in memory keeps the last entries for members that lag a little, and lets go of
   * others a hundred at a time, but not while a member that was sent a state needs what follows it.
   */
  #trimLog(): void {
    const { snapshotCatchupEntries: catchUpEntries, snapshotCount } = this.#options.config;
    const { raftLogBytesAwaitedMax, raftLogStepEntries } = limits;
    const bytesMax = this.#raft.isAlone ? limits.raftLogBytesAloneMax : limits.raftLogBytesMax;
    const kept = this.applied - this.#raft.firstIndex;
    // etcd also truncates at every snapshot, which matters with a small --snapshot-count.
    const step = Math.min(raftLogStepEntries, snapshotCount || raftLogStepEntries);
    const isLong = kept >= catchUpEntries + step;
    if (!isLong && this.#raft.logBytes <= bytesMax) return;
    if (this.#snapshots.needsLog)
      this.#raft.trimLog(Number.POSITIVE_INFINITY, raftLogBytesAwaitedMax);
    else this.#raft.trimLog(catchUpEntries, bytesMax);
  }
}
