/**
 * The option `simulateGlobals`. Time, timers, randomness and `connect` are replaced by functions
 * that ask the asynchronous context who is calling: only workers get simulated ones.
 */

import { AsyncLocalStorage } from 'node:async_hooks';
import nodeCrypto from 'node:crypto';
import { syncBuiltinESMExports } from 'node:module';
import { performance as nodePerformance } from 'node:perf_hooks';
import nodeTimers from 'node:timers';
import timerPromises from 'node:timers/promises';
import type { Random, Stop } from '../base/ports.ts';
import { type EtcdClient, SIMULATED_CONNECT } from '../client/client.ts';
import type { ConnectOptions } from '../client/options.ts';
import { CONSOLE_METHODS, Escape, refuseExit, replace, USE_STATE } from './escapes.ts';
import { EPOCH_MS } from './life.ts';
import { countReading, guarded } from './loops.ts';
import { Timer, type TimerOptions, type Timers } from './timers.ts';

/** What one worker process has in place of the globals. */
export interface Globals {
  readonly timers: Timers;
  readonly random: Random;
  connect(endpoints: string | readonly string[], options: ConnectOptions): EtcdClient;
  report(found: Escape): void;
  fail(error: Error): void;
}

const current = new AsyncLocalStorage<Globals | undefined>();
let simulations = 0;
let restores: Stop[] = [];

/** `fn`, and all that it starts, uses `globals`. */
export function withGlobals(globals: Globals, fn: () => void): void {
  current.run(globals, fn);
}

/** The real globals are back once every caller has called the result. */
export function simulateGlobals(): Stop {
  if (simulations++ === 0) {
    routeTimers();
    routeClocks();
    routeRandomness();
    routeOthers();
    syncBuiltinESMExports();
  }
  return () => {
    if (--simulations > 0) return;
    for (const restore of restores.toReversed()) restore();
    restores = [];
    syncBuiltinESMExports();
    // Before Node 24, it slows every promise of the process.
    current.disable();
  };
}

export function fractionOf(random: Random): number {
  return random.below(2 ** 32) / 2 ** 32;
}

/** A worker's calls of `owner[name]` go to `simulated`. Some environments lack the function. */
function route<Args extends unknown[]>(
  owner: object | undefined,
  name: string,
  simulated: (globals: Globals, args: Args, callReal: () => unknown) => unknown,
): void {
  const real: unknown = owner && Reflect.get(owner, name);
  if (owner === undefined || typeof real !== 'function') return;
  const apply = (_: unknown, self: unknown, args: Args): unknown => {
    const globals = current.getStore();
    if (globals === undefined) return Reflect.apply(real, self, args);
    return simulated(globals, args, () => Reflect.apply(real, self, args));
  };
  restores.push(replace(owner, name, new Proxy(real, { apply })));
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
    countReading();
    return timers.life.clock.monotonic();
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

  // The real Date is left unchanged: test runners keep it to timestamp console output.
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
      // A function that replaces it later is left alone.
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
  // That of node:crypto calls this one.
  route<[ArrayBufferView]>(globalThis.crypto, 'getRandomValues', ({ random }, [view], callReal) => {
    // It checks the argument.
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
      return current.run(undefined, callReal);
    });
  report(globalThis, 'fetch', USE_STATE);
  for (const name of ['randomBytes', 'randomInt', 'randomFill', 'randomFillSync']) {
    report(nodeCrypto, `crypto.${name}`, 'use crypto.getRandomValues() or Math.random()');
  }
  for (const name of ['instant', 'plainDateTimeISO', 'plainTimeISO', 'zonedDateTimeISO']) {
    report(Reflect.get(globalThis, 'Temporal')?.Now, `Temporal.Now.${name}`, 'use Date.now()');
  }
  // For `import { exit }`, which `trapExit` does not reach.
  route(process, 'exit', ({ fail }, [code]) => refuseExit(code, fail));
  // A test runner's console may use timers or randomness, which must not change the run.
  for (const name of CONSOLE_METHODS) {
    route(console, name, (_globals, _args, callReal) => current.run(undefined, callReal));
  }
  const connect = (...args: Parameters<Globals['connect']>): EtcdClient | undefined =>
    current.getStore()?.connect(...args);
  restores.push(replace(globalThis, SIMULATED_CONNECT, connect));
}
