/**
 * Implements the `simulateGlobals` option. It replaces clocks, timers, randomness and `connect`
 * with functions that check the async context, so that only workers get the simulated versions.
 */

import { AsyncLocalStorage } from 'node:async_hooks';
import nodeCrypto from 'node:crypto';
import { performance as nodePerformance } from 'node:perf_hooks';
import nodeTimers from 'node:timers';
import timerPromises from 'node:timers/promises';
import type { Random, Stop } from '../../base/ports.ts';
import { type EtcdClient, SIMULATED_CONNECT } from '../../client/client.ts';
import type { ConnectOptions } from '../../client/options.ts';
import type { Channel, ChannelOptions } from '../../client/runtime.ts';
import {
  CONSOLE_METHODS,
  Escape,
  intercept,
  refuseExit,
  refuseFetch,
  replace,
  sharedPatches,
} from './escapes.ts';
import { countClockRead, guarded } from './loops.ts';
import { EPOCH_MS } from './process.ts';
import { Timer, type TimerOptions, type Timers } from './timers.ts';

/** The simulated globals of one worker process. */
export interface Globals {
  readonly timers: Timers;
  readonly random: Random;
  connect(endpoints: string | readonly string[], options: ConnectOptions): EtcdClient;
  /** Opens one channel per endpoint, for a third-party client library. */
  openChannels(urls: readonly string[], options: ChannelOptions): readonly Channel[];
  report(found: Escape): void;
  fail(error: Error): void;
}

const current = new AsyncLocalStorage<Globals | undefined>();
const restores: Stop[] = [];

/** Runs `fn`, and all async work that it starts, with `globals`. */
export function withGlobals(globals: Globals, fn: () => void): void {
  current.run(globals, fn);
}

/** Runs `fn`, and all async work that it starts, with the real globals. */
export function withoutGlobals<T>(fn: () => T): T {
  return current.getStore() === undefined ? fn() : current.run(undefined, fn);
}

/** Returns the calling worker's globals, or undefined outside a worker. */
export function currentGlobals(): Globals | undefined {
  return current.getStore();
}

/** Patches the globals until every caller has called the returned function. */
export const simulateGlobals: () => Stop = sharedPatches(() => {
  routeTimers();
  routeClocks();
  routeRandomness();
  routeOthers();
  return restores.splice(0);
});

export function fractionOf(random: Random): number {
  return random.below(2 ** 32) / 2 ** 32;
}

/** Redirects workers' calls of `owner[name]` to `simulated`. Other callers get the original. */
function route<Args extends unknown[]>(
  owner: object | undefined,
  name: string,
  simulated: (globals: Globals, args: Args, callReal: () => unknown) => unknown,
): void {
  restores.push(
    intercept(owner, name, (args: Args, callReal) => {
      const globals = current.getStore();
      return globals === undefined ? callReal() : simulated(globals, args, callReal);
    }),
  );
}

function routeTimers(): void {
  for (const owner of [globalThis, nodeTimers]) {
    route(owner, 'setTimeout', ({ timers }, [fn, ms, ...args]) =>
      timers.start('timeout', fn, ms, args),
    );
    route(owner, 'setInterval', ({ timers }, [fn, ms, ...args]) =>
      timers.start('interval', fn, ms, args),
    );
    route(owner, 'setImmediate', ({ timers }, [fn, ...args]) =>
      timers.start('immediate', fn, 0, args),
    );
    for (const name of ['clearTimeout', 'clearInterval', 'clearImmediate']) {
      route(owner, name, ({ timers }, [given], callReal) => {
        const timer = typeof given === 'object' ? given : timers.byId.get(Number(given));
        if (timer instanceof Timer) timer.close();
        else callReal();
      });
    }
  }
  const wait = guarded((timers: Timers, ...args: Parameters<Timers['wait']>) =>
    timers.wait(...args),
  );
  type Timed = [ms: unknown, value: unknown, options?: TimerOptions];
  route<Timed>(timerPromises, 'setTimeout', ({ timers }, args) => wait(timers, 'timeout', ...args));
  route<Timed>(timerPromises, 'setInterval', ({ timers }, args) => timers.ticks(...args));
  route<[unknown, TimerOptions?]>(timerPromises, 'setImmediate', ({ timers }, args) =>
    wait(timers, 'immediate', 0, ...args),
  );
  const { scheduler } = timerPromises;
  route<[unknown, TimerOptions?]>(scheduler, 'wait', ({ timers }, [ms, options]) =>
    wait(timers, 'timeout', ms, undefined, options),
  );
  route(scheduler, 'yield', ({ timers }) => wait(timers, 'immediate', 0, undefined));
  route<[number]>(AbortSignal, 'timeout', ({ timers }, [ms]) => timers.timeoutSignal(ms));
}

function routeClocks(): void {
  const elapsedMs = ({ timers }: Globals): number => {
    countClockRead();
    return timers.proc.clock.monotonic();
  };
  const nanoseconds = (globals: Globals): number => Math.round(elapsedMs(globals) * 1e6);
  for (const owner of new Set([globalThis.performance, nodePerformance])) {
    route(owner, 'now', elapsedMs);
    const { timeOrigin } = owner;
    const get = (): number => (current.getStore() === undefined ? timeOrigin : EPOCH_MS);
    restores.push(replace(owner, 'timeOrigin', undefined, get));
  }
  route(process, 'uptime', (globals) => elapsedMs(globals) / 1000);
  route(process.hrtime, 'bigint', (globals) => BigInt(nanoseconds(globals)));
  route<[[number, number]?]>(process, 'hrtime', (globals, [[seconds, rest] = [0, 0]]) => {
    const since = nanoseconds(globals) - seconds * 1e9 - rest;
    return [Math.floor(since / 1e9), since % 1e9];
  });

  // Replace the global `Date` with a proxy instead of patching `Date.now`. Test runners keep the
  // original `Date` to timestamp console output, and must get the real time.
  const RealDate = Date;
  const realNow = RealDate.now;
  const now = (): number => {
    const globals = current.getStore();
    return globals === undefined ? realNow() : Math.floor(EPOCH_MS + elapsedMs(globals));
  };
  const date = new Proxy(RealDate, {
    apply: () => new RealDate(now()).toString(),
    construct: (real, args, newTarget) =>
      Reflect.construct(real, args.length === 0 ? [now()] : args, newTarget),
    get(real, name) {
      const value: unknown = Reflect.get(real, name);
      // If other code has replaced `Date.now` since, return its replacement.
      return value === realNow ? now : value;
    },
  });
  restores.push(replace(globalThis, 'Date', date));
}

function routeRandomness(): void {
  route(Math, 'random', ({ random }) => fractionOf(random));
  for (const owner of [globalThis.crypto, nodeCrypto]) {
    route(owner, 'randomUUID', ({ random }) =>
      'xxxxxxxx-xxxx-4xxx-yxxx-xxxxxxxxxxxx'.replace(/[xy]/g, (digit) =>
        (digit === 'x' ? random.below(16) : 8 + random.below(4)).toString(16),
      ),
    );
  }
  // This also covers `getRandomValues` of node:crypto, which delegates to the global one.
  route<[ArrayBufferView]>(globalThis.crypto, 'getRandomValues', ({ random }, [view], callReal) => {
    // Call the real function to validate the argument.
    callReal();
    const bytes = new Uint8Array(view.buffer, view.byteOffset, view.byteLength);
    for (let i = 0; i < bytes.length; i++) bytes[i] = random.below(256);
    return view;
  });
}

function routeOthers(): void {
  const report = (owner: object | undefined, path: string, advice: string): void =>
    route(owner, path.slice(path.lastIndexOf('.') + 1), (globals, _, callReal) => {
      globals.report(new Escape(`${path}() is not simulated; ${advice}`));
      return withoutGlobals(callReal);
    });
  route(globalThis, 'fetch', (globals) => refuseFetch(globals.report));
  for (const name of ['randomBytes', 'randomInt', 'randomFill', 'randomFillSync']) {
    report(nodeCrypto, `crypto.${name}`, 'use crypto.getRandomValues() or Math.random()');
  }
  for (const name of ['instant', 'plainDateTimeISO', 'plainTimeISO', 'zonedDateTimeISO']) {
    report(Reflect.get(globalThis, 'Temporal')?.Now, `Temporal.Now.${name}`, 'use Date.now()');
  }
  // This covers `import { exit } from 'node:process'`, which `trapExit` cannot patch.
  route(process, 'exit', ({ fail }, [code]) => refuseExit(code, fail));
  // A test runner's console may use timers or randomness, which must not change the run.
  for (const name of CONSOLE_METHODS) {
    route(console, name, (_globals, _args, callReal) => withoutGlobals(callReal));
  }
  const connect = (...args: Parameters<Globals['connect']>): EtcdClient | undefined =>
    current.getStore()?.connect(...args);
  restores.push(replace(globalThis, SIMULATED_CONNECT, connect));
}
