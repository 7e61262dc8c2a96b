/**
 * The loop that drives Raft, like the `Ready` loop of etcd's `raftNode`. One pass of it is called a
 * *turn*. A turn takes all input that has accumulated: messages, elapsed time, reads and proposals.
 * It then handles Raft's `Ready`s, and finally fails the requests whose deadline has passed. So a
 * burst of proposals becomes one WAL write and one fsync, without a timer for batching.
 *
 * A turn runs after new input, after a WAL write has completed, and once per heartbeat interval. It
 * is synchronous, and yields to the event loop when its time budget is spent, even in the middle of
 * applying a long entry.
 *
 * Ticks and deadlines are computed from the time at which the turn began. The heartbeat timer only
 * triggers turns, so it does no harm if it fires late or is skipped. Queued messages are stepped
 * before Raft is ticked, so that after a long pause of the process the leader's waiting heartbeats
 * prevent an election.
 *
 * Safety: a message that acknowledges entries or grants a vote is sent only after the WAL write
 * that it depends on has been synced. Raft puts such messages into `persist.thenSend`.
 */

import { errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Clock } from '../base/ports.ts';
import { reached } from '../base/rare-states.ts';
import type { MemberId } from '../base/types.ts';
import { type Behavior, behaviorOf } from '../config/behavior.ts';
import { effective } from '../config/start.ts';
import type { Message } from '../raft/messages.ts';
import type { PeerAddress, Peers, SnapMessage } from '../raft/peers.ts';
import type { Persist, Raft, Role } from '../raft/raft.ts';
import { isIdle } from '../raft/ready.ts';
import { LOST_LOG } from '../raft/validation.ts';
import type { Applier } from './apply/applier.ts';
import type { WalGuard } from './data-loss/wal-guard.ts';
import type { Durability } from './durability.ts';
import { campaignIfSingleVoter, FirstElection } from './first-election.ts';
import { LeaderLink } from './leader-link.ts';
import type { LeaseKeeper } from './lease/lease-keeper.ts';
import type { RenewalWindow } from './lease/renewal-window.ts';
import type { ReplicaOptions } from './options.ts';
import type { PeerList } from './peer-list.ts';
import type { PendingRequests } from './pending-requests.ts';
import type { Snapshots } from './snapshot/snapshot.ts';
import { SnapshotDispatcher } from './snapshot/snapshot-dispatcher.ts';
import { requestedIndex } from './snapshot/snapshot-request.ts';

interface LoopParts {
  readonly raft: Raft;
  readonly peers: Peers;
  readonly durability: Durability;
  readonly pending: PendingRequests;
  readonly applier: Applier;
  readonly snapshots: Snapshots;
  readonly peerList: PeerList;
  readonly walGuard: WalGuard;
  readonly leases: LeaseKeeper;
  readonly leaseClock: Pick<Clock, 'monotonic'>;
  readonly renewalWindow: RenewalWindow;
  /** The controller of the replica's `stopping` signal, which the loop aborts when it stops. */
  readonly stopper: AbortController;
  /** Stops the replica because of a disk error or a bug, and reports the error to its owner. */
  readonly fail: (error: unknown) => void;
}

export class Loop {
  readonly #options: ReplicaOptions;
  readonly #parts: LoopParts;
  readonly #behavior: Behavior;
  readonly #link: LeaderLink;
  readonly #dispatcher: SnapshotDispatcher;
  readonly #firstElection: FirstElection | null;
  #phase: 'running' | 'closing' | 'failed' = 'running';
  #isTurnScheduled = false;
  /**
   * The messages from peers that wait for the next turn of the loop, which steps them into Raft.
   */
  #messages: Message[] = [];
  /**
   * Proposals that followers have forwarded during a leadership transfer. Raft would drop them, so
   * they are kept here, and are given to Raft when the transfer has ended.
   */
  readonly #heldProposals: Message[] = [];
  /** Whether proposals are held back until applied data has been written to the backend. */
  #proposalsAwaitFlush = false;
  /** Whether a peer has responded that this member was removed. */
  #isReportedRemoved = false;
  /** The monotonic time at which the current or latest turn of the loop began. */
  #nowMs: number;
  /** The monotonic time up to which Raft has been given its ticks. */
  #tickedMs: number;
  /**
   * With `--ext-behave-as 3.7`, Raft stands still during a WAL sync, as it does in etcd. This is
   * then the time at which the WAL write in flight began. It is infinite without that setting, or
   * if no write is in flight.
   */
  #blockedSinceMs = Number.POSITIVE_INFINITY;

  /** `openedMs` is the monotonic time from which Raft's first tick is counted. */
  constructor(options: ReplicaOptions, openedMs: number, parts: LoopParts) {
    const { config } = options;
    this.#options = options;
    this.#parts = parts;
    this.#behavior = behaviorOf(config);
    this.#link = new LeaderLink(options, parts.raft, parts.peers);
    this.#dispatcher = new SnapshotDispatcher(parts, this);
    this.#firstElection = config.initialElectionTickAdvance
      ? new FirstElection(effective(config).electionTicks)
      : null;
    this.#nowMs = openedMs;
    this.#tickedMs = openedMs;
  }

  /** True until `stop` is called, and also before `start`, when requests can already be queued. */
  get isRunning(): boolean {
    return this.#phase === 'running';
  }

  get hasFailed(): boolean {
    return this.#phase === 'failed';
  }

  /** Whether Raft has been standing still for at least `ms`, because it waits for a WAL sync. */
  isBlockedFor(ms: number): boolean {
    return this.#nowMs - this.#blockedSinceMs >= ms;
  }

  /**
   * Starts the peer transport, and schedules the first turn of the loop.
   * `remotes` are the peers that a joining member must reach before it has a member list.
   */
  start(remotes: readonly PeerAddress[]): void {
    const { raft, peers, durability, applier, snapshots, peerList, walGuard } = this.#parts;
    peers.start({
      message: (message) => this.receive(message),
      misaddressed: (message) => walGuard.noticeRival(message),
      unreachable: (id) => this.runOrFail(() => this.#unreachable(id)),
      refused: () => this.#link.seemsDead && this.schedule(),
      snapshot: (message, body) =>
        snapshots.receive(message, body, () => this.#stepSnapshot(message)),
      removed: () => {
        this.#isReportedRemoved = true;
        peerList.removed();
      },
    });
    peers.setMembers(remotes, new Set());
    peerList.update(durability.state);
    campaignIfSingleVoter(raft);
    // The member may have stopped in the middle of an MVCC compaction, which is resumed here.
    applier.startCompaction();
    this.schedule();
  }

  /** Runs a turn now. The heartbeat timer calls this. */
  turn(): void {
    this.runOrFail(this.#turn);
  }

  /**
   * Stops the loop, and rejects all waiting requests with `stopped`. In the phase `closing`, work
   * in flight may still complete. In the phase `failed`, its results are ignored.
   */
  stop(phase: 'closing' | 'failed'): void {
    const { stopper, pending, peerList, renewalWindow, leases } = this.#parts;
    this.#phase = phase;
    stopper.abort(errors.stopped);
    pending.rejectAll(errors.stopped);
    peerList.stop();
    renewalWindow.stop();
    leases.demote();
  }

  /**
   * After `stop`, applies the rest of an entry that is partly applied. The state machine can be
   * written to the backend only between entries, and a clean shutdown writes it one last time.
   */
  async finishEntry(): Promise<void> {
    const { clock } = this.#options;
    const { applier } = this.#parts;
    // Safety: apply no further entry. Raft may have accepted a snapshot that covers those entries,
    // and a conf change among them would then alter the snapshot's newer configuration.
    applier.dropWaitingEntries();
    if (applier.isInsideEntry) reached('a shutdown begins inside an entry');
    while (applier.isInsideEntry && this.#phase !== 'failed') {
      await new Promise<void>((resolve) => clock.defer(resolve));
      this.runOrFail(() => applier.apply(this.#nowMs, clock.monotonic() + limits.turnMsMax));
    }
  }

  /**
   * Queues a peer's message for the next turn of the loop. Drops the message if the queue is full,
   * which Raft tolerates.
   */
  receive(message: Message): void {
    this.#link.heardFrom(message.from);
    if (this.#messages.length >= limits.messagesQueuedMax) return;
    this.#messages.push(message);
    this.schedule();
  }

  /**
   * Called after each write of the applied state to the backend. Proposals are held back while too
   * much applied data is unwritten, so they may now be able to proceed.
   */
  flushed(): void {
    if (this.#proposalsAwaitFlush) this.schedule();
  }

  /** Runs a turn once pending I/O has been processed. All calls until then share that turn. */
  schedule(): void {
    if (this.#isTurnScheduled || this.#phase !== 'running') return;
    this.#isTurnScheduled = true;
    this.#options.clock.defer(() => {
      // Only this deferred callback clears the flag. A turn that the heartbeat timer runs does not.
      // While a long entry is applied, every turn schedules the next one. If the timer's turns
      // could schedule one too, each heartbeat would add another such chain of turns.
      this.#isTurnScheduled = false;
      this.runOrFail(this.#turn);
    });
  }

  /**
   * Runs `step`, unless the replica has already failed. If `step` throws, the replica is stopped,
   * because the exception means a bug or a storage failure, and the replica's state can no longer
   * be trusted.
   */
  runOrFail(step: () => void): void {
    if (this.#phase === 'failed') return;
    try {
      step();
    } catch (error) {
      this.#parts.fail(error);
    }
  }

  readonly #turn = (): void => {
    if (this.#phase !== 'running') return;
    const { clock, config } = this.#options;
    const { applier, pending } = this.#parts;
    const previousMs = this.#nowMs;
    this.#nowMs = clock.monotonic();
    this.#link.turnBegan(this.#nowMs, previousMs);
    if (this.#blockedSinceMs <= this.#nowMs && !applier.hasEntries) {
      // With `--ext-behave-as 3.7`, this member imitates etcd, whose Raft loop handles no input
      // during a WAL sync. Go's ticker keeps only one of the ticks that are missed meanwhile, so
      // the others are dropped here too.
      this.#tickedMs = Math.max(this.#tickedMs, this.#nowMs - config.heartbeatInterval);
      return this.#expire();
    }
    const messages = this.#messages;
    this.#messages = [];
    for (const message of messages) this.#step(message);
    if (!this.isRunning) return;
    this.#tick();
    this.#link.forgetDeadLeader();
    if (this.#heldProposals.length > 0 && !this.#isTransferringLeadership) {
      for (const message of this.#heldProposals.splice(0)) this.#step(message);
    }
    pending.requestRead(this.#nowMs);
    this.#drainReady();
    this.#expire();
  };

  /**
   * Whether a leadership transfer that was requested on this member, or the election after it, is
   * running.
   */
  get #isTransferringLeadership(): boolean {
    const { raft, pending } = this.#parts;
    return pending.transfers.size > 0 && (raft.isTransferring || raft.lead === null);
  }

  #step(message: Message): void {
    const { raft, walGuard } = this.#parts;
    if (message.type === 'prop' && this.#isTransferringLeadership && this.#behavior.rescuesWrites) {
      if (this.#heldProposals.length < limits.messagesQueuedMax) this.#heldProposals.push(message);
      return;
    }
    if (!walGuard.admits(message)) return;
    const wanted = requestedIndex(message);
    if (wanted !== null) return this.#dispatcher.sendRequested(message.from, wanted);
    const refusal = raft.step(message);
    if (refusal === null) {
      if (message.type === 'heartbeat' && message.commit === 0) this.#reportCommit(message);
      return;
    }
    this.#options.observer.messageRefused(message, refusal);
    if (refusal === LOST_LOG) walGuard.logFellShort(message.from);
  }

  /**
   * Tells the leader how far this follower's log is committed. It is called for a heartbeat with
   * commit index 0, which shows that the leader believes this member's log to be empty. That
   * happens after this member has rebuilt its backend, because it rejected appends meanwhile in
   * order to get the data again. The leader may then offer only a snapshot, which it cannot send if
   * its own backend is damaged.
   *
   * Raft responds to an append below its commit index by acknowledging the commit index. So this
   * method makes up an empty append at index 0 from the leader, and gives it to Raft.
   */
  #reportCommit({ from, to, term }: Extract<Message, { type: 'heartbeat' }>): void {
    const { raft } = this.#parts;
    if (term !== raft.term || raft.commit === 0 || raft.abstains) return;
    raft.step({ type: 'app', from, to, term, index: 0, logTerm: 0, entries: [], commit: 0 });
  }

  /**
   * Gives Raft the message of a snapshot whose data has been received and validated, without
   * waiting for the next turn of the loop. Returns whether Raft has accepted the snapshot. If not,
   * the caller discards the data.
   */
  #stepSnapshot(message: SnapMessage): boolean {
    if (this.#phase !== 'running') return false;
    this.runOrFail(() => this.#step(message));
    this.schedule();
    return this.#parts.raft.snapshotPending;
  }

  #unreachable(id: MemberId): void {
    this.#parts.raft.unreachable(id);
    this.#link.unreachable(id);
    if (this.#link.seemsDead) this.schedule();
  }

  #tick(): void {
    const { raft, peers, durability, leaseClock, renewalWindow } = this.#parts;
    const { heartbeatInterval: tickMs } = this.#options.config;
    const ticks = Math.floor((this.#nowMs - this.#tickedMs) / tickMs);
    if (ticks === 0) return;
    this.#tickedMs += ticks * tickMs;
    // The ticks may stop the lease clock, so it is read first.
    const leaseMs = leaseClock.monotonic();
    raft.tick(ticks, renewalWindow.isEnforced ? this.#nowMs : null);
    renewalWindow.tick(this.#nowMs, leaseMs);
    this.#link.notePeers();
    this.#firstElection?.maybeAdvanceTicks(raft, peers, durability.state.confState.voters);
  }

  /**
   * Handles Raft's `Ready`s until Raft has no more work or this turn has used up its time budget.
   */
  #drainReady(): void {
    const { clock } = this.#options;
    const { raft, durability, pending, applier } = this.#parts;
    const untilMs = this.#nowMs + limits.turnMsMax;
    for (;;) {
      // Try to submit the queued proposals in every iteration. They are kept back while there is no
      // leader, and the previous iteration may have completed an election.
      if (pending.proposals.unaccepted > 0) this.#submitProposals();
      if (durability.state.leaving.list.length > 0) raft.confirmMembership();
      // Safety: once Raft has accepted a snapshot, the committed entries that still wait must not
      // be applied. The snapshot covers them, and Raft already uses its configuration, which an
      // older conf change would alter. Only an entry that is partly applied is still finished.
      if (raft.snapshotPending) applier.dropWaitingEntries();
      const ready = raft.takeReady();
      if (ready.role !== null) this.#onRole(ready.role);
      if (ready.send.length > 0) this.#send(ready.send);
      if (ready.persist !== null) this.#persist(ready.persist);
      for (const read of ready.reads) pending.reads.confirm(read.context, read.index, this.#nowMs);
      if (ready.apply.length > 0) applier.take(ready.apply);
      const isApplying = applier.hasEntries;
      if (isApplying) this.#apply(untilMs);
      else if (isIdle(ready)) break;
      pending.reads.release(durability.state.appliedIndex);
      if (clock.monotonic() < untilMs) continue;
      this.schedule();
      break;
    }
    durability.advance(this.#nowMs);
  }

  #apply(untilMs: number): void {
    const { raft, durability, leaseClock, applier } = this.#parts;
    // Only a leader times the leases that the entries grant.
    if (raft.state === 'leader') durability.state.lessor.tick(leaseClock.monotonic());
    applier.apply(this.#nowMs, untilMs);
  }

  /** Gives the queued proposals to Raft, unless there is a reason to keep them for a later turn. */
  #submitProposals(): void {
    const { raft, peers, durability, pending, walGuard } = this.#parts;
    const { proposals } = pending;
    const { lead } = raft;
    const isLeader = raft.state === 'leader';
    this.#proposalsAwaitFlush = durability.state.rows.stagedBytes > limits.stagedBytesMax;
    if (lead === null || walGuard.holdsProposals || this.#proposalsAwaitFlush) return;
    // Members that a forced start has removed are still a quorum until they exit. A write that they
    // acknowledged in that time would be lost.
    if (this.#isReportedRemoved) return;
    if (!isLeader && this.#link.isReconnecting(this.#nowMs)) return;
    if (!this.#behavior.rescuesWrites) return proposals.submitTo(raft, false);
    // A forwarded proposal can be retried after an election only if it is bound to the current
    // term, which means that the leader appends it in that term or not at all. If the leader does
    // not support that and is unreachable, keep the proposals here, where they cannot get lost.
    const isBound = !isLeader && peers.checksProposalTerms(lead);
    if (isBound || !this.#link.isLost) proposals.submitTo(raft, isBound);
    else proposals.withhold(this.#nowMs);
  }

  #onRole(role: Role): void {
    const { raft, pending, leases } = this.#parts;
    this.#options.observer.roleChanged(role, raft.id);
    pending.leaderChanged(role.lead, this.#nowMs);
    this.#link.leaderChanged();
    if (role.state !== 'leader') leases.demote();
    pending.releaseTransfers(role.lead);
  }

  #send(messages: readonly Message[]): void {
    const { peers } = this.#parts;
    peers.send(messages.filter((message) => !this.#dispatcher.intercept(message)));
  }

  /**
   * Writes Raft's new entries and hard state to the WAL, after installing its snapshot if there is
   * one. If the write completes asynchronously, the next turn of the loop runs directly from its
   * callback, without being scheduled, because clients are waiting for those entries.
   */
  #persist(persist: Persist): void {
    const { durability, snapshots, fail } = this.#parts;
    const { snapshot } = persist;
    const written =
      snapshot === null
        ? durability.append(persist)
        : durability.install(persist, snapshots.take(snapshot.metadata));
    if (written === null) {
      this.#persisted(persist);
      return;
    }
    if (snapshot === null && !this.#behavior.runsDuringSync) this.#blockedSinceMs = this.#nowMs;
    written.then(
      () =>
        this.runOrFail(() => {
          this.#blockedSinceMs = Number.POSITIVE_INFINITY;
          this.#persisted(persist);
          this.#turn();
        }),
      fail,
    );
  }

  #persisted({ snapshot, hardState, thenSend }: Persist): void {
    const { raft, walGuard, applier } = this.#parts;
    raft.persisted();
    walGuard.persisted(hardState);
    if (snapshot !== null) applier.snapshotInstalled(this.#nowMs);
    if (thenSend.length > 0) this.#send(thenSend);
  }

  /**
   * Acts on the deadlines that have passed: those of leases, of requests, and of a removed member's
   * shutdown. This comes last in each turn of the loop, so that a request whose result is ready
   * does not time out.
   */
  #expire(): void {
    const { leases, pending, peerList, renewalWindow } = this.#parts;
    const nowMs = this.#nowMs;
    leases.revokeExpired();
    pending.expire(nowMs);
    peerList.expire(nowMs);
    renewalWindow.release(nowMs);
  }
}
