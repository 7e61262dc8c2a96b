/**
 * Early elections, which replace a leader that seems dead without waiting for the election timeout.
 * The caller decides that the leader seems dead when its connections are refused. The follower then
 * forgets the leader, as with `ForgetLeader` in etcd-io/raft, and starts a pre-vote. Voters that
 * still hear the leader ignore the pre-vote, so a real election begins only if a quorum has lost
 * the leader.
 *
 * All followers notice the leader's death at the same moment, and would split the vote if they all
 * campaigned. So each keeps a *favorite*: the best candidate that it knows of, at first itself. It
 * responds to a pre-vote request only if the candidate ranks at least as high as its favorite. This
 * rule ends when the minimum election timeout has passed, so an ordinary election follows if the
 * early one fails.
 *
 * A follower forgets only a leader whose heartbeats have stamps (`stamps.ts`). Any other leader, if
 * it is alive after all, may go on renewing leases for longer than an early successor would honor
 * them.
 */

import { type Candidate, type Core, hasWaited } from './core.ts';
import { maybeCampaign } from './election.ts';
import { isVoter } from './membership.ts';

/**
 * Makes a follower forget its leader and start a pre-vote at once. Returns false, and does nothing,
 * unless pre-vote is enabled, this member is a voter that is not recovering from a lost WAL, and
 * the leader has sent a stamp in this term.
 */
export function forgetLeader(core: Core): boolean {
  if (core.state !== 'follower' || core.lead === null || !core.isTermStamped) return false;
  if (!core.settings.preVote || core.recovery !== null || !isVoter(core.config, core.id))
    return false;
  core.lead = null;
  core.favorite = { from: core.id, index: core.log.last, logTerm: core.log.lastTerm };
  pursueSuccession(core);
  return true;
}

/**
 * Continues an early election, which replaces a leader that seems dead before the election timeout.
 * While this member knows of no better candidate than itself (`favorite`), it sends its pre-vote
 * requests again, because voters that ignored the earlier ones may have noticed the leader's death
 * by now. The early election ends once the minimum election timeout has passed.
 */
export function pursueSuccession(core: Core): void {
  if (hasWaited(core, core.settings.electionTicks)) core.favorite = null;
  if (core.favorite?.from === core.id) maybeCampaign(core, 'pre-election');
}

/**
 * Whether to respond to a pre-vote request from `candidate`. The result is always true, except
 * during an early election, which replaces a leader that seems dead before the election timeout.
 * During one, the request is ignored if the candidate that this member supports (`favorite`) ranks
 * higher. Otherwise `candidate` becomes the favorite, and this member abandons its own pre-vote, so
 * that the two do not split the vote.
 */
export function yieldsTo(core: Core, candidate: Candidate): boolean {
  if (core.favorite === null) return true;
  if (outranks(core.favorite, candidate)) {
    pursueSuccession(core);
    return false;
  }
  core.favorite = candidate;
  core.state = 'follower';
  return true;
}

/**
 * Whether `a` is a better candidate than `b`. The candidate with the more up-to-date log ranks
 * higher. If the logs are equally up to date, the candidate with the lower member ID does.
 */
function outranks(a: Candidate, b: Candidate): boolean {
  if (a.logTerm !== b.logTerm) return a.logTerm > b.logTerm;
  return a.index === b.index ? a.from < b.from : a.index > b.index;
}
