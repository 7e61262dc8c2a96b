/**
 * Validates incoming messages before Raft processes them. A message that contradicts itself or this
 * member's state either comes from a faulty or hostile peer, or shows that this member has lost
 * entries that it once acknowledged. Raft drops such a message without a response. Without these
 * checks the message could fail an assertion, so anyone with access to the peer port could crash
 * the member.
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
 * Whether a message of this type may have this member's own ID in `from`. As in etcd, a forwarded
 * proposal or ReadIndex request keeps its original sender in `from`, so a newly elected leader can
 * get its own request back from the previous leader. In `transfer-leader`, `from` is the transferee
 * rather than the sender.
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
 * Detects from a heartbeat that this member has lost entries. A leader caps the commit index in a
 * heartbeat at what this member has acknowledged. So a commit index beyond the end of our log means
 * that acknowledged entries are gone. Heartbeats of earlier terms are not checked, because Raft
 * ignores their commit index anyway.
 */
function heartbeatProblem(
  core: Core,
  { term, commit }: Extract<Message, { readonly type: 'heartbeat' }>,
): string | null {
  if (term < core.term || commit <= core.log.last) return null;
  return LOST_LOG;
}
