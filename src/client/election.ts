/** Reads and follows the leader of an election. Campaigning is in `hold.ts`. */

import { CompactedError } from './errors.ts';
import type { CallOptions } from './options.ts';
import { type KeyValue, keyOf, keyTextOf, pairOf, type Text } from './pairs.ts';
import { readRange, revisionOf } from './range.ts';
import type { Requester } from './requester.ts';
import { NEVER } from './waits.ts';
import { Watcher } from './watch.ts';

export function queuePrefix(name: Text): string {
  return `${keyTextOf(keyOf(name))}/`;
}

export async function leaderOf(
  requester: Requester,
  name: Text,
  options?: CallOptions,
): Promise<{ readonly leader: KeyValue | null; readonly revision: number }> {
  const oldest = { ...options, limit: 1, sortBy: 'createRevision' } as const;
  const response = await readRange(requester, { prefix: queuePrefix(name) }, oldest);
  return { leader: response.kvs.map(pairOf)[0] ?? null, revision: revisionOf(response) };
}

/** The timeout covers the first read. After it, the observer outlasts any outage. */
export async function* observe(
  requester: Requester,
  name: Text,
  options: CallOptions,
): AsyncGenerator<KeyValue, void, undefined> {
  const patient = { ...options, timeoutMs: NEVER };
  let reported = 0;
  for (let next = options; ; next = patient) {
    const { leader, revision } = await leaderOf(requester, name, next);
    // A successor's key can be older than its predecessor's last proclamation.
    if (leader !== null && leader.modRevision !== reported) {
      reported = leader.modRevision;
      yield leader;
    }
    const target = leader === null ? { prefix: queuePrefix(name) } : leader.keyBytes;
    try {
      for await (const event of new Watcher(requester, target, {
        ...patient,
        from: revision + 1,
      })) {
        if (event.type === 'delete' || leader === null) break;
        reported = event.modRevision;
        yield event;
      }
    } catch (error) {
      if (!(error instanceof CompactedError)) throw error;
    }
  }
}
