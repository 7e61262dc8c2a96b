/**
 * What no member that keeps to the protocol would send to this one: messages that contradict
 * themselves, or what this member knows for certain. They come from a broken or hostile sender, or
 * tell that this member has lost what it once acknowledged. They change nothing and are not
 * answered, for an assertion would let whoever reaches the peer port end the member.
 *
 * It does not judge whether what is said is true: a member can lie in ways that nobody can see.
 */

import { limits } from '../base/limits.ts';
import type { Index, Term } from '../base/types.ts';
import type { Core } from './core.ts';
import { isConsistent } from './membership.ts';
import type { Entry, Message } from './messages.ts';

export const LOST_LOG = 'commit index is beyond the log, which may be truncated, damaged or lost';

/** Why `message` must not be looked at; `null`: it may be. */
export function refusalOf(core: Core, message: Message): string | null {
  if (message.from === core.id && !isForwarded(message)) return 'sender ID is the local member ID';
  if (message.from === 0n) return 'sender ID is 0';
  if ('term' in message && isBeyond(message.term)) return 'term is out of range';
  switch (message.type) {
    case 'app':
      return entriesProblem(message.index, message.logTerm, message) ?? unknownEntry(core, message);
    case 'prop':
      return unknownEntry(core, message);
    case 'heartbeat':
      return heartbeatProblem(core, message);
    case 'snap': {
      const { index, term, confState } = message.snapshot.metadata;
      if (isBeyond(index)) return 'index is out of range';
      if (term > message.term) return 'snapshot term exceeds the message term';
      return isConsistent(confState) ? null : 'snapshot configuration is invalid';
    }
    default:
      return null;
  }
}

/**
 * etcd: a follower passes on what a leader is asked for and leaves the asker's name on it. So who
 * is elected after it has asked gets its own request back from the leader before. In a request for
 * a transfer, `from` names the one that is to lead.
 */
function isForwarded({ type }: Message): boolean {
  return type === 'prop' || type === 'read-index' || type === 'transfer-leader';
}

/** Counting on from there would reach numbers that are no longer exact. */
function isBeyond(value: number): boolean {
  return value > limits.raftNumberMax;
}

/** The entries follow each other, their terms do not fall, and none is later than the message's. */
function entriesProblem(
  index: Index,
  logTerm: Term,
  { entries, term }: { readonly entries: readonly Entry[]; readonly term: Term },
): string | null {
  if (isBeyond(index)) return 'index is out of range';
  let before = { index, term: logTerm };
  for (const entry of entries) {
    if (entry.index !== before.index + 1) return 'entries are not consecutive';
    if (entry.term < before.term) return 'entry terms decrease';
    before = entry;
  }
  return before.term > term ? 'entry term exceeds the message term' : null;
}

function unknownEntry(
  core: Core,
  { entries }: { readonly entries: readonly Entry[] },
): string | null {
  for (const entry of entries) {
    const problem = core.settings.entryProblem(entry);
    if (problem !== null) return problem;
  }
  return null;
}

/**
 * A leader names no more than this member has acknowledged in its term. An earlier leader's
 * heartbeat is answered without being looked at.
 */
function heartbeatProblem(
  core: Core,
  { term, commit }: Extract<Message, { readonly type: 'heartbeat' }>,
): string | null {
  if (term < core.term || commit <= core.log.last) return null;
  return LOST_LOG;
}
