/** Formats the call log as text. */

import { endOfPrefix, keyOf, keyTextOf, NO_END } from '../../../client/kv/pairs.ts';
import type { LeaseView } from '../../../lease/lessor.ts';
import type { Call, CallLogEvent } from './types.ts';

const KEYS_SHOWN_MAX = 4;
const KEY_LENGTH_SHOWN_MAX = 120;

export function lineOf(entry: Call | CallLogEvent): string {
  const text =
    entry.type === 'call' ? `${requestText(entry)}: ${outcomeText(entry)}` : `-- ${entry.text}`;
  const seconds = (entry.timeMs / 1000).toFixed(3);
  return `${`#${entry.id}`.padEnd(5)} ${seconds.padStart(7)}s ${text}\n`;
}

export function requestText(call: Call): string {
  const { keys, rangeEnds, method, lease, requestedRevision } = call;
  return words(
    call.link ?? call.client,
    method === 'watchEvent' ? '<-' : '->',
    call.member,
    method,
    ...keys.slice(0, KEYS_SHOWN_MAX).map((key, i) => rangeText(key, rangeEnds[i] ?? '')),
    keys.length > KEYS_SHOWN_MAX && `and ${keys.length - KEYS_SHOWN_MAX} more`,
    requestedRevision !== null && `at revision ${requestedRevision}`,
    lease !== null && `lease ${lease}`,
    call.isBackground && '(background)',
  );
}

export function expiryText(member: string, { id, ttlSeconds, keys }: LeaseView): string {
  const shown: string[] = [];
  for (const key of keys) if (shown.push(quoted(keyTextOf(key))) === KEYS_SHOWN_MAX) break;
  return words(
    `lease ${id} (TTL ${ttlSeconds}s) expired on ${member}`,
    keys.size > 0 && `and deleted ${shown.join(' ')}`,
    keys.size > shown.length && `and ${keys.size - shown.length} more`,
  );
}

function outcomeText(call: Call): string {
  const { outcome, error, revision, succeeded, fault, isAbandoned } = call;
  return words(
    outcome,
    error !== null && JSON.stringify(error),
    revision !== null && `revision ${revision}`,
    succeeded === false && '(comparison failed)',
    fault === 'fail' && (revision === null ? '(injected)' : '(executed, response lost)'),
    fault === 'hold' && outcome !== 'HELD' && '(was held)',
    isAbandoned && '(client had gone)',
  );
}

function rangeText(key: string, rangeEnd: string): string {
  if (rangeEnd === '') return quoted(key);
  if (rangeEnd === NO_END) return key === NO_END ? '*' : `${quoted(key)}..`;
  const isPrefix = keyOf(rangeEnd) === endOfPrefix(keyOf(key));
  return isPrefix ? `${quoted(key)}*` : `${quoted(key)}..${quoted(rangeEnd)}`;
}

function quoted(key: string): string {
  const isLong = key.length > KEY_LENGTH_SHOWN_MAX;
  return JSON.stringify(isLong ? `${key.slice(0, KEY_LENGTH_SHOWN_MAX)}…` : key);
}

function words(...parts: readonly (string | false)[]): string {
  return parts.filter(Boolean).join(' ');
}
