/**
 * Detects simulated code that uses real time, randomness or I/O. A slice of a run never returns to
 * the event loop, so whatever happens during it was caused by the simulation.
 */

import { createHook } from 'node:async_hooks';
import type { Stop } from '../base/ports.ts';

/** Its stack shows the offending call. */
export class Escape extends Error {
  override readonly name = 'Escape';
}

type Report = (found: Escape) => void;

const USE_NOW = 'use clock.now()';
const USE_SLEEP = 'use clock.sleep()';
const USE_RANDOM = 'use random()';
const USE_STATE = 'replace it with an in-memory fake';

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
  trap(AbortSignal, 'AbortSignal.timeout', 'use clock.timeout()');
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

/** Types of asynchronous resources that wait for the operating system or another thread. */
const REAL_RESOURCE = /^(Timeout|Immediate|WORKER|ZLIB|FSREQ\w+|(?!TTY|SIGNAL|PIPEWRAP)\w+WRAP)$/;
const CONSOLE_METHODS = ['log', 'info', 'warn', 'error', 'debug', 'dir', 'table', 'trace'];

/**
 * Reports timers and I/O however they were imported. This slows every promise, so it is only used
 * in replays. The console is silenced: its output would be a duplicate, and may itself be I/O.
 */
export function trapResources(report: Report): Stop {
  const hook = createHook({
    init(_id, type) {
      if (type === 'PROMISE' || !REAL_RESOURCE.test(type)) return;
      const isTimer = type === 'Timeout' || type === 'Immediate';
      const [what, advice] = isTimer ? ['a real timer', USE_SLEEP] : ['real I/O', USE_STATE];
      report(new Escape(`${what} (${type}) is not simulated; ${advice}`));
    },
  }).enable();
  const restores = CONSOLE_METHODS.map((name) => replace(console, name, () => {}));
  return () => {
    hook.disable();
    for (const restore of restores) restore();
  };
}

function replace(owner: object, name: string, value: unknown): Stop {
  const before = Object.getOwnPropertyDescriptor(owner, name);
  Reflect.defineProperty(owner, name, { value, configurable: true, writable: true });
  return () => {
    if (before === undefined) Reflect.deleteProperty(owner, name);
    else Reflect.defineProperty(owner, name, before);
  };
}
