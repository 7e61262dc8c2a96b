/**
 * Processes one incoming message. The term check comes first, and may drop the message or make this
 * member a follower. The message is then dispatched by role.
 *
 * Messages addressed to another member and responses from non-members are dropped silently, because
 * delayed messages are normal.
 */

import type { Term } from '../base/types.ts';
import { hintInReturn, takeCommitHint } from './commit-hints.ts';
import { becomeFollower, type Core, sendAfterPersist } from './core.ts';
import {
  handleVoteRequest,
  inLeaderLease,
  maybeCampaign,
  recordPreVote,
  recordVote,
} from './election.ts';
import {
  acknowledge,
  followLeader,
  handleApp,
  handleHeartbeat,
  handleSnapshot,
} from './follower.ts';
import type { Message } from './messages.ts';
import { handleProp } from './proposals.ts';
import { requestRead } from './read-index.ts';
import { stepRecovering } from './recovery.ts';
import { handleAppResp, handleHeartbeatResp } from './replication.ts';
import { yieldsTo } from './succession.ts';
import { transferLeadership } from './transfer.ts';

export function step(core: Core, message: Message): void {
  if (message.to !== core.id || isResponseFromNonMember(core, message)) return;
  takeCommitHint(core, message);
  if (!checkTerm(core, message)) return;
  if (message.type === 'vote' || message.type === 'pre-vote') {
    handleVoteRequest(core, message);
    return;
  }
  if (core.recovery !== null) {
    stepRecovering(core, core.recovery, message);
    return;
  }
  switch (core.state) {
    case 'leader':
      stepLeader(core, message);
      break;
    case 'pre-candidate':
    case 'candidate':
      stepCandidate(core, message);
      break;
    case 'follower':
      stepFollower(core, message);
      break;
  }
}

/** As in etcd, responses are accepted only from known members, and requests from any sender. */
function isResponseFromNonMember(core: Core, message: Message): boolean {
  switch (message.type) {
    case 'app-resp':
    case 'vote-resp':
    case 'pre-vote-resp':
    case 'heartbeat-resp':
      return !core.progress.has(message.from);
    case 'read-index-resp':
      // A recovering member may know no members yet.
      return core.recovery === null && !core.progress.has(message.from);
    default:
      return false;
  }
}

/** Compares the message's term with ours, and may step down. Returns false to drop the message. */
function checkTerm(core: Core, message: Message): boolean {
  // Forwarded proposals and reads have no message term. `handleProp` checks the entries' terms.
  if (message.type === 'prop' || message.type === 'read-index') return true;
  const { term } = message;
  if (term === core.term) return true;
  if (message.type === 'transfer-leader' && term === 0) return true;
  return term > core.term ? handleHigherTerm(core, message, term) : handleLowerTerm(core, message);
}

function handleHigherTerm(core: Core, message: Message, term: Term): boolean {
  switch (message.type) {
    case 'pre-vote':
      // A pre-vote request carries a future term, and does not change ours.
      return !inLeaderLease(core, message) && yieldsTo(core, message);
    case 'pre-vote-resp':
      // A grant echoes the future term that we requested. A rejection carries the sender's term.
      if (message.reject) becomeFollower(core, term, null);
      return true;
    case 'vote':
      if (inLeaderLease(core, message)) return false;
      becomeFollower(core, term, null);
      return true;
    case 'app':
    case 'heartbeat':
    case 'snap':
      becomeFollower(core, term, message.from);
      return true;
    default:
      becomeFollower(core, term, null);
      return true;
  }
}

function handleLowerTerm(core: Core, message: Message): false {
  const { checkQuorum, preVote } = core.settings;
  if (message.type === 'app' || message.type === 'heartbeat') {
    // With leader leases or pre-vote, our vote requests cannot raise the stale leader's term, so
    // tell it our term in a response. Otherwise a member with a higher term could never rejoin.
    if (checkQuorum || preVote) acknowledge(core, message.from, 0);
  } else if (message.type === 'pre-vote') {
    sendAfterPersist(core, {
      type: 'pre-vote-resp',
      from: core.id,
      to: message.from,
      term: core.term,
      reject: true,
      ...hintInReturn(core, message),
    });
  }
  return false;
}

function stepLeader(core: Core, message: Message): void {
  switch (message.type) {
    case 'prop':
      handleProp(core, message.from, message.entries);
      break;
    case 'read-index':
      requestRead(core, message.from, message.context);
      break;
    case 'app-resp':
      handleAppResp(core, message);
      break;
    case 'heartbeat-resp':
      handleHeartbeatResp(core, message);
      break;
    case 'transfer-leader':
      transferLeadership(core, message.from);
      break;
    default:
      break;
  }
}

/**
 * A candidate ignores pre-vote responses, as stale. A pre-candidate still counts the votes of a
 * campaign that timed out in this term, because a voter's sync may take longer than any timeout.
 *
 * Safety: its own vote is in the tally only from that campaign until the member next becomes a
 * follower or the leader. So its log is the one that the voters saw, and it has not led this term.
 */
function stepCandidate(core: Core, message: Message): void {
  switch (message.type) {
    case 'vote-resp':
      if (core.state === 'candidate' || core.votes.has(core.id)) {
        recordVote(core, message.from, !message.reject);
      }
      break;
    case 'pre-vote-resp':
      if (core.state === 'pre-candidate') recordPreVote(core, message.from, !message.reject);
      break;
    default:
      stepLeaderMessage(core, message);
      break;
  }
}

function stepFollower(core: Core, message: Message): void {
  switch (message.type) {
    case 'prop':
      handleProp(core, message.from, message.entries);
      break;
    case 'read-index':
      requestRead(core, message.from, message.context);
      break;
    case 'read-index-resp':
      core.outbox.reads.push({ context: message.context, index: message.index });
      break;
    case 'transfer-leader':
      transferLeadership(core, message.from);
      break;
    case 'timeout-now':
      // Skip the pre-vote, because the leader itself requested this election.
      maybeCampaign(core, 'transfer');
      break;
    default:
      stepLeaderMessage(core, message);
      break;
  }
}

function stepLeaderMessage(core: Core, message: Message): void {
  switch (message.type) {
    case 'app':
      followLeader(core, message.from);
      handleApp(core, message);
      break;
    case 'heartbeat':
      followLeader(core, message.from);
      handleHeartbeat(core, message);
      break;
    case 'snap':
      followLeader(core, message.from);
      handleSnapshot(core, message.from, message.snapshot);
      break;
    default:
      break;
  }
}
