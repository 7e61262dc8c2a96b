import { expect, it, vi } from 'vitest';
import type { Waits } from '../../client/waits.ts';
import type { WatchResponse } from '../../codec/gen/etcdserverpb.ts';
import { ProgressRequests } from './progress-requests.ts';
import type { Watcher } from './upstream-watch.ts';

/** A stream that has requested progress. Its watchers, with IDs from 0, need these revisions next. */
function requested(nexts: readonly number[], startRevision = 0) {
  const watchers = new Map<number, Watcher>();
  const timers = new Set<() => void>();
  const after = (_ms: number, fn: () => void) => {
    timers.add(fn);
    return () => timers.delete(fn);
  };
  const sent: string[] = [];
  const send = ({ watchId, header }: WatchResponse) => sent.push(`${watchId}@${header?.revision}`);
  const client = { watchers, send, requestProgress: vi.fn() };
  const progress = new ProgressRequests({ after } as unknown as Waits, client);
  const add = (next: number): void => {
    const watcher = { next, request: { startRevision } } as Watcher;
    watchers.set(watchers.size, watcher);
    progress.add(watcher);
  };
  for (const next of nexts) add(next);
  progress.request();
  const report = (id: number, revision: number): string[] => {
    const response = { watchId: -1, header: { revision } } as WatchResponse;
    progress.report(watchers.get(id) as Watcher, response);
    return sent.splice(0);
  };
  return { progress, client, timers, add, report };
}

it('responds with the lowest revision once every watcher has reported, also a new one', () => {
  const { progress, timers, add, report } = requested([5, 5]);
  expect(report(0, 8)).toEqual([]);
  add(5);
  // This request joins the first one.
  progress.request();
  expect([report(1, 7), report(2, 9), timers.size]).toEqual([[], ['-1@7'], 0]);
  progress.request();
  expect([0, 1, 2].flatMap((id) => report(id, 12))).toEqual(['-1@12']);
});

it('leaves out a watcher that has had an event after the reported revision', () => {
  const { report } = requested([8, 9, 3]);
  expect([0, 1, 2].flatMap((id) => report(id, 7))).toEqual(['0@7', '2@7']);
});

it('does not respond while a watch starts after the next revision', () => {
  const { report } = requested([9], 9);
  expect([report(0, 7), report(0, 8)]).toEqual([[], ['-1@8']]);
});

it('sends a request 50 times if the member ignores it', () => {
  const { client, timers } = requested([5]);
  for (const fn of timers) fn();
  expect(client.requestProgress).toHaveBeenCalledTimes(50);
});
