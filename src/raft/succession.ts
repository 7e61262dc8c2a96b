/**
 * Replaces a leader that seems dead without waiting for the election timeout. A follower forgets it,
 * as with `ForgetLeader` of etcd-io/raft, and asks for pre-votes. Voters that still hear the leader
 * ignore that, so it takes a quorum to begin an election.
 *
 * All followers notice the death at once, and would split the vote. So each has a favorite, at first
 * itself, and gives its pre-vote only to a candidate that ranks at least as high. This lasts for
 * the shortest election timeout, so the usual election follows if this one fails.
 */

import { type Candidate, type Core, hasWaited } from './core.ts';
import { maybeCampaign } from './election.ts';
import { isVoter } from './membership.ts';

/** Returns false, and does nothing, unless this member votes and its leader sends stamps. */
export function forgetLeader(core: Core): boolean {
  if (core.state !== 'follower' || core.lead === null || !core.isTermStamped) return false;
  if (!core.settings.preVote || core.recovery !== null || !isVoter(core.config, core.id))
    return false;
  core.lead = null;
  core.favorite = { from: core.id, index: core.log.last, logTerm: core.log.lastTerm };
  pursueSuccession(core);
  return true;
}

/** Asks for pre-votes again, because more voters may have forgotten the leader by now. */
export function pursueSuccession(core: Core): void {
  if (hasWaited(core, core.settings.electionTicks)) core.favorite = null;
  if (core.favorite?.from === core.id) maybeCampaign(core, 'pre-election');
}

/** Whether to respond to a request for a pre-vote. If so, this member's own bid ends. */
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

/** The more up-to-date log ranks higher, and then the lower ID. */
function outranks(a: Candidate, b: Candidate): boolean {
  if (a.logTerm !== b.logTerm) return a.logTerm > b.logTerm;
  return a.index === b.index ? a.from < b.from : a.index > b.index;
}
