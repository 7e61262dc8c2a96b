/**
 * Stops workers that loop without letting simulated time pass. A call that fails at once, say on a
 * closed client, is retried in the next microtask, so the event would never end.
 */

import { types } from 'node:util';
import { microtask } from '../../base/host.ts';
import type { Stop } from '../../base/ports.ts';
import { EtcdClient } from '../../client/client.ts';
import { Hold } from '../../client/concurrency/hold.ts';
import { Lease } from '../../client/concurrency/lease.ts';
import { Txn } from '../../client/kv/txn.ts';
import { Namespace } from '../../client/namespace.ts';
import { Connection } from '../../client/transport/connection.ts';
import { Watcher } from '../../client/watch/watch.ts';
import type { Timeline } from '../../platform/timeline.ts';

/**
 * The number of sequential calls within one simulated event at which a worker counts as looping
 * forever. Calls that start concurrently count as one.
 */
const CALLS_MAX = 50_000;
/** Above this many clock reads within one simulated event, a worker counts as busy-waiting. */
const CLOCK_READS_MAX = 5_000_000;

interface Counter {
  readonly timeline: Timeline;
  readonly report: (error: Error) => void;
  step: number;
  calls: number;
  clockReads: number;
}

/** Counts calls and clock reads while a batch of simulated events runs. Null between batches. */
let active: Counter | null = null;
let isRoundCounted = false;
let isClientGuarded = false;

export function trapLoops(timeline: Timeline, report: Counter['report']): Stop {
  if (!isClientGuarded) guardClient();
  active = { timeline, report, step: -1, calls: 0, clockReads: 0 };
  return () => {
    active = null;
  };
}

/**
 * Wraps `fn` to count its calls. Past the limit, it returns a promise that never settles, because a
 * retry loop would catch a rejection and continue.
 */
export function guarded<Fn extends (...args: never[]) => unknown>(fn: Fn): Fn {
  return new Proxy(fn, {
    apply(_, self, args) {
      const isLooping = countCall();
      const result: unknown = Reflect.apply(fn, self, args);
      if (!isLooping || !types.isPromise(result)) return result;
      // The rejection is ignored, because `countCall` has already failed the seed.
      result.catch(() => {});
      return new Promise(() => {});
    },
  });
}

/** Counts a clock read, and throws if a worker is busy-waiting on the clock. */
export function countClockRead(): void {
  const counter = counterOfEvent();
  if (counter === null || ++counter.clockReads <= CLOCK_READS_MAX) return;
  const error = new Error('it polls the clock in a loop without letting time pass');
  counter.report(error);
  throw error;
}

function countCall(): boolean {
  const counter = counterOfEvent();
  if (counter === null) return false;
  if (!isRoundCounted) {
    isRoundCounted = true;
    microtask(endRound);
    if (++counter.calls === CALLS_MAX) {
      counter.report(new Error('it loops on calls without letting time pass'));
    }
  }
  return counter.calls >= CALLS_MAX;
}

function endRound(): void {
  isRoundCounted = false;
}

function counterOfEvent(): Counter | null {
  if (active === null || active.step === active.timeline.step) return active;
  active.step = active.timeline.step;
  active.calls = 0;
  active.clockReads = 0;
  return active;
}

/**
 * Wraps every public client method to count its calls. Counting only at the connection would miss a
 * loop of calls with bad arguments, which fail before they get there.
 */
function guardClient(): void {
  isClientGuarded = true;
  for (const { prototype } of [EtcdClient, Namespace, Txn, Lease, Hold, Watcher, Connection]) {
    for (const name of Reflect.ownKeys(prototype)) {
      const method = Object.getOwnPropertyDescriptor(prototype, name)?.value;
      if (name === 'constructor' || typeof method !== 'function') continue;
      Reflect.set(prototype, name, guarded(method));
    }
  }
}
