/** What keys were: every change of one that is still known, and what differs at two revisions. */

import { EventEmitter } from 'node:events';
import type { EtcdClient } from './client.ts';
import type { CallOptions, Connection } from './connection.ts';
import { refusal } from './errors.ts';
import { type KeyValue, pairOf, rangeOf, type Text } from './pairs.ts';
import { unaryMethods } from './rpc.ts';
import { eventOf, type WatchEvent, watchResponses } from './watch.ts';

const ASK_MS = 5;

/** Reads what a watch from the beginning is told, until etcd says that it has caught up. */
export async function historyOf(
  connection: Connection,
  key: Text,
  options: CallOptions = {},
): Promise<readonly WatchEvent[]> {
  const range = rangeOf(key);
  const { header } = await connection.call(unaryMethods.range, range, options);
  const present = header?.revision ?? 0;
  const events: WatchEvent[] = [];
  for (let from = 1; ; ) {
    const ending = new AbortController();
    const signals = options.signal === undefined ? [] : [options.signal];
    const signal = AbortSignal.any([ending.signal, ...signals]);
    const questions = new EventEmitter();
    // etcd answers only once the watch has caught up, and forgets who asked before.
    const stopAsking = connection.runtime.clock.every(ASK_MS, () => questions.emit('progress'));
    const request = { ...range, startRevision: from };
    try {
      for await (const answer of watchResponses(connection, request, { signal, questions })) {
        if (answer.compactRevision > 0) {
          // What it was at the beginning of what is known.
          from = answer.compactRevision;
          const then = { ...range, revision: from };
          const { kvs } = await connection.call(unaryMethods.range, then, options);
          const old = kvs.map(pairOf).filter(({ modRevision }) => modRevision < from);
          events.push(...old.map((pair) => ({ ...pair, type: 'put' as const, previous: null })));
          break;
        }
        if (answer.canceled) throw refusal(answer.cancelReason, 'Watch/Watch');
        events.push(...answer.events.map(eventOf));
        const isNews = answer.created || answer.events.length > 0;
        if (!isNews && (answer.header?.revision ?? 0) >= present) return events;
      }
    } finally {
      stopAsking();
      ending.abort();
    }
  }
}

/** What a key was and is; null where it is not there. */
export type Change = readonly [KeyValue | null, KeyValue | null];

/** Both states come in the order of their keys, so they are read side by side. */
export async function* changesOf(
  client: EtcdClient,
  prefix: Text,
  before: number,
  after: number | undefined,
): AsyncGenerator<Change, void, undefined> {
  const [olds, news] = [before, after].map((revision) => client.range({ prefix }, { revision }));
  const next = async (side: typeof olds): Promise<KeyValue | null> =>
    (await side?.next())?.value ?? null;
  let [old, now] = [await next(olds), await next(news)];
  while (old !== null || now !== null) {
    const order = old === null ? 1 : now === null ? -1 : Buffer.compare(old.keyBytes, now.keyBytes);
    if (order < 0) yield [old, null];
    else if (order > 0) yield [null, now];
    else if (old?.modRevision !== now?.modRevision) yield [old, now];
    if (order <= 0) old = await next(olds);
    if (order >= 0) now = await next(news);
  }
}
