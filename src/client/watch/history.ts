/** Reads the uncompacted history of a key, and the differences between two revisions. */

import { deadlineError } from '../errors.ts';
import { type KeyValue, pairOf, rangeOf, type Target, type Text } from '../kv/pairs.ts';
import { type RangeOptions, readRange, revisionOf } from '../kv/range.ts';
import type { CallOptions } from '../options.ts';
import type { Requester } from '../requester.ts';
import { cancellationOf, eventOf, type WatchEvent } from './events.ts';
import { WatchQueue } from './watch-queue.ts';

const PROGRESS_INTERVAL_MS = 5;

/** Collects a key's events by watching from the oldest available revision until caught up. */
export async function historyOf(
  requester: Requester,
  key: Text,
  options: CallOptions = {},
): Promise<readonly WatchEvent[]> {
  const { waits, runtime } = requester;
  const deadline = waits.now() + (options.timeoutMs ?? requester.timeoutMs);
  const present = await readRange(requester, key, options);
  const latest = present.kvs.map(pairOf)[0]?.modRevision;
  let events: WatchEvent[] = [];
  const isComplete = (): boolean =>
    latest !== undefined && (events.at(-1)?.modRevision ?? 0) >= latest;
  for (let from = 1; !isComplete();) {
    const request = { ...rangeOf(key), startRevision: from };
    const queue = new WatchQueue(requester, request, { ...options, isAlone: true });
    // For a missing key, only a progress response shows that the watch has caught up. Keep
    // requesting one, because etcd ignores progress requests while the watch is unsynced.
    const stopProgressRequests = runtime.clock.every(PROGRESS_INTERVAL_MS, () => {
      if (waits.now() >= deadline) queue.fail(deadlineError());
      else if (latest === undefined) queue.requestProgress();
    });
    try {
      for await (const response of queue) {
        if (response.compactRevision > 0) {
          from = response.compactRevision;
          const then = { ...options, revision: from, timeoutMs: deadline - waits.now() };
          events = (await readRange(requester, key, then)).kvs
            .map(pairOf)
            .filter(({ modRevision }) => modRevision < from)
            .map((pair) => ({ ...pair, type: 'put', previous: null }));
          break;
        }
        if (response.canceled) throw cancellationOf(response);
        if (response.created && latest === undefined) queue.requestProgress();
        events.push(...response.events.map(eventOf));
        const isProgress = !response.created && response.events.length === 0;
        if (isComplete() || (isProgress && revisionOf(response) >= revisionOf(present)))
          return events;
      }
    } finally {
      stopProgressRequests();
    }
  }
  return events;
}

/** A key-value pair before and after. Null means that the key did not exist at that revision. */
export type Change = readonly [KeyValue | null, KeyValue | null];

/** Yields the keys that differ between two revisions, by merging the two sorted ranges. */
export async function* changesOf(
  client: { range(target: Target, options: RangeOptions): AsyncGenerator<KeyValue, void> },
  prefix: Text,
  before: number,
  after: number | undefined,
): AsyncGenerator<Change, void, undefined> {
  const [olds, news] = [before, after].map((revision) => client.range({ prefix }, { revision }));
  const next = async (side: typeof olds): Promise<KeyValue | null> =>
    (await side?.next())?.value ?? null;
  let old = await next(olds);
  let now = await next(news);
  while (old !== null || now !== null) {
    const order = old === null ? 1 : now === null ? -1 : Buffer.compare(old.keyBytes, now.keyBytes);
    if (order < 0) yield [old, null];
    else if (order > 0) yield [null, now];
    else if (old?.modRevision !== now?.modRevision) yield [old, now];
    if (order <= 0) old = await next(olds);
    if (order >= 0) now = await next(news);
  }
}
