/**
 * The follower's handling of appends, heartbeats and snapshots from the current leader. Appends and
 * snapshots are acknowledged once they are durable. A heartbeat response claims nothing about the
 * log, so it is sent immediately.
 *
 * Two extensions of etcd-io/raft appear here. A heartbeat's context may end with a stamp, which the
 * follower echoes (`stamps.ts`). And a member that is recovering from a lost WAL must count towards
 * no quorum until it has caught up (`recovery.ts`).
 */

import { reached } from '../base/rare-states.ts';
import type { Index, MemberId } from '../base/types.ts';
import {
  becomeFollower,
  type Core,
  resetElectionTimer,
  sendAfterPersist,
  sendNow,
  syncProgress,
} from './core.ts';
import { normalize } from './membership.ts';
import type { Message, Snapshot } from './messages.ts';
import { stampOf } from './stamps.ts';

type App = Extract<Message, { type: 'app' }>;
type Heartbeat = Extract<Message, { type: 'heartbeat' }>;

export function followLeader(core: Core, lead: MemberId): void {
  if (core.state !== 'follower') becomeFollower(core, core.term, lead);
  resetElectionTimer(core);
  core.lead = lead;
}

export function handleApp(core: Core, message: App): void {
  const { from, index, logTerm, entries, commit } = message;
  if (index < core.log.commit) {
    acknowledge(core, from, core.log.commit);
    return;
  }
  const matched = core.log.maybeAppend(index, logTerm, entries);
  if (matched !== null) {
    core.log.commitTo(Math.min(commit, matched));
    acknowledge(core, from, matched);
    return;
  }
  // Reject the append, and tell the leader where to probe next (`rejectHint`). The hint skips our
  // entries with a term above `logTerm`. They cannot match, because the leader's entries up to
  // `index` have no higher term than that.
  const guess = core.log.findConflictByTerm(Math.min(index, core.log.last), logTerm);
  sendAfterPersist(core, {
    type: 'app-resp',
    from: core.id,
    to: from,
    term: core.term,
    index,
    reject: true,
    rejectHint: guess.index,
    logTerm: guess.term,
  });
}

/**
 * Queues an append response that acknowledges the log up to `index`. Acknowledgements are
 * cumulative, so if the previous one is still waiting for the disk, the two are merged. On a slow
 * disk, one response thus covers many appends.
 */
export function acknowledge(core: Core, to: MemberId, index: Index): void {
  const waiting = core.outbox.afterPersist;
  const last = waiting.at(-1);
  // Safety: a member that is recovering from a lost WAL acknowledges only entries that are already
  // committed. It may have forgotten a later term, so its acknowledgement of a new entry could give
  // a deposed leader a quorum (`recovery.ts`).
  let acknowledged = core.recovery === null ? index : Math.min(index, core.log.commit);
  if (last?.type === 'app-resp' && !last.reject && last.to === to && last.term === core.term) {
    waiting.pop();
    acknowledged = Math.max(acknowledged, last.index);
  }
  sendAfterPersist(core, {
    type: 'app-resp',
    from: core.id,
    to,
    term: core.term,
    index: acknowledged,
    reject: false,
    rejectHint: 0,
    logTerm: 0,
  });
}

export function handleHeartbeat(core: Core, message: Heartbeat): void {
  core.log.commitTo(message.commit);
  core.isTermStamped ||= stampOf(message.context) !== null;
  sendNow(core, {
    type: 'heartbeat-resp',
    from: core.id,
    to: message.from,
    term: core.term,
    context: message.context,
  });
}

export function handleSnapshot(core: Core, from: MemberId, snapshot: Snapshot): void {
  const restored = maybeRestore(core, snapshot);
  acknowledge(core, from, restored ? core.log.last : core.log.commit);
}

/**
 * Replaces the log and the configuration with the snapshot's, and returns whether it did. It does
 * not if the log already has the snapshot's entries, or if the snapshot's configuration does not
 * include this member.
 */
function maybeRestore(core: Core, snapshot: Snapshot): boolean {
  const { index, term, confState } = snapshot.metadata;
  if (index <= core.log.commit) return false;
  const { voters, learners, votersOutgoing } = confState;
  if (![...voters, ...learners, ...votersOutgoing].includes(core.id)) return false;
  if (core.log.matches(index, term)) {
    // The log already has the snapshot's entries, so only the commit index advances.
    reached('a snapshot matches the log');
    core.log.commitTo(index);
    return false;
  }
  if (core.log.applied < core.log.commit) reached('a snapshot overtakes unapplied entries');
  core.log.restore(snapshot);
  core.config = normalize(confState);
  core.progress.clear();
  syncProgress(core);
  return true;
}
