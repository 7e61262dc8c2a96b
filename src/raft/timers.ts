/**
 * What happens as time passes: a follower campaigns, and a leader sends heartbeats, checks its
 * quorum, and gives way if the others can do better without it.
 *
 * Time that a member waits for its own disk does not count against its peers, whose disks may be
 * just as slow, and which send nothing during a sync if they run Go's etcd. etcd has the same
 * effect, because its Raft loop takes no ticks during a sync.
 */

import type { MemberId } from '../base/types.ts';
import {
  becomeFollower,
  type Core,
  diskStalled,
  type GiveWayReason,
  hasWaited,
  hungTicks,
  progressOf,
  resetElectionTimer,
  unpromotableReason,
} from './core.ts';
import { maybeCampaign, voterIds } from './election.ts';
import type { Progress } from './progress.ts';
import { jointVote } from './quorum.ts';
import { tickRecovery } from './recovery.ts';
import { broadcastHeartbeat, sendTimeoutNow } from './replication.ts';
import { pursueSuccession } from './succession.ts';

/** A leader gives way if its write has taken this many times as long as a commit without it. */
const SLOWER_FACTOR = 2;

export function tick(core: Core, ticks: number): void {
  const { durability } = core;
  core.outbox.commitDue = true;
  core.electionElapsed += ticks;
  if (durability.inFlight !== null) {
    // The first tick of a write counts, so that a stream of short writes does not stop the timer.
    if (durability.inFlightTicks > 0) core.electionDiskTicks += ticks;
    durability.inFlightTicks += ticks;
  }
  if (core.recovery !== null) tickRecovery(core, core.recovery);
  if (core.state === 'leader') tickLeader(core, ticks);
  else tickElection(core);
}

function tickElection(core: Core): void {
  pursueSuccession(core);
  if (!hasWaited(core, core.electionTimeout)) return;
  if (unpromotableReason(core) === null) resetElectionTimer(core);
  maybeCampaign(core, core.settings.preVote ? 'pre-election' : 'election');
}

function tickLeader(core: Core, ticks: number): void {
  core.heartbeatElapsed += ticks;
  if (core.commitTimer.index !== null) core.commitTimer.ticks += ticks;
  if (isSlowerThanFollowers(core)) return giveWay(core, 'slower');
  if (isQuorumCheckDue(core)) {
    if (isInTheWay(core)) return giveWay(core, 'stuck');
    checkQuorum(core);
  }
  if (core.state === 'leader' && core.heartbeatElapsed >= core.settings.heartbeatTicks) {
    core.heartbeatElapsed = 0;
    broadcastHeartbeat(core, core.stamp);
  }
}

/** Between ticks, this holds only while `checkQuorum` gives the followers more time. */
export function isQuorumCheckDue(core: Core): boolean {
  return core.state === 'leader' && core.electionElapsed >= core.settings.electionTicks;
}

/**
 * Steps down if no quorum has responded since the last check (thesis 6.2), and aborts a leadership
 * transfer that has not finished. Both wait for an election timeout beyond this member's own syncs,
 * up to `hungTicks` in all.
 */
function checkQuorum(core: Core): void {
  const hasQuorum = !core.settings.checkQuorum || hasActiveQuorum(core);
  const isWaiting = !hasQuorum || core.transferee !== null;
  const mayWait = core.electionElapsed <= hungTicks(core);
  if (isWaiting && mayWait && !hasWaited(core, core.settings.electionTicks)) return;
  if (!hasQuorum) {
    becomeFollower(core, core.term, null);
    return;
  }
  resetElectionTimer(core);
  core.transferee = null;
  for (const progress of core.progress.values()) progress.checkedMatch = progress.match;
  if (!core.settings.checkQuorum) return;
  for (const [id, progress] of core.progress) if (id !== core.id) progress.recentActive = false;
}

function hasActiveQuorum(core: Core): boolean {
  const active = new Map<MemberId, boolean>();
  for (const [id, { recentActive }] of core.progress)
    active.set(id, id === core.id || recentActive);
  return jointVote(core.config.voters, core.config.votersOutgoing, active) === 'won';
}

/**
 * Whether this leader's disk has stalled and the others can do better: they commit without it, and
 * much sooner. A commit may wait for two syncs of a follower, so equal disks never qualify.
 */
function isSlowerThanFollowers(core: Core): boolean {
  if (!diskStalled(core) || core.log.commit <= core.log.durable) return false;
  const { ticks, lastTicks } = core.commitTimer;
  return core.durability.inFlightTicks > SLOWER_FACTOR * Math.max(ticks, lastTicks);
}

/**
 * Whether this leader is stuck, and the other voters may be a working quorum, which its heartbeats
 * keep from electing another. A silent voter may be just cut off from this member. One that
 * responds and gets no further is stuck itself, unless it waits for a snapshot from our disk.
 */
function isInTheWay(core: Core): boolean {
  const { config, log } = core;
  if (core.durability.inFlightTicks <= hungTicks(core) && !isCommitHung(core)) return false;
  const isAhead = ({ match, checkedMatch }: Progress): boolean =>
    match > Math.min(log.commit, log.durable) && (match > checkedMatch || match === log.last);
  const mayWork = (one: Progress): boolean =>
    !one.recentActive || isAhead(one) || (awaitsSnapshot(one) && diskStalled(core));
  const votes = new Map(
    [...core.progress].map(([id, one]) => [id, id !== core.id && mayWork(one)]),
  );
  return jointVote(config.voters, config.votersOutgoing, votes) === 'won';
}

/**
 * A commit may wait for two syncs. The first of a term may also wait for a snapshot, or leaders would
 * take turns, and each would begin it again.
 */
function isCommitHung(core: Core): boolean {
  const { commitTimer, log, progress } = core;
  if (commitTimer.ticks <= 2 * hungTicks(core)) return false;
  return log.termAt(log.commit) === core.term || ![...progress.values()].some(awaitsSnapshot);
}

function awaitsSnapshot({ flow, recentActive }: Progress): boolean {
  return flow.kind === 'snapshot' && recentActive;
}

/**
 * Steps down, and tells the voter with the longest log to campaign at once. If that fails, the
 * followers' election timers expire, which they would not after an aborted transfer.
 */
function giveWay(core: Core, reason: GiveWayReason): void {
  const match = (id: MemberId): number => progressOf(core, id).match;
  const others = voterIds(core).filter((id) => id !== core.id);
  const successor = others.reduce((best, id) => (match(id) > match(best) ? id : best));
  sendTimeoutNow(core, successor);
  becomeFollower(core, core.term, null);
  core.settings.onGaveWay(successor, reason);
}
