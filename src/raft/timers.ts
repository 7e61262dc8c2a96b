/**
 * What happens on each tick. A follower campaigns when its election timeout expires. A leader sends
 * heartbeats, checks that it still has a quorum, and may *give way*: unlike in etcd, it steps down
 * of its own accord if it is slow or stuck and the other voters can probably do better without it.
 *
 * The time that a member spends waiting for its own WAL writes does not count towards its election
 * timeout or quorum check. The peers' disks may be just as slow, and Go members send nothing during
 * an fsync, so silence for that long does not mean that a peer has failed. etcd gets the same
 * effect because its Raft loop processes no ticks during an fsync.
 *
 * The tick also drives two other extensions: the recovery of a member that has lost its WAL
 * (`recovery.ts`), and the early election that replaces a dead leader (`succession.ts`).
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

/**
 * A leader with a stalled disk steps down once its WAL write has taken more than this many times as
 * long as the followers need to commit an entry without the leader's copy.
 */
const SLOWER_FACTOR = 2;

export function tick(core: Core, ticks: number): void {
  const { durability } = core;
  core.outbox.commitDue = true;
  core.electionElapsed += ticks;
  if (durability.inFlight !== null) {
    // Exempt the time of this WAL write from the election timeout, except for the write's first
    // tick. A busy member may have some short write in flight at every tick, and exempting those
    // ticks too would stop its election timer altogether.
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
    if (blocksWorkingQuorum(core)) return giveWay(core, 'stuck');
    checkQuorum(core);
  }
  if (core.state === 'leader' && core.heartbeatElapsed >= core.settings.heartbeatTicks) {
    core.heartbeatElapsed = 0;
    broadcastHeartbeat(core, core.stamp);
  }
}

/**
 * Whether this member is the leader, and an election timeout has passed since it last checked that
 * a quorum responds to it. A tick normally runs that check at once and resets the timer. So between
 * ticks, this is true only while the check is being postponed because the leader's disk is slow.
 */
export function isQuorumCheckDue(core: Core): boolean {
  return core.state === 'leader' && core.electionElapsed >= core.settings.electionTicks;
}

/**
 * The leader's periodic quorum check (thesis 6.2). The leader steps down if no quorum has responded
 * since the last check, and aborts a leadership transfer that has not finished.
 *
 * Before it does either, the leader waits until a full election timeout has passed outside its own
 * WAL writes, because the followers' disks may be just as slow. It waits at most `hungTicks` in
 * total, so that a hung disk cannot postpone the check forever.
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
 * Whether this leader should step down because its disk is much slower than the followers'. That is
 * the case if its WAL write has taken longer than an election timeout, the followers have committed
 * entries that are not durable here yet, and the write has taken more than `SLOWER_FACTOR` times as
 * long as such a commit.
 *
 * A commit waits for one fsync of a follower, or for two if an earlier one was still running. So if
 * all disks are equally slow, a commit takes at least as long as the leader's write, and the leader
 * stays in office.
 */
function isSlowerThanFollowers(core: Core): boolean {
  if (!diskStalled(core) || core.log.commit <= core.log.durable) return false;
  const { ticks, lastTicks } = core.commitTimer;
  return core.durability.inFlightTicks > SLOWER_FACTOR * Math.max(ticks, lastTicks);
}

/**
 * Whether this leader should step down because it is stuck, while the other voters might form a
 * working quorum without it. They cannot elect another leader as long as its heartbeats reach some
 * of them. The leader is stuck if its own WAL write or a commit has hung.
 *
 * Another voter might be working in any of these cases:
 * - It has not responded since the last quorum check. It may be cut off from this leader only.
 * - It has entries that this leader cannot apply yet, and it has either acknowledged more since the
 *   last check or has the whole log.
 * - It is waiting for a snapshot, which this leader's stalled disk holds up.
 *
 * Any other voter responds without making progress, so it is stuck itself. If a quorum needs such
 * voters, no other leader could commit either, and this one stays to serve reads and lease
 * renewals.
 */
function blocksWorkingQuorum(core: Core): boolean {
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
 * Whether the entry whose commit time the leader is measuring (`commitTimer`) has stayed
 * uncommitted for too long. The limit is twice the time after which a WAL write counts as hung,
 * because a commit may have to wait for two fsyncs of a follower in a row.
 *
 * The first commit of a term has no limit while a responsive follower is being sent a snapshot,
 * because the commit may need that follower. Otherwise each new leader would step down before a
 * large snapshot has arrived, and its successor would start the transfer from the beginning.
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
 * Steps down, and sends `MsgTimeoutNow` to the voter with the highest match index, so that it
 * campaigns at once. An ordinary leadership transfer would not do: if it failed, this member would
 * remain the leader and its heartbeats would go on preventing an election. After stepping down it
 * sends no heartbeats, so the followers' election timers expire even if that voter does not win.
 */
function giveWay(core: Core, reason: GiveWayReason): void {
  const match = (id: MemberId): number => progressOf(core, id).match;
  const others = voterIds(core).filter((id) => id !== core.id);
  const successor = others.reduce((best, id) => (match(id) > match(best) ? id : best));
  sendTimeoutNow(core, successor);
  becomeFollower(core, core.term, null);
  core.settings.onGaveWay(successor, reason);
}
