/**
 * Detects simulated code that uses real time, randomness or I/O. The traps are set only during a
 * slice, so whatever they catch was caused by the simulation.
 */

import { createHook } from 'node:async_hooks';
import { hostProcess } from '../base/host.ts';
import type { Stop } from '../base/ports.ts';

/** Its stack shows the offending call. */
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

/** Replaces globals until the result is called. They keep working, but each use is reported. */
export function trapGlobals(report: Report): Stop {
  const restores: Stop[] = [];
  const used = (what: string, advice: string): void =>
    report(new Escape(`${what} is not simulated; ${advice}`));
  const trap = (owner: object | undefined, path: string, advice: string): void => {
    const name = path.slice(path.lastIndexOf('.') + 1);
    const real: unknown = owner && Reflect.get(owner, name);
    if (owner === undefined || typeof real !== 'function') return;
    const apply = (_: unknown, self: unknown, args: unknown[]): unknown => {
      used(`${path}()`, advice);
      return Reflect.apply(real, self, args);
    };
    restores.push(replace(owner, name, new Proxy(real, { apply })));
  };
  trap(globalThis, 'setTimeout', USE_SLEEP);
  trap(globalThis, 'setInterval', USE_SLEEP);
  trap(globalThis, 'setImmediate', USE_SLEEP);
  trap(globalThis, 'fetch', USE_STATE);
  trap(AbortSignal, 'AbortSignal.timeout', `use clock.timeout() ${OR_OPTION}`);
  trap(Math, 'Math.random', USE_RANDOM);
  trap(globalThis.crypto, 'crypto.randomUUID', USE_RANDOM);
  trap(globalThis.crypto, 'crypto.getRandomValues', USE_RANDOM);
  trap(performance, 'performance.now', USE_NOW);
  trap(process.hrtime, 'process.hrtime.bigint', USE_NOW);
  trap(process, 'process.hrtime', USE_NOW);
  trap(process, 'process.uptime', USE_NOW);

  // The real Date is left unchanged: test runners keep it to timestamp console output.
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

/** An exit would end the test's process, perhaps with the code of success. */
export function trapExit(report: (error: Error) => void): Stop {
  return replace(process, 'exit', (code?: unknown) => refuseExit(code, report));
}

export function refuseExit(code: unknown, report: (error: Error) => void): never {
  const error = new Error(`it called process.exit(${code ?? ''})`);
  report(error);
  throw error;
}

/** Types of asynchronous resources that wait for the operating system or another thread. */
const REAL_RESOURCE = /^(Timeout|Immediate|WORKER|ZLIB|FSREQ\w+|(?!TTY|SIGNAL|PIPEWRAP)\w+WRAP)$/;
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
 * Reports timers and I/O however they were imported. This slows every promise, so it is only used
 * in replays.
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

/** A cheap hint at the same: calls `onGrowth` if more real timers are pending than before. */
export function trapTimerCount(onGrowth: () => void): Stop {
  const count = (): number =>
    hostProcess.getActiveResourcesInfo().filter((type) => type === 'Timeout').length;
  const before = count();
  return () => {
    if (count() > before) onGrowth();
  };
}

/** For further runs of a seed. Their output would be a duplicate, and may itself be I/O. */
export function silenceConsole(): Stop {
  const restores = CONSOLE_METHODS.map((name) => replace(console, name, () => {}));
  return () => {
    for (const restore of restores) restore();
  };
}

/** Sets a property to `value`, or to the getter `get`, until the result is called. */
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
    // Fake timers or a spy that came later stay in place.
    if (Object.getOwnPropertyDescriptor(owner, name)?.value !== value) return;
    if (before === undefined) Reflect.deleteProperty(owner, name);
    else Reflect.defineProperty(owner, name, before);
  };
}
