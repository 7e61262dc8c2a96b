/**
 * Processes one incoming message, like `Step` in etcd-io/raft. The message's term is checked first,
 * which may drop the message or make this member a follower. The message is then dispatched by this
 * member's role.
 *
 * Messages addressed to another member and responses from non-members are dropped silently, because
 * delayed messages are normal.
 *
 * Three extensions of etcd-io/raft appear here:
 * - A commit hint in a vote message is valid in any term, so it is handled before the term check
 *   (`commit-hints.ts`).
 * - A member that is recovering from a lost WAL handles messages by rules that keep it out of every
 *   quorum (`recovery.ts`).
 * - While a dead leader is being replaced early, a member ignores pre-vote requests from candidates
 *   that rank below the one that it supports (`yieldsTo` in `succession.ts`).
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
      // A member that is recovering from a lost WAL may have no configuration yet, so even the
      // leader is unknown to it. It needs the leader's ReadIndex response to begin catching up.
      return core.recovery === null && !core.progress.has(message.from);
    default:
      return false;
  }
}

/** Compares the message's term with ours, and may step down. Returns false to drop the message. */
function checkTerm(core: Core, message: Message): boolean {
  // As in etcd, forwarded proposals and ReadIndex requests have no message term, so they always
  // pass here. The entries of a proposal may name a term instead, which is checked when they are
  // appended or forwarded.
  if (message.type === 'prop' || message.type === 'read-index') return true;
  const { term } = message;
  if (term === core.term) return true;
  if (message.type === 'transfer-leader' && term === 0) return true;
  return term > core.term ? handleHigherTerm(core, message, term) : handleLowerTerm(core, message);
}

function handleHigherTerm(core: Core, message: Message, term: Term): boolean {
  switch (message.type) {
    case 'pre-vote':
      // A pre-vote request carries the term in which its sender would campaign, so it does not
      // change our term. Ignore it if we still hear a leader, or if we are replacing a dead leader
      // and already support a better candidate.
      return !inLeaderLease(core, message) && yieldsTo(core, message);
    case 'pre-vote-resp':
      // A granted pre-vote echoes the future term that we asked about, so our term stays. A
      // rejection carries the voter's real term, which is higher than ours, so we adopt it.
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
    // The sender is the leader of an earlier term than ours, and cannot learn our term from our
    // campaigns: with CheckQuorum it ignores our vote requests, and a pre-vote request changes no
    // term. So, as in etcd, send it an append response, whose higher term makes it step down.
    // Otherwise this member could never rejoin the cluster.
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
 * Handles a message on a candidate or pre-candidate. A candidate ignores pre-vote responses, which
 * belong to the pre-vote that it has already won.
 *
 * Unlike in etcd, a pre-candidate still counts real votes. They belong to its previous campaign in
 * the current term, which has timed out. A voter must fsync its vote before it responds, and that
 * may take longer than any election timeout, so dropping late votes could prevent every election.
 *
 * Safety: a pre-candidate counts a late vote only if `core.votes` still has its own vote from that
 * campaign. The map is cleared whenever the member becomes a follower or the leader. So its log is
 * still the one that the voters compared with theirs, and it has not already led this term.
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
