/**
 * The state of one Raft member and its pending outputs, as one plain object. It corresponds to the
 * `raft` struct of etcd-io/raft. The `Raft` class owns the object, and the functions in this
 * directory operate on it.
 *
 * For the terms that are not from etcd-io/raft, see `ready.ts` (`Persist`), `stamps.ts`,
 * `recovery.ts` and `timers.ts` (giving way).
 *
 * Safety: an outgoing message is queued in either `outbox.now` or `outbox.afterPersist`. Votes,
 * acknowledgements of appends and vote requests go to `afterPersist`, where they wait until the
 * state that they depend on is durable (Raft thesis 3.8). Otherwise a crash could make this member
 * forget a vote or an entry that it has promised to keep, or the last entry that its vote request
 * cited.
 */

import { assert, must } from '../base/assert.ts';
import type { Random } from '../base/ports.ts';
import type { Index, MemberId, Term } from '../base/types.ts';
import type { InflightLimits } from './inflights.ts';
import { isVoter, memberIds } from './membership.ts';
import type { ConfChange, ConfChangeV2, ConfState, Entry, HardState, Message } from './messages.ts';
import { newProgress, type Progress } from './progress.ts';
import type { RaftLog } from './raft-log.ts';
import type { ReadQueue } from './reads.ts';

/** A WAL write counts as hung, rather than slow, after this many election timeouts. */
const HUNG_ELECTIONS = 5;
/**
 * The limit on messages that wait in `outbox.afterPersist` for the next WAL write. Beyond it the
 * oldest is dropped, which Raft tolerates as message loss. Without a limit, the queue would grow
 * for as long as the disk hangs.
 */
export const AFTER_PERSIST_MAX = 1024;

export type StateName = 'follower' | 'pre-candidate' | 'candidate' | 'leader';

/**
 * Why a leader stepped down of its own accord:
 * - `slower`: its WAL write has stalled, while the followers commit much faster without its copy of
 *   the entries.
 * - `stuck`: its WAL write or a commit has hung, and the other voters may be able to elect a leader
 *   that works.
 */
export type GiveWayReason = 'slower' | 'stuck';

export interface Role {
  readonly state: StateName;
  readonly lead: MemberId | null;
  readonly term: Term;
}

export interface ReadState {
  readonly context: Uint8Array;
  readonly index: Index;
}

interface Settings {
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  readonly preVote: boolean;
  readonly checkQuorum: boolean;
  readonly random: Random;
  readonly appendBytesMax: number;
  readonly applyBytesMax: number;
  readonly uncommittedBytesMax: number;
  readonly readsPendingMax: number;
  readonly window: InflightLimits;
  /** Decodes a conf-change entry. Returns `null` if it is malformed. */
  readonly decodeConfChange: (entry: Entry) => ConfChange | ConfChangeV2 | null;
  /** Returns the reason to reject an entry received from a peer, or `null` if it is valid. */
  readonly entryProblem: (entry: Entry) => string | null;
  readonly onCampaignRefused: (reason: string, term: Term) => void;
  readonly onGaveWay: (successor: MemberId, reason: GiveWayReason) => void;
}

interface Outbox {
  now: Message[];
  afterPersist: Message[];
  reads: ReadState[];
  /** Proposals to forward to the leader, batched into messages of up to `appendBytesMax`. */
  forward: Entry[];
  /**
   * Set when the leader may have new entries or a new commit index for its followers. The next
   * `takeReady` sends the appends, so that everything since the previous call is batched.
   */
  appendsDue: boolean;
  /**
   * Set when the leader has queued a ReadIndex request. The next `takeReady` responds to it if the
   * leader alone is a quorum, and otherwise sends heartbeats to confirm the leadership.
   */
  readsDue: boolean;
  /**
   * Whether a WAL write may be started only to store a new commit index. Each tick sets this flag
   * and each write clears it, so such writes happen at most once per tick, not after every commit.
   */
  commitDue: boolean;
}

/**
 * The hard state that is known to be on disk (`durable`), the hard state of the WAL write in flight
 * (`inFlight`), and for how many ticks that write has run. At most one write is in flight.
 */
interface PersistState {
  inFlight: HardState | null;
  inFlightTicks: number;
  durable: HardState;
}

/**
 * Measures how many ticks the leader's entries take from being appended to being committed. Only
 * one entry is timed at once. `timers.ts` uses the result to decide whether a slow or stuck leader
 * should step down.
 */
interface CommitTimer {
  /** The index of the entry that is being timed, or `null` if no entry is. */
  index: Index | null;
  ticks: number;
  /** How many ticks the previously timed entry took to commit. */
  lastTicks: number;
}

/**
 * The state of a member that has lost its WAL and is catching up. Such a member counts towards no
 * quorum, because it has forgotten its votes and the entries that it acknowledged (`recovery.ts`).
 */
export interface Recovery {
  /**
   * The context of the ReadIndex request that the recovering member sends to the leader. A response
   * with this context proves that a quorum still follows that leader, and sets `isLeaderConfirmed`.
   */
  readonly context: Uint8Array;
  isLeaderConfirmed: boolean;
  /**
   * Set while this member's log has only the bootstrap entries, which an initial member derives
   * from `--initial-cluster`, and it is not yet known whether they match the leader's history. If
   * the cluster was restored from a backup, the leader's log starts with a snapshot that has the
   * same index and term as the last bootstrap entry, but that also holds the restored keys. Appends
   * would then seem to match, and this member would never get those keys. So it rejects appends
   * until the leader sends either the log from index 1 or a snapshot.
   */
  doubtsBootstrap: boolean;
}

/** A member that asks for votes, and the end of its log. */
export interface Candidate {
  readonly from: MemberId;
  readonly index: Index;
  readonly logTerm: Term;
}

export interface Core {
  readonly id: MemberId;
  readonly settings: Settings;
  readonly log: RaftLog;
  readonly outbox: Outbox;
  readonly durability: PersistState;
  term: Term;
  vote: MemberId | null;
  /**
   * Non-null while this member is recovering from the loss of its WAL. Meanwhile it grants no
   * votes, and its responses help to commit no entry and to confirm no read.
   */
  recovery: Recovery | null;
  lead: MemberId | null;
  state: StateName;
  config: ConfState;
  /** IDs of all voters and learners, ascending. Broadcasts are sent in this order. */
  members: readonly MemberId[];
  readonly progress: Map<MemberId, Progress>;
  /** The responses to this member's vote requests in the current term, and its own vote. */
  readonly votes: Map<MemberId, boolean>;
  readonly preVotes: Map<MemberId, boolean>;
  reads: ReadQueue;
  electionElapsed: number;
  /**
   * How many ticks of `electionElapsed` do not count towards the election timeout, because they
   * were spent waiting for a disk. These are the ticks of this member's own WAL writes. A candidate
   * adds as many again, up to a limit, because the voters must sync their votes too. Without this,
   * an fsync that takes longer than the election timeout could make every election time out.
   */
  electionDiskTicks: number;
  heartbeatElapsed: number;
  /**
   * The randomized election timeout, in [electionTicks, 2 * electionTicks). A new value is drawn
   * whenever this member becomes a follower, a candidate or the leader.
   */
  electionTimeout: number;
  commitTimer: CommitTimer;
  /**
   * The monotonic time that the caller passed to the last tick. A leader puts it into its periodic
   * heartbeats as their stamp (`stamps.ts`). `null` if the caller passes no time, in which case the
   * heartbeats have no stamps.
   */
  stamp: number | null;
  /**
   * Whether this member has sent or received a heartbeat with a stamp in the current term. A
   * follower may replace a dead leader before the election timeout only if this is set, because
   * only a leader that sends stamps notices soon enough that it may have been replaced, and stops
   * renewing leases.
   */
  isTermStamped: boolean;
  /**
   * On a leader, the latest stamp (`stamps.ts`) that each follower has echoed in a heartbeat
   * response.
   */
  readonly returnedStamps: Map<MemberId, number>;
  /**
   * The candidate that this member supports in an early election, which replaces a leader that
   * seems dead without waiting for the election timeout. At first the member supports itself. It
   * switches to any candidate with a more up-to-date log, or with an equal log and a lower ID. The
   * field is `null` outside such an election, which ends when the election timer is reset or the
   * minimum election timeout has passed since the leader was last heard.
   */
  favorite: Candidate | null;
  transferee: MemberId | null;
  /** The leader accepts no conf change until this index is applied. */
  pendingConfIndex: Index;
  uncommittedBytes: number;
  /**
   * The reason why this member was last not allowed to start an election, and the term in which
   * that happened. They are kept so that the same refusal is not reported again on every tick.
   */
  refusedCampaign: { readonly reason: string; readonly term: Term } | null;
}

export function sendNow(core: Core, message: Message): void {
  assert(message.to !== core.id, 'a member does not write to itself');
  core.outbox.now.push(message);
}

/** Queues a message that is sent once the current term, vote and log are durable. */
export function sendAfterPersist(core: Core, message: Message): void {
  assert(message.to !== core.id, 'a member does not write to itself');
  const waiting = core.outbox.afterPersist;
  if (waiting.push(message) > AFTER_PERSIST_MAX) waiting.shift();
}

export function ownProgress(core: Core): Progress | null {
  return core.progress.get(core.id) ?? null;
}

export function progressOf(core: Core, id: MemberId): Progress {
  return must(core.progress.get(id), 'a member has progress');
}

/** Why this member cannot become the leader now, or `null` if it can. */
export function unpromotableReason(core: Core): string | null {
  if (core.recovery !== null) return 'the member has lost its WAL';
  if (!isVoter(core.config, core.id)) return 'the member is not a voter';
  if (core.log.snapshotPending) return 'a snapshot is being installed';
  return diskStalled(core) ? 'a WAL write has stalled' : null;
}

/** Whether a leader was heard within the election timeout. */
export function hasHeardFromLeader(core: Core): boolean {
  return core.lead !== null && core.electionElapsed < core.settings.electionTicks;
}

/** Whether the WAL write in flight has already taken longer than an election timeout. */
export function diskStalled(core: Core): boolean {
  return core.durability.inFlightTicks > core.settings.electionTicks;
}

/**
 * The number of ticks after which a WAL write counts as hung rather than slow. It limits the extra
 * time that the timers allow for slow disks.
 */
export function hungTicks(core: Core): number {
  return HUNG_ELECTIONS * core.settings.electionTicks;
}

/** Updates the progress map to match the configuration. Remaining members keep their progress. */
export function syncProgress(core: Core): void {
  core.members = memberIds(core.config);
  const remaining = new Set(core.members);
  for (const id of [...core.progress.keys()]) {
    if (!remaining.has(id)) core.progress.delete(id);
  }
  for (const id of core.members) {
    const learner = core.config.learners.includes(id);
    const known = core.progress.get(id);
    if (known !== undefined) {
      known.learner = learner;
      continue;
    }
    // A new member starts as active, or a quorum check could fail before its first response.
    const next = Math.max(core.log.last, 1);
    core.progress.set(id, newProgress({ match: 0, next, learner, recentActive: true }));
  }
}

/** Moves to `term`, and resets the leader, timers, tallied votes, progress and pending reads. */
export function resetForTerm(core: Core, term: Term): void {
  assert(term >= core.term, 'terms never go back');
  if (core.term !== term) {
    core.term = term;
    core.vote = null;
    core.isTermStamped = false;
  }
  core.lead = null;
  resetElectionTimer(core);
  core.heartbeatElapsed = 0;
  resetRandomizedElectionTimeout(core);
  core.commitTimer = { index: null, ticks: 0, lastTicks: 0 };
  core.transferee = null;
  core.votes.clear();
  core.returnedStamps.clear();
  for (const [id, progress] of core.progress) {
    const match = id === core.id ? core.log.durable : 0;
    core.progress.set(
      id,
      newProgress({
        match,
        next: core.log.last + 1,
        learner: progress.learner,
        recentActive: false,
      }),
    );
  }
  core.pendingConfIndex = 0;
  core.uncommittedBytes = 0;
  core.reads = core.reads.cleared();
  core.outbox.appendsDue = false;
  core.outbox.readsDue = false;
}

export function resetElectionTimer(core: Core): void {
  core.electionElapsed = 0;
  core.electionDiskTicks = 0;
  core.favorite = null;
}

/**
 * Whether the election timer has run for at least `ticks`, not counting the time that was spent
 * waiting for WAL writes (`electionDiskTicks`).
 */
export function hasWaited(core: Core, ticks: number): boolean {
  return core.electionElapsed - core.electionDiskTicks >= ticks;
}

function resetRandomizedElectionTimeout(core: Core): void {
  const { electionTicks, random } = core.settings;
  core.electionTimeout = electionTicks + random.below(electionTicks);
}

export function becomeFollower(core: Core, term: Term, lead: MemberId | null): void {
  resetForTerm(core, term);
  core.lead = lead;
  core.state = 'follower';
}

/** Leaves the term and vote unchanged, so a failed pre-vote does not disrupt the cluster. */
export function becomePreCandidate(core: Core): void {
  assert(core.state !== 'leader', 'a leader does not campaign');
  core.preVotes.clear();
  core.lead = null;
  core.state = 'pre-candidate';
}

export function becomeCandidate(core: Core): void {
  assert(core.state !== 'leader', 'a leader does not campaign');
  resetForTerm(core, core.term + 1);
  core.vote = core.id;
  core.state = 'candidate';
}
