/**
 * The state of one Raft member and its pending outputs, as one plain object. `Raft` owns it, and
 * the functions in this directory operate on it.
 *
 * Safety: a message is queued in either `outbox.now` or `outbox.afterPersist`. Votes and
 * acknowledgements are promises, and vote requests cite the end of the log, so all three wait until
 * the state that they depend on is durable (Raft thesis 3.8).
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

const HUNG_ELECTIONS = 5;
/** The most messages that wait for one write. A hung disk would otherwise collect them forever. */
export const AFTER_PERSIST_MAX = 1024;

export type StateName = 'follower' | 'pre-candidate' | 'candidate' | 'leader';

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
  /** Followers may need new entries or a new commit index. Checked once per `takeReady`. */
  appendsDue: boolean;
  /** A read was queued, so the next `takeReady` must confirm it or start a heartbeat round. */
  readsDue: boolean;
  /** Set by a tick, cleared by a `Persist`. If set, a new commit index alone causes a `Persist`. */
  commitDue: boolean;
}

/** The durable hard state and the one being written. At most one `Persist` is in flight. */
interface PersistState {
  inFlight: HardState | null;
  inFlightTicks: number;
  durable: HardState;
}

/** Samples how long the leader's entries take to commit, one entry at a time. */
interface CommitTimer {
  /** The entry being timed, or `null` if none is. */
  index: Index | null;
  ticks: number;
  /** How long the previous sample took. */
  lastTicks: number;
}

/** The state of `recovery.ts`. */
export interface Recovery {
  /** The context of the read that confirms the leader. */
  readonly context: Uint8Array;
  isLeaderConfirmed: boolean;
  /**
   * The log has only the founding entries, and the cluster may have been restored from a backup.
   * Its snapshot then has the same index and term, but holds data. So appends are rejected until
   * the leader sends its first entry or a snapshot.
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
  /** Set while this member counts for no quorum, because it has lost its WAL. */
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
  /** The ticks by which syncs, above all this member's own, have put off the election timeout. */
  electionDiskTicks: number;
  heartbeatElapsed: number;
  /** Random in [electionTicks, 2 * electionTicks). `resetForTerm` draws a new value. */
  electionTimeout: number;
  commitTimer: CommitTimer;
  /** The caller's time at the last tick, or `null` if heartbeats get no stamps (`stamps.ts`). */
  stamp: number | null;
  /** Whether the leader of this term has sent a stamp. */
  isTermStamped: boolean;
  /** The latest stamp that each follower has returned to this leader. */
  readonly returnedStamps: Map<MemberId, number>;
  /** Set from `forgetLeader` until that leader's lease would have ended (`succession.ts`). */
  favorite: Candidate | null;
  transferee: MemberId | null;
  /** The leader accepts no conf change until this index is applied. */
  pendingConfIndex: Index;
  uncommittedBytes: number;
  /** The last refusal passed to `onCampaignRefused`, kept to suppress repeats. */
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

/** Whether the `Persist` in flight has taken longer than an election timeout. */
export function diskStalled(core: Core): boolean {
  return core.durability.inFlightTicks > core.settings.electionTicks;
}

/** After this many ticks, a write counts as hung rather than slow. */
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

/** Whether the election timer has run for `ticks`, not counting syncs. */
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
