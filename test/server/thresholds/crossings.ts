/** Lowers the size thresholds, and counts from outside how often the server goes beyond each. */

import { onTestFinished, vi } from 'vitest';
import { CallAccount } from '../../../src/base/flow/response-memory.ts';
import { limits } from '../../../src/base/limits.ts';
import { Backlog } from '../../../src/cli/proxy/backlog.ts';
import { WatchMux } from '../../../src/client/watch/watch-mux.ts';
import type { History } from '../../../src/mvcc/history.ts';
import { KvStore } from '../../../src/mvcc/store.ts';
import { WatchHub } from '../../../src/mvcc/watch-hub.ts';
import { EventEncoder } from '../../../src/server/services/watch-responses.ts';
import { RowTable } from '../../../src/storage/rows.ts';

export const TINY_LIMITS = {
  txnEventsMax: 40,
  watchEventsAtOnceMax: 20,
  watchBatchBytesMax: 200,
  watchRecentBytesMax: 8000,
  watchHistoryBytesMax: 20_000,
  watchCatchUpRevisionsMax: 4,
  watchCatchUpBytesMax: 1500,
  watchIndexWorkMax: 40,
  scanPageRowsMax: 64,
  stepKeysMax: 4,
  stepEventsMax: 16,
  proxyChunkBytesMax: 1000,
  stepBytesMax: 500,
  rowsCachedPerReadMax: 8,
  unsortedReadKeysMax: 6,
  stagedRowsFlush: 200,
  sharedPieceBytesMin: 200,
  streamBufferedBytesMax: 1000,
  streamTightBytesMax: 300,
  jsonWholeBytesMax: 1000,
  jsonAtOnceBytesMax: 1000,
  grpcOverheadBytes: 0,
};

/** Gives each size class of responses the budget `bytesMax`, in servers that start later. */
export function setResponseBudgets(bytesMax: number): void {
  const sizes = [1000, 4000, Number.POSITIVE_INFINITY];
  Object.assign(limits, { responseClasses: sizes.map((size) => [size, bytesMax]) });
}

/** One read of history from the backend. */
export interface HistoryRead {
  readonly events: number;
  readonly scans: number;
  readonly isCompacted: boolean;
  readonly isPartial: boolean;
}

/** The hub reads one piece of history at a time, so the scans meanwhile belong to that read. */
export function recordHistoryReads(): readonly HistoryRead[] {
  const reads: HistoryRead[] = [];
  const scans = vi.spyOn(RowTable.prototype, 'scan').mock.calls;
  const { eventsBetween } = KvStore.prototype;
  vi.spyOn(KvStore.prototype, 'eventsBetween').mockImplementation(async function (
    this: KvStore,
    ...args
  ) {
    const [from, to] = args;
    const before = scans.length;
    const result = await eventsBetween.apply(this, args);
    if (result instanceof Error) return result;
    const { events, next } = result as History;
    const isCompacted = from < this.compactRevision;
    reads.push({
      events: events.length,
      scans: scans.length - before,
      isCompacted,
      isPartial: next <= to,
    });
    return result;
  });
  return reads;
}

/** Returns a function that counts the crossings of each threshold so far. */
export function countCrossings(reads: readonly HistoryRead[]): () => Record<string, number> {
  onTestFinished(() => void vi.restoreAllMocks());
  const published = vi.spyOn(WatchHub.prototype, 'publish').mock.calls;
  const skipped = vi.spyOn(WatchHub.prototype, 'skipEvents').mock.calls;
  const resumed = vi.spyOn(WatchHub.prototype, 'resume').mock.calls;
  const indexed = vi.spyOn(KvStore.prototype, 'fewEventsIn').mock.results;
  const batches = vi.spyOn(EventEncoder.prototype, 'batch').mock.results;
  const admissions = vi.spyOn(CallAccount.prototype, 'admit').mock.results;
  const conversions = vi.spyOn(CallAccount.prototype, 'convert').mock.calls;
  const pauses = vi.spyOn(WatchMux.prototype, 'pause').mock.calls;
  const queued = vi.spyOn(Backlog.prototype, 'push').mock.calls;
  const count = <T>(items: readonly T[], test: (item: T) => boolean) => items.filter(test).length;
  return () => ({
    'a revision is too large to deliver at once': count(
      published,
      ([, events]) => events.length > limits.watchEventsAtOnceMax,
    ),
    'a revision is too large to keep': skipped.length,
    'the index serves a watcher': count(indexed, ({ value }) => value !== null),
    'a watcher has too many events for the index': count(indexed, ({ value }) => value === null),
    'a read of history ends early': count(reads, ({ isPartial }) => isPartial),
    'a read of history has full pages': count(
      reads,
      ({ events }) => events > 2 * limits.scanPageRowsMax,
    ),
    'compacted history is read': count(reads, ({ isCompacted }) => isCompacted),
    'events are encoded in steps': count(batches, ({ value }) => !('bytes' in value)),
    'a blocked watcher resumes': resumed.length,
    'events are refused memory': count(admissions, ({ value }) => value === false),
    'a JSON line is queued': conversions.length,
    'the proxy pauses a stream': pauses.length,
    'the proxy queues a response': queued.length,
  });
}
