/**
 * One Raft member as a pure state machine, like `RawNode` in etcd-io/raft: inputs are method calls,
 * and `takeReady` returns the outputs. It uses no I/O, clock, promises or logging, and `random`
 * only for election timeouts and for the nonce of a recovery. It is wire-compatible with etcd, so a
 * cluster can include Go members. See docs/internals/raft.md.
 *
 * The caller must:
 * - send or drop the messages in `ready.send` without waiting for the disk;
 * - write `ready.persist` to the WAL, fsync it if `mustSync` is set, and only then call
 *   `persisted()` and send the messages in its `thenSend`;
 * - apply the entries in `ready.apply` in order, calling `applyConfChange` for each valid conf
 *   change, and then call `applied()` with the last index;
 * - assume, whenever `ready.role` is set, that reads and proposals sent to the previous leader may
 *   be lost.
 *
 * For the terms that are not from etcd-io/raft, see `recovery.ts` (a member in recovery
 * *abstains*), `stamps.ts` and `proposals.ts` (bound proposals).
 */

import { assert } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import type { Random } from '../base/ports.ts';
import type { Index, MemberId, Term } from '../base/types.ts';
import {
  becomeFollower,
  type Core,
  diskStalled,
  type GiveWayReason,
  type Role,
  type StateName,
  syncProgress,
} from './core.ts';
import { maybeCampaign } from './election.ts';
import { changeMembership, normalize } from './membership.ts';
import type {
  ConfChange,
  ConfChangeV2,
  ConfState,
  Entry,
  HardState,
  Message,
  SnapshotMetadata,
} from './messages.ts';
import { becomeProbe, snapshotReported } from './progress.ts';
import { confirmMembership, maybeLeaveJoint, propose } from './proposals.ts';
import { RaftLog } from './raft-log.ts';
import { requestRead, respondToConfirmedReads } from './read-index.ts';
import { ReadQueue } from './reads.ts';
import { hasReady, persisted, type Ready, takeReady } from './ready.ts';
import { beginRecovery } from './recovery.ts';
import { maybeCommit } from './replication.ts';
import { quorumStamp } from './stamps.ts';
import { type RaftStatus, statusOf } from './status.ts';
import { step } from './step.ts';
import { forgetLeader } from './succession.ts';
import { isQuorumCheckDue, tick } from './timers.ts';
import { abortTransferToNonVoter, transferLeadership } from './transfer.ts';
import { validateMessage } from './validation.ts';

export type { GiveWayReason, Role, StateName } from './core.ts';
export type { Persist, Ready } from './ready.ts';
export type { RaftStatus } from './status.ts';

export interface RaftOptions {
  readonly id: MemberId;
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  readonly preVote: boolean;
  readonly checkQuorum: boolean;
  readonly random: Random;
  readonly appendBytesMax: number;
  readonly appendsInflightMax: number;
  readonly applyBytesMax: number;
  readonly appendsInflightBytesMax?: number;
  readonly uncommittedBytesMax?: number;
  readonly readsPendingMax?: number;
  /**
   * Decodes a conf-change or conf-change-v2 entry, or returns `null` if it is malformed. A
   * conf-change-v2 without data is the empty change, which leaves a joint configuration. The
   * function is injected so that this module does not depend on the codec.
   */
  readonly decodeConfChange: (entry: Entry) => ConfChange | ConfChangeV2 | null;
  /** Returns the reason to reject a peer's entry, or `null`. By default all are accepted. */
  readonly entryProblem?: (entry: Entry) => string | null;
  /**
   * Called with the reason when this member wanted to start an election but was not allowed to, for
   * example because it is not a voter. The same reason is not reported twice in a row in one term.
   */
  readonly onCampaignRefused?: (reason: string, term: Term) => void;
  /**
   * Called when this leader has stepped down of its own accord and asked `successor` to campaign.
   * The reason is `slower` if its disk is much slower than the followers', and `stuck` if its WAL
   * write or a commit has hung.
   */
  readonly onGaveWay?: (successor: MemberId, reason: GiveWayReason) => void;
  /**
   * Set this if the member has lost its WAL and has not caught up yet. The member then follows a
   * leader, but grants no votes and helps to commit no entry until `resumeVoting` is called.
   */
  readonly abstains?: boolean;
  readonly restored: RestoredState;
}

export interface RestoredState {
  readonly hardState: HardState;
  /** The position before the first entry. Index and term are 0 if the log was never compacted. */
  readonly snapshot: SnapshotMetadata;
  readonly confState: ConfState;
  /** All log entries after `snapshot.index`. */
  readonly entries: readonly Entry[];
  /**
   * The index of the last entry that the state machine has applied. It may be higher than
   * `hardState.commit`, because a new commit index is not written to the WAL at once.
   */
  readonly applied: Index;
}

export class Raft {
  readonly #core: Core;
  #reported: Role | null = null;

  constructor(options: RaftOptions) {
    this.#core = createCore(options);
    syncProgress(this.#core);
    becomeFollower(this.#core, options.restored.hardState.term, null);
    if (options.abstains === true) this.beginRecovery();
  }

  get id(): MemberId {
    return this.#core.id;
  }

  get term(): Term {
    return this.#core.term;
  }

  get vote(): MemberId | null {
    return this.#core.vote;
  }

  get abstains(): boolean {
    return this.#core.recovery !== null;
  }

  /**
   * Starts the recovery of a member that has lost its WAL, and with it its votes and acknowledged
   * entries. Until `resumeVoting` is called, the member follows a leader but does not campaign,
   * grants no votes, and helps to commit no entry and to confirm no read.
   */
  beginRecovery(): void {
    beginRecovery(this.#core);
  }

  /**
   * Ends the recovery from a lost WAL, so that this member counts towards quorums again. The lost
   * WAL may have held a vote in the current term. To rule out a second vote in that term, the
   * member records a vote for the current leader, or for itself if it knows no leader.
   */
  resumeVoting(): void {
    this.#core.recovery = null;
    this.#core.vote ??= this.#core.lead ?? this.id;
  }

  get lead(): MemberId | null {
    return this.#core.lead;
  }

  get state(): StateName {
    return this.#core.state;
  }

  /** Whether this leader is transferring leadership, during which it drops proposals. */
  get isTransferring(): boolean {
    return this.#core.transferee !== null;
  }

  /**
   * Whether this leader should by now have checked that a quorum still responds to it, but has
   * postponed the check because its own WAL writes are slow. Another leader may have been elected
   * meanwhile, so the caller must not renew leases while this is true.
   */
  get isQuorumOverdue(): boolean {
    return isQuorumCheckDue(this.#core);
  }

  /**
   * On a leader, the latest stamp (`stamps.ts`) that a quorum has echoed. The quorum still followed
   * this leader at that time, so no other leader can have been elected before it. The caller uses
   * this to decide whether it may renew leases.
   */
  get quorumStamp(): number {
    return quorumStamp(this.#core);
  }

  /** Whether the WAL write in flight has already taken longer than an election timeout. */
  get isDiskStalled(): boolean {
    return diskStalled(this.#core);
  }

  get commit(): Index {
    return this.#core.log.commit;
  }

  get appliedIndex(): Index {
    return this.#core.log.applied;
  }

  /** The index up to which the log is durable on this member. */
  get durableIndex(): Index {
    return this.#core.log.durable;
  }

  get firstIndex(): Index {
    return this.#core.log.first;
  }

  get lastIndex(): Index {
    return this.#core.log.last;
  }

  /** The estimated size of the in-memory log. */
  get logBytes(): number {
    return this.#core.log.bytes;
  }

  get confState(): ConfState {
    return this.#core.config;
  }

  /** Whether a conf change is committed, but not yet applied. */
  get hasUnappliedConfChange(): boolean {
    return this.#core.log.hasUnappliedConfChange;
  }

  /** Whether this member alone is a quorum. */
  get isSingleVoter(): boolean {
    const { voters, votersOutgoing } = this.#core.config;
    return voters.length === 1 && voters[0] === this.id && votersOutgoing.length === 0;
  }

  get isSingleMember(): boolean {
    return this.isSingleVoter && this.#core.config.learners.length === 0;
  }

  /** Whether a received snapshot has replaced the log and is not durable yet. */
  get snapshotPending(): boolean {
    return this.#core.log.snapshotPending;
  }

  /**
   * The term of the entry at `index`, or `null` if `index` is outside [firstIndex - 1, lastIndex].
   */
  termAt(index: Index): Term | null {
    return this.#core.log.termAt(index);
  }

  entryAt(index: Index): Entry | null {
    return this.#core.log.entryAt(index);
  }

  status(): RaftStatus {
    return statusOf(this.#core);
  }

  /**
   * Advances the logical clock. As in etcd, one tick is one heartbeat interval.
   *
   * One call advances the clock by at most half an election timeout, however long the process was
   * paused. A timer that was reset just before the pause therefore does not expire, and delayed
   * messages can still arrive in time to prevent an election or a failed quorum check.
   *
   * `stamp` is the caller's monotonic time, for a leader's heartbeats (`stamps.ts`). Followers that
   * have seen a stamp may replace the leader before their election timeout. So a caller that passes
   * `stamp` must stop renewing leases one election timeout after the latest stamp that a quorum has
   * echoed, which `quorumStamp` returns.
   */
  tick(ticks = 1, stamp: number | null = this.#core.stamp): void {
    const core = this.#core;
    core.stamp = stamp;
    tick(core, Math.min(ticks, Math.max(1, core.settings.electionTicks >> 1)));
    maybeLeaveJoint(core);
  }

  /** Processes a message from a peer. Returns the reason if it is invalid, otherwise `null`. */
  step(message: Message): string | null {
    const refusal = validateMessage(this.#core, message);
    if (refusal === null) step(this.#core, message);
    return refusal;
  }

  /**
   * Proposes an entry. Returns false if it was dropped; true does not guarantee that it commits.
   * With `isBound`, a follower puts its current term into the entry that it forwards. A leader that
   * supports this appends the entry in that term or not at all, so that the caller can later tell
   * whether the proposal was lost (`proposals.ts`).
   */
  propose(data: Uint8Array, isBound = false): boolean {
    return propose(this.#core, 'normal', data, isBound);
  }

  /**
   * Proposes an encoded conf change. The leader appends an empty entry instead if another change is
   * pending or this one is invalid for the current configuration.
   */
  proposeMembership(
    type: 'conf-change' | 'conf-change-v2',
    data: Uint8Array,
    isBound = false,
  ): boolean {
    return propose(this.#core, type, data, isBound);
  }

  /**
   * Appends an empty conf change, which does not alter the configuration. Does nothing unless this
   * member is the leader, the configuration is not joint, and no conf change or leadership transfer
   * is in flight. Once the entry is committed, a quorum knows, even after a restart, that the
   * previous conf change is committed. The caller waits for that before it stops the voters that a
   * joint change has removed, because until then an election may still need their votes.
   */
  confirmMembership(): void {
    confirmMembership(this.#core);
  }

  /**
   * Starts a ReadIndex request for a linearizable read. The resulting index appears later in
   * `ready.reads`, together with `context`. Returns false if the request was dropped at once,
   * because no leader is known, this member is recovering from a lost WAL, or this member leads and
   * its queue of reads is full. Even after true, the request can be lost, so callers must retry.
   */
  requestRead(context: Uint8Array): boolean {
    return requestRead(this.#core, this.#core.id, context);
  }

  /** Starts an election. Returns false if this member is the leader or may not campaign now. */
  campaign(): boolean {
    return maybeCampaign(this.#core, this.#core.settings.preVote ? 'pre-election' : 'election');
  }

  /**
   * Tells a follower that its leader seems to be dead, so that it starts a pre-vote without waiting
   * for the election timeout. Returns false, and does nothing, unless all of these hold:
   * - Pre-vote is enabled.
   * - This member is a voter that follows a leader, and is not recovering from a lost WAL.
   * - The leader has sent a heartbeat with a stamp in this term. Only such a leader, should it be
   *   alive after all, stops renewing leases soon enough after it has been replaced.
   */
  forgetLeader(): boolean {
    return forgetLeader(this.#core);
  }

  transferLeadership(to: MemberId): void {
    transferLeadership(this.#core, to);
  }

  /**
   * Tells Raft that the WAL write that it last requested in `ready.persist` is durable, and that
   * the snapshot in that request, if any, is installed.
   */
  persisted(): void {
    persisted(this.#core);
  }

  applied(index: Index): void {
    const core = this.#core;
    for (let at = core.log.applied + 1; at <= index; at++) {
      const size = core.log.entryAt(at)?.data.length ?? 0;
      core.uncommittedBytes = Math.max(0, core.uncommittedBytes - size);
    }
    core.log.appliedTo(index);
    maybeLeaveJoint(core);
  }

  /**
   * Applies a committed conf change and returns the new configuration. Pass `null` for a change
   * that the state machine has rejected, which leaves the configuration as it is. A change that is
   * invalid for the current configuration is also ignored, whereas etcd-io/raft panics.
   */
  applyConfChange(change: ConfChange | ConfChangeV2 | null): ConfState {
    const core = this.#core;
    if (change === null) return core.config;
    const result = changeMembership(core.config, change);
    if (!result.ok) return core.config;
    core.config = result.config;
    syncProgress(core);
    // As in etcd, a leader that was removed or demoted does not step down here.
    if (core.state !== 'leader') return core.config;
    // The set of voters has changed, so the acknowledgements received so far may now be a quorum
    // that commits entries or confirms reads. New members also need to be sent the log.
    maybeCommit(core);
    respondToConfirmedReads(core);
    core.outbox.appendsDue = true;
    abortTransferToNonVoter(core);
    return core.config;
  }

  snapshotSent(to: MemberId, ok: boolean): void {
    const progress = this.#core.progress.get(to);
    if (this.#core.state === 'leader' && progress !== undefined) snapshotReported(progress, ok);
  }

  /** Reports that messages to `id` may be lost. The leader stops pipelining and probes. */
  unreachable(id: MemberId): void {
    const progress = this.#core.progress.get(id);
    if (this.#core.state !== 'leader' || progress === undefined) return;
    if (progress.flow.kind === 'replicate') becomeProbe(progress);
  }

  /**
   * Discards entries up to `index`, which must be applied. A follower that still needs them gets a
   * snapshot, so the caller decides how many to keep for slow followers.
   */
  compactLog(index: Index): void {
    this.#core.log.compact(index);
  }

  /**
   * Discards applied entries until at most `entriesMax` of them remain, and further while the log
   * is larger than `bytesMax`. Unapplied entries are always kept.
   */
  trimLog(entriesMax: number, bytesMax: number): void {
    this.#core.log.trim(entriesMax, bytesMax);
  }

  hasReady(): boolean {
    return hasReady(this.#core, this.#reported);
  }

  /** Removes and returns the pending outputs. The caller must act on all of them. */
  takeReady(): Ready {
    const ready = takeReady(this.#core, this.#reported);
    if (ready.role !== null) this.#reported = ready.role;
    return ready;
  }
}

function createCore(options: RaftOptions): Core {
  const { id, restored, electionTicks, heartbeatTicks } = options;
  assert(heartbeatTicks > 0, 'heartbeats take at least a tick');
  assert(electionTicks > heartbeatTicks, 'an election takes longer than a heartbeat');
  const readsPendingMax = options.readsPendingMax ?? limits.readsPendingMax;
  const { term, vote, commit } = restored.hardState;
  return {
    id,
    settings: {
      electionTicks,
      heartbeatTicks,
      preVote: options.preVote,
      checkQuorum: options.checkQuorum,
      random: options.random,
      appendBytesMax: options.appendBytesMax,
      applyBytesMax: options.applyBytesMax,
      uncommittedBytesMax: options.uncommittedBytesMax ?? limits.uncommittedBytesMax,
      readsPendingMax,
      window: {
        countMax: options.appendsInflightMax,
        bytesMax: options.appendsInflightBytesMax ?? limits.appendsInflightBytesMax,
      },
      decodeConfChange: options.decodeConfChange,
      entryProblem: options.entryProblem ?? (() => null),
      onCampaignRefused: options.onCampaignRefused ?? (() => undefined),
      onGaveWay: options.onGaveWay ?? (() => undefined),
    },
    log: new RaftLog({
      base: { index: restored.snapshot.index, term: restored.snapshot.term },
      entries: restored.entries,
      commit: Math.max(commit, impliedCommit(restored.entries)),
      applied: restored.applied,
    }),
    outbox: {
      now: [],
      afterPersist: [],
      reads: [],
      forward: [],
      appendsDue: false,
      readsDue: false,
      commitDue: false,
    },
    durability: { inFlight: null, inFlightTicks: 0, durable: { term, vote, commit } },
    term,
    vote,
    recovery: null,
    lead: null,
    state: 'follower',
    config: normalize(restored.confState),
    members: [],
    progress: new Map(),
    votes: new Map(),
    preVotes: new Map(),
    reads: new ReadQueue(readsPendingMax),
    electionElapsed: 0,
    electionDiskTicks: 0,
    heartbeatElapsed: 0,
    electionTimeout: electionTicks,
    commitTimer: { index: null, ticks: 0, lastTicks: 0 },
    stamp: null,
    isTermStamped: false,
    returnedStamps: new Map(),
    favorite: null,
    transferee: null,
    pendingConfIndex: 0,
    uncommittedBytes: 0,
    refusedCampaign: null,
  };
}

/**
 * Returns the index of the second-to-last conf change in `entries`, or 0 if there is none. That
 * entry must be committed, because a leader appends a conf change only after it has applied the
 * previous one. At startup, the commit index is raised to at least this index.
 *
 * Safety: a torn WAL write may keep a conf change, but lose the commit index that was written with
 * it. Without this correction, the member could campaign with a configuration that is two changes
 * old. Only the quorums of consecutive configurations are sure to overlap, so two leaders could
 * then be elected in one term.
 */
function impliedCommit(entries: readonly Entry[]): Index {
  return entries.filter(({ type }) => type !== 'normal').at(-2)?.index ?? 0;
}
