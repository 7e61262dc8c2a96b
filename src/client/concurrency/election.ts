/** Reads and follows the leader of an election. Campaigning is in `hold.ts`. */

import { lacksRevision } from '../errors.ts';
import {
  isSamePair,
  type KeyValue,
  keyOf,
  keyTextOf,
  pairOf,
  rangeOf,
  type Text,
} from '../kv/pairs.ts';
import { type ReadOptions, readRange, revisionOf } from '../kv/range.ts';
import type { CallOptions } from '../options.ts';
import type { Requester } from '../requester.ts';
import { NEVER } from '../waits.ts';
import { cancellationOf, eventOf } from '../watch/events.ts';
import { WatchQueue } from '../watch/watch-queue.ts';

export function queuePrefix(name: Text): string {
  return `${keyTextOf(keyOf(name))}/`;
}

export async function leaderOf(
  requester: Requester,
  name: Text,
  options?: ReadOptions,
): Promise<{ readonly leader: KeyValue | null; readonly revision: number }> {
  const oldest = { ...options, limit: 1, sortBy: 'createRevision' } as const;
  const response = await readRange(requester, { prefix: queuePrefix(name) }, oldest);
  return { leader: response.kvs.map(pairOf)[0] ?? null, revision: revisionOf(response) };
}

/**
 * Yields the leader whenever it or its value changes. The timeout applies only to reading the
 * initial leader; later reads retry forever.
 */
export async function* observe(
  requester: Requester,
  name: Text,
  options: CallOptions,
): AsyncGenerator<KeyValue, void, undefined> {
  const withoutTimeout = { ...options, timeoutMs: NEVER };
  let reported: KeyValue | null = null;
  for (let next = options; ; next = withoutTimeout) {
    const { leader, revision } = await leaderOf(requester, name, next);
    // Compare pairs, not revisions: a new leader's key can be older than the last one reported.
    if (leader !== null && !isSamePair(leader, reported)) {
      reported = leader;
      yield leader;
    }
    const target = leader === null ? { prefix: queuePrefix(name) } : leader.keyBytes;
    const request = { ...rangeOf(target), startRevision: revision + 1, progressNotify: true };
    const queue = new WatchQueue(requester, request, { ...withoutTimeout, reportsResume: true });
    try {
      following: for await (const response of queue) {
        const cancellation = cancellationOf(response);
        if (cancellation !== null) throw cancellation;
        if (response.resumedAfter !== undefined) {
          const then = { ...withoutTimeout, revision: response.resumedAfter, isBackground: true };
          const expected = leader === null ? null : reported;
          if (!isSamePair((await leaderOf(requester, name, then)).leader, expected)) break;
        }
        for (const event of response.events.map(eventOf)) {
          requester.waits.throwIfEnded(options.signal);
          if (event.type === 'delete' || leader === null) break following;
          reported = event;
          yield event;
        }
      }
    } catch (error) {
      if (!lacksRevision(error)) throw error;
    }
  }
}
