/**
 * Elections (thesis 3.4, 9.6): campaigning with or without pre-vote, granting and counting votes,
 * and the checks that make a leader step down.
 *
 * Safety: a candidate counts its own vote only once it is durable (`countOwnVote`). A pre-candidate
 * counts its own immediately, because a pre-vote promises nothing.
 */

import { assert } from '../base/assert.ts';
import { EMPTY_BYTES, type MemberId } from '../base/types.ts';
import {
  becomeCandidate,
  becomeFollower,
  becomePreCandidate,
  type Core,
  diskStalled,
  hasOtherVoters,
  ownProgress,
  resetForTerm,
  sendAfterPersist,
  unpromotableReason,
} from './core.ts';
import type { Message } from './messages.ts';
import { becomeReplicate } from './progress.ts';
import { jointVote } from './quorum.ts';
import { appendAsLeader, broadcastHeartbeat } from './replication.ts';

type CampaignKind = 'pre-election' | 'election' | 'transfer';
type VoteRequest = Extract<Message, { type: 'vote' | 'pre-vote' }>;

/** As in etcd, a vote request with this context bypasses the leader lease. */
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
  // The configuration is about to change; counting votes by the old one would not be safe.
  if (core.log.hasUnappliedConfChange)
    reason ??= 'there are still pending configuration changes to apply';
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
    // The request cites our last entry, which must be durable first. Otherwise we could lose the
    // entry and the new term in a crash, campaign in the same term again, and win with votes that
    // were granted for the longer log.
    sendAfterPersist(core, {
      type: pre ? 'pre-vote' : 'vote',
      from: core.id,
      to: id,
      term,
      index: core.log.last,
      logTerm: core.log.lastTerm,
      context: kind === 'transfer' ? TRANSFER_CONTEXT : EMPTY_BYTES,
    });
  }
  if (pre) recordVote(core, core.id, true);
}

function voterIds(core: Core): readonly MemberId[] {
  const { voters, votersOutgoing } = core.config;
  return core.members.filter((id) => voters.includes(id) || votersOutgoing.includes(id));
}

/** Records a member's vote, ignoring duplicates, and acts if the election is decided. */
export function recordVote(core: Core, from: MemberId, granted: boolean): void {
  assert(
    core.state === 'candidate' || core.state === 'pre-candidate',
    'only candidates count votes',
  );
  if (!core.votes.has(from)) core.votes.set(from, granted);
  switch (jointVote(core.config.voters, core.config.votersOutgoing, core.votes)) {
    case 'won':
      if (core.state === 'pre-candidate') campaign(core, 'election');
      else becomeLeader(core);
      break;
    case 'lost':
      becomeFollower(core, core.term, null);
      break;
    case 'pending':
      break;
  }
}

/** Counts a candidate's vote for itself once it is durable. Called after each `Persist`. */
export function countOwnVote(core: Core): void {
  const { term, vote } = core.durability.durable;
  if (core.state !== 'candidate' || term !== core.term || vote !== core.id) return;
  if (!core.votes.has(core.id)) recordVote(core, core.id, true);
}

/** A new leader appends an empty entry in order to commit all earlier entries (thesis 3.6.2). */
function becomeLeader(core: Core): void {
  assert(core.state === 'candidate', 'only a candidate becomes leader');
  assert(core.durability.durable.term === core.term, 'a leader has its term on disk');
  resetForTerm(core, core.term);
  core.lead = core.id;
  core.state = 'leader';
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
  const granted = canVote && !core.abstains && core.log.isUpToDate(message.index, message.logTerm);
  sendAfterPersist(core, {
    type: pre ? 'pre-vote-resp' : 'vote-resp',
    from: core.id,
    to: message.from,
    // A granted pre-vote echoes the future term, or the candidate could drop it as stale.
    term: granted ? message.term : core.term,
    reject: !granted,
  });
  if (granted && !pre) {
    core.electionElapsed = 0;
    core.vote = message.from;
  }
}

/** Whether to ignore a vote request because a leader was heard within the election timeout. */
export function inLeaderLease(core: Core, message: VoteRequest): boolean {
  return (
    core.settings.checkQuorum &&
    core.lead !== null &&
    core.electionElapsed < core.settings.electionTicks &&
    !isTransfer(message.context)
  );
}

export function tickElection(core: Core, ticks: number): void {
  core.electionElapsed += ticks;
  if (core.electionElapsed < core.electionTimeout) return;
  if (unpromotableReason(core) === null) core.electionElapsed = 0;
  maybeCampaign(core, core.settings.preVote ? 'pre-election' : 'election');
}

export function tickLeader(core: Core, ticks: number): void {
  if (diskStalled(core) && hasOtherVoters(core)) {
    // Step down, because our heartbeats would prevent the election of a member with a working disk.
    becomeFollower(core, core.term, null);
    return;
  }
  core.heartbeatElapsed += ticks;
  core.electionElapsed += ticks;
  if (core.electionElapsed >= core.settings.electionTicks) {
    core.electionElapsed = 0;
    if (core.settings.checkQuorum && !checkQuorum(core)) return;
    // Abort a leadership transfer that has not finished within an election timeout.
    core.transferee = null;
  }
  if (core.heartbeatElapsed >= core.settings.heartbeatTicks) {
    core.heartbeatElapsed = 0;
    broadcastHeartbeat(core);
  }
}

/** Steps down and returns false if no quorum has responded since the last check (thesis 6.2). */
function checkQuorum(core: Core): boolean {
  const active = new Map<MemberId, boolean>();
  for (const [id, progress] of core.progress) {
    active.set(id, id === core.id || progress.recentActive);
    if (id !== core.id) progress.recentActive = false;
  }
  const { voters, votersOutgoing } = core.config;
  if (jointVote(voters, votersOutgoing, active) === 'won') return true;
  becomeFollower(core, core.term, null);
  return false;
}
