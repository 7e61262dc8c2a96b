/**
 * Detects escapes: uses of real time, randomness or I/O by simulated code. The traps are installed
 * only during a slice (see `slice.ts`), so anything they catch was caused by the simulation.
 */

import { createHook } from 'node:async_hooks';
import { syncBuiltinESMExports } from 'node:module';
import { hostProcess } from '../../base/host.ts';
import type { Stop } from '../../base/ports.ts';

/**
 * The error for a seed that depends on real time, randomness or I/O. If the offending call was
 * intercepted, the stack shows it.
 */
export class Escape extends Error {
  override readonly name = 'Escape';
}

type Report = (found: Escape) => void;

const OR_OPTION = 'or the option simulateGlobals';
const USE_NOW = `use clock.now() ${OR_OPTION}`;
const USE_SLEEP = `use clock.sleep() ${OR_OPTION}`;
const USE_RANDOM = `use random() ${OR_OPTION}`;
const USE_LATE = 'look the timer function up when it is called, not when its module loads';
export const USE_STATE = 'replace it with an in-memory fake';

/** Reports each use of a nondeterministic global, and fails `fetch`. Returns an undo function. */
export function trapGlobals(report: Report): Stop {
  const restores: Stop[] = [];
  const used = (what: string, advice: string): void =>
    report(new Escape(`${what} is not simulated; ${advice}`));
  const trap = (owner: object | undefined, path: string, advice: string): void => {
    const name = path.slice(path.lastIndexOf('.') + 1);
    restores.push(
      intercept(owner, name, (_args, callReal) => {
        used(`${path}()`, advice);
        return callReal();
      }),
    );
  };
  trap(globalThis, 'setTimeout', USE_SLEEP);
  trap(globalThis, 'setInterval', USE_SLEEP);
  trap(globalThis, 'setImmediate', USE_SLEEP);
  restores.push(intercept(globalThis, 'fetch', () => refuseFetch(report)));
  trap(AbortSignal, 'AbortSignal.timeout', `use clock.timeout() ${OR_OPTION}`);
  trap(Math, 'Math.random', USE_RANDOM);
  trap(globalThis.crypto, 'crypto.randomUUID', USE_RANDOM);
  trap(globalThis.crypto, 'crypto.getRandomValues', USE_RANDOM);
  trap(performance, 'performance.now', USE_NOW);
  trap(process.hrtime, 'process.hrtime.bigint', USE_NOW);
  trap(process, 'process.hrtime', USE_NOW);
  trap(process, 'process.uptime', USE_NOW);

  // Replace the global `Date` with a proxy instead of patching `Date.now`. Test runners keep the
  // original `Date` to timestamp console output, and those calls must not be reported.
  const date = new Proxy(Date, {
    apply(real) {
      used('Date()', USE_NOW);
      return real();
    },
    construct(real, args, newTarget) {
      if (args.length === 0) used('new Date()', USE_NOW);
      return Reflect.construct(real, args, newTarget);
    },
    get(real, name) {
      if (name !== 'now') return Reflect.get(real, name);
      return () => {
        used('Date.now()', USE_NOW);
        return real.now();
      };
    },
  });
  restores.push(replace(globalThis, 'Date', date));
  return () => {
    for (const restore of restores) restore();
  };
}

export async function refuseFetch(report: Report): Promise<never> {
  const found = new Escape(`fetch() is not simulated; ${USE_STATE}`);
  report(found);
  throw found;
}

/** Traps `process.exit`, which would terminate the test process, possibly with exit code 0. */
export function trapExit(report: (error: Error) => void): Stop {
  return replace(process, 'exit', (code?: unknown) => refuseExit(code, report));
}

export function refuseExit(code: unknown, report: (error: Error) => void): never {
  const error = new Error(`it called process.exit(${code ?? ''})`);
  report(error);
  throw error;
}

/**
 * Types of asynchronous resources that wait for the operating system or another thread. ZLIB is
 * not among them, because synchronous compression creates one too.
 */
const REAL_RESOURCE = /^(Timeout|Immediate|WORKER|FSREQ\w+|(?!TTY|SIGNAL|PIPEWRAP)\w+WRAP)$/;
export const CONSOLE_METHODS: readonly string[] = [
  'log',
  'info',
  'warn',
  'error',
  'debug',
  'dir',
  'table',
  'trace',
];

/**
 * Reports real timers and I/O through an async hook, which sees them no matter how their functions
 * were imported. The hook slows every promise, so it is used only when a seed is replayed.
 */
export function trapResources(report: Report, simulatesGlobals: boolean): Stop {
  const forTimers = simulatesGlobals ? USE_LATE : USE_SLEEP;
  const hook = createHook({
    init(_id, type) {
      if (type === 'PROMISE' || !REAL_RESOURCE.test(type)) return;
      const isTimer = type === 'Timeout' || type === 'Immediate';
      const [what, advice] = isTimer ? ['a real timer', forTimers] : ['real I/O', USE_STATE];
      report(new Escape(`${what} (${type}) is not simulated; ${advice}`));
    },
  }).enable();
  return () => void hook.disable();
}

/**
 * Detects real timers more cheaply than `trapResources`. The returned function calls `onGrowth` if
 * more timers are active than when this function was called.
 */
export function trapTimerCount(onGrowth: () => void): Stop {
  const count = (): number =>
    hostProcess.getActiveResourcesInfo().filter((type) => type === 'Timeout').length;
  const before = count();
  return () => {
    if (count() > before) onGrowth();
  };
}

/** Silences the console in reruns of a seed, whose output is a duplicate and may cause real I/O. */
export function silenceConsole(): Stop {
  const restores = CONSOLE_METHODS.map((name) => replace(console, name, () => {}));
  return () => {
    for (const restore of restores) restore();
  };
}

/** Reference-counts patches that concurrent simulations share. The last release undoes them. */
export function sharedPatches(apply: () => readonly Stop[]): () => Stop {
  let users = 0;
  let restores: readonly Stop[] = [];
  return () => {
    if (users === 0) {
      restores = apply();
      syncBuiltinESMExports();
    }
    users++;
    return () => {
      if (--users > 0) return;
      for (const restore of restores.toReversed()) restore();
      syncBuiltinESMExports();
    };
  };
}

/** Redirects calls of `owner[name]` to `handle`. Does nothing if the function does not exist. */
export function intercept<Self, Args extends unknown[] = unknown[]>(
  owner: object | undefined,
  name: string,
  handle: (args: Args, callReal: () => unknown, self: Self) => unknown,
): Stop {
  const real: unknown = owner && Reflect.get(owner, name);
  if (owner === undefined || typeof real !== 'function') return () => {};
  const apply = (_: unknown, self: Self, args: Args): unknown =>
    handle(args, () => Reflect.apply(real, self, args), self);
  return replace(owner, name, new Proxy(real, { apply }));
}

/** Sets a property to `value`, or to the getter `get`. Returns a function that restores it. */
export function replace(
  owner: object,
  name: PropertyKey,
  value: unknown,
  get?: () => unknown,
): Stop {
  const before = Object.getOwnPropertyDescriptor(owner, name);
  const content = get === undefined ? { value, writable: true } : { get };
  Reflect.defineProperty(owner, name, { ...content, configurable: true });
  return () => {
    // If fake timers or a spy have replaced the property since, leave them in place.
    if (Object.getOwnPropertyDescriptor(owner, name)?.value !== value) return;
    if (before === undefined) Reflect.deleteProperty(owner, name);
    else Reflect.defineProperty(owner, name, before);
  };
}
