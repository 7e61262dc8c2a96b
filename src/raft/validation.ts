/**
 * Validates incoming messages. One that contradicts itself or this member's state comes from a
 * faulty or hostile peer, or shows that this member has lost acknowledged entries. Raft drops it
 * without a response, because an assertion would let anyone with access to the peer port crash the
 * member.
 *
 * This is not Byzantine fault tolerance: a plausible but false message passes.
 */

import { limits } from '../base/limits.ts';
import type { Index, Term } from '../base/types.ts';
import type { Core } from './core.ts';
import { isConsistent } from './membership.ts';
import type { Entry, Message } from './messages.ts';

export const LOST_LOG = 'commit index is beyond the log, which may be truncated, damaged or lost';

/** Returns the reason to drop `message`, or `null` if it is valid. */
export function validateMessage(core: Core, message: Message): string | null {
  if (message.from === core.id && !isForwarded(message)) return 'sender ID is the local member ID';
  if (message.from === 0n) return 'sender ID is 0';
  if ('term' in message && isOutOfRange(message.term)) return 'term is out of range';
  switch (message.type) {
    case 'app':
      return (
        entriesProblem(message.index, message.logTerm, message) ?? payloadProblem(core, message)
      );
    case 'prop':
      return payloadProblem(core, message);
    case 'heartbeat':
      return heartbeatProblem(core, message);
    case 'snap': {
      const { index, term, confState } = message.snapshot.metadata;
      if (isOutOfRange(index)) return 'index is out of range';
      if (term > message.term) return 'snapshot term exceeds the message term';
      return isConsistent(confState) ? null : 'snapshot configuration is invalid';
    }
    default:
      return null;
  }
}

/**
 * Whether the message may carry the local ID in `from`. As in etcd, forwarding keeps `from`, so a
 * newly elected leader can get its own request back from the previous leader. In `transfer-leader`,
 * `from` is the transferee.
 */
function isForwarded({ type }: Message): boolean {
  return type === 'prop' || type === 'read-index' || type === 'transfer-leader';
}

/** Whether a term or index is so large that later increments could lose integer precision. */
function isOutOfRange(value: number): boolean {
  return value > limits.raftNumberMax;
}

function entriesProblem(
  index: Index,
  logTerm: Term,
  { entries, term }: { readonly entries: readonly Entry[]; readonly term: Term },
): string | null {
  if (isOutOfRange(index)) return 'index is out of range';
  let before = { index, term: logTerm };
  for (const entry of entries) {
    if (entry.index !== before.index + 1) return 'entries are not consecutive';
    if (entry.term < before.term) return 'entry terms decrease';
    before = entry;
  }
  return before.term > term ? 'entry term exceeds the message term' : null;
}

function payloadProblem(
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
 * A heartbeat's commit index never exceeds what this member has acknowledged. If it is beyond the
 * log, entries were lost. Earlier terms are exempt, because `step` ignores their commit indexes.
 */
function heartbeatProblem(
  core: Core,
  { term, commit }: Extract<Message, { readonly type: 'heartbeat' }>,
): string | null {
  if (term < core.term || commit <= core.log.last) return null;
  return LOST_LOG;
}
