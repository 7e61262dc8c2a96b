/**
 * Elections (thesis 3.4, 9.6): campaigning with or without pre-vote, and granting and counting
 * votes. `timers.ts` decides when a member campaigns or steps down.
 *
 * Two extensions of etcd-io/raft appear here. In a joint configuration, vote messages carry a
 * commit hint (`commit-hints.ts`). And a member that is recovering from a lost WAL may have
 * forgotten a vote, so it neither campaigns nor grants votes (`recovery.ts`).
 *
 * Safety: a candidate counts its own vote only once that vote is durable (`countOwnVote`).
 * Otherwise it could win, crash, and vote for another member in the same term. A pre-candidate
 * counts its own pre-vote immediately, because a pre-vote promises nothing.
 */

import { assert } from '../base/assert.ts';
import { reached } from '../base/rare-states.ts';
import { EMPTY_BYTES, type MemberId } from '../base/types.ts';
import { commitHint, hintInReturn } from './commit-hints.ts';
import {
  becomeCandidate,
  becomeFollower,
  becomePreCandidate,
  type Core,
  hasHeardFromLeader,
  hungTicks,
  ownProgress,
  resetElectionTimer,
  resetForTerm,
  sendAfterPersist,
  unpromotableReason,
} from './core.ts';
import { isJoint } from './membership.ts';
import type { Message } from './messages.ts';
import { becomeReplicate } from './progress.ts';
import { jointVote } from './quorum.ts';
import { appendAsLeader } from './replication.ts';

type CampaignKind = 'pre-election' | 'election' | 'transfer';
type VoteRequest = Extract<Message, { type: 'vote' | 'pre-vote' }>;

/**
 * The context that marks a vote request as part of a leadership transfer. A voter normally ignores
 * vote requests if it has heard from the leader within the election timeout. As in etcd, it handles
 * a request with this context nevertheless.
 */
const TRANSFER_CONTEXT: Uint8Array = Buffer.from('CampaignTransfer', 'latin1');

function isTransfer(context: Uint8Array): boolean {
  return (
    TRANSFER_CONTEXT.length === context.length && Buffer.compare(TRANSFER_CONTEXT, context) === 0
  );
}

/** Starts an election. Returns false if this member is the leader or may not campaign now. */
export function maybeCampaign(core: Core, kind: CampaignKind): boolean {
  if (core.state === 'leader') return false;
  let reason = unpromotableReason(core);
  // As in etcd, do not campaign while a committed conf change is still unapplied. The votes would
  // be counted against an outdated set of voters, whose majority need not overlap the current one.
  if (reason === null && core.log.hasUnappliedConfChange) {
    reached('an unapplied membership change prevents a campaign');
    reason = 'there are still pending configuration changes to apply';
  }
  if (reason === null) campaign(core, kind);
  else if (core.refusedCampaign?.reason !== reason || core.refusedCampaign.term !== core.term) {
    core.refusedCampaign = { reason, term: core.term };
    core.settings.onCampaignRefused(reason, core.term);
  }
  return reason === null;
}

function campaign(core: Core, kind: CampaignKind): void {
  const pre = kind === 'pre-election';
  if (pre) becomePreCandidate(core);
  else becomeCandidate(core);
  const term = pre ? core.term + 1 : core.term;
  for (const id of voterIds(core)) {
    if (id === core.id) continue;
    // A vote request names this member's last log entry, so the request is sent only once that
    // entry is durable. Otherwise this member could lose the entry and the new term in a crash,
    // campaign in the same term again, and win with votes that were granted for the longer log.
    sendAfterPersist(core, {
      type: pre ? 'pre-vote' : 'vote',
      from: core.id,
      to: id,
      term,
      index: core.log.last,
      logTerm: core.log.lastTerm,
      context: kind === 'transfer' ? TRANSFER_CONTEXT : EMPTY_BYTES,
      ...(isJoint(core.config) ? commitHint(core) : {}),
    });
  }
  if (pre) recordPreVote(core, core.id, true);
}

export function voterIds(core: Core): readonly MemberId[] {
  const { voters, votersOutgoing } = core.config;
  return core.members.filter((id) => voters.includes(id) || votersOutgoing.includes(id));
}

export function recordPreVote(core: Core, from: MemberId, granted: boolean): void {
  if (tally(core, core.preVotes, from, granted)) campaign(core, 'election');
}

export function recordVote(core: Core, from: MemberId, granted: boolean): void {
  if (tally(core, core.votes, from, granted)) becomeLeader(core);
}

/**
 * Records a vote or pre-vote, ignoring duplicates, and returns whether this member has won. If so
 * many voters have rejected it that it cannot win, the member becomes a follower.
 */
function tally(
  core: Core,
  votes: Map<MemberId, boolean>,
  from: MemberId,
  granted: boolean,
): boolean {
  assert(
    core.state === 'candidate' || core.state === 'pre-candidate',
    'only candidates count votes',
  );
  if (!votes.has(from)) votes.set(from, granted);
  const result = jointVote(core.config.voters, core.config.votersOutgoing, votes);
  if (result === 'lost') becomeFollower(core, core.term, null);
  return result === 'won';
}

/** Counts a candidate's vote for itself once that vote is durable. Called after each WAL write. */
export function countOwnVote(core: Core): void {
  const { term, vote } = core.durability.durable;
  if (core.state !== 'candidate' || term !== core.term || vote !== core.id) return;
  if (core.votes.has(core.id)) return;
  // The vote requests have waited for the WAL write of this member's own vote, so they are sent
  // only now, and each voter must fsync its vote before it responds. The voters' disks may be as
  // slow as ours, so extend the election timeout by the time that we have waited for our own disk.
  // The extension is capped, so that after a long disk hang the next campaign is not delayed for
  // equally long.
  core.electionDiskTicks += Math.min(core.electionDiskTicks, hungTicks(core));
  recordVote(core, core.id, true);
}

/** A new leader appends an empty entry in order to commit all earlier entries (thesis 3.6.2). */
function becomeLeader(core: Core): void {
  assert(core.vote === core.id, 'a leader has voted for itself');
  assert(core.durability.durable.term === core.term, 'a leader has its term on disk');
  resetForTerm(core, core.term);
  core.lead = core.id;
  core.state = 'leader';
  if (isJoint(core.config)) reached('a leader is elected in a joint configuration');
  const own = ownProgress(core);
  if (own !== null) {
    becomeReplicate(own, core.settings.window);
    own.recentActive = true;
  }
  // The log may hold an unapplied conf change. Assume that it does instead of scanning for one.
  core.pendingConfIndex = core.log.last;
  appendAsLeader(core, 'normal', EMPTY_BYTES);
}

/**
 * Grants or rejects a vote. Learners vote too: a learner may not know yet that it was promoted, and
 * the election may depend on its vote.
 */
export function handleVoteRequest(core: Core, message: VoteRequest): void {
  const pre = message.type === 'pre-vote';
  const canVote =
    core.vote === message.from ||
    (core.vote === null && core.lead === null) ||
    (pre && message.term > core.term);
  const granted =
    canVote && core.recovery === null && core.log.isUpToDate(message.index, message.logTerm);
  sendAfterPersist(core, {
    type: pre ? 'pre-vote-resp' : 'vote-resp',
    from: core.id,
    to: message.from,
    // A response that grants a pre-vote has the term of the request, which is the term that the
    // candidate would campaign in. With this member's lower term, the candidate could drop the
    // response as stale.
    term: granted ? message.term : core.term,
    reject: !granted,
    ...hintInReturn(core, message),
  });
  if (granted && !pre) {
    resetElectionTimer(core);
    core.vote = message.from;
  }
}

/** Whether to ignore a vote request because a leader was heard within the election timeout. */
export function inLeaderLease(core: Core, message: VoteRequest): boolean {
  return core.settings.checkQuorum && hasHeardFromLeader(core) && !isTransfer(message.context);
}
