/**
 * Runs a slice: a batch of simulated events, each in its own immediate. Node runs queued immediates
 * back to back, and after each one it runs promise callbacks and reports unhandled rejections. So
 * anything that happens during a slice was caused by its latest event.
 */

import { hostProcess } from '../../base/host.ts';
import type { Stop } from '../../base/ports.ts';
import { systemClock } from '../../platform/clock.ts';

/** The maximum number of simulated events per iteration of the real event loop. */
const SLICE_EVENTS = 500;

/**
 * Calls `step` until it returns false, at most `SLICE_EVENTS` times. The patches that `setTraps`
 * installs are undone after the last call.
 */
export function runSlice(setTraps: () => readonly Stop[], step: () => boolean): Promise<void> {
  return new Promise((resolve) => {
    let traps: readonly Stop[] = [];
    let hasMore = true;
    const next = (): void => {
      if (hasMore) hasMore = step();
    };
    systemClock.defer(() => {
      traps = setTraps();
    });
    for (let i = 0; i < SLICE_EVENTS; i++) systemClock.defer(next);
    systemClock.defer(() => {
      for (const release of traps.toReversed()) release();
      resolve();
    });
  });
}

/** Intercepts uncaught errors, which Node or the test runner would report without the seed. */
export function trapErrors(report: (how: string, error: unknown) => void): Stop {
  const restores = [
    takeOver('uncaughtException', (error) => report('an uncaught exception', error)),
    takeOver('unhandledRejection', (error) => report('an unhandled rejection', error)),
  ];
  return () => {
    for (const restore of restores) restore();
  };
}

function takeOver(event: string, listener: (error: unknown) => void): Stop {
  const emitter: NodeJS.EventEmitter = hostProcess;
  const others = emitter.rawListeners(event) as (() => void)[];
  emitter.removeAllListeners(event).on(event, listener);
  return () => {
    emitter.off(event, listener);
    for (const other of others.toReversed()) emitter.prependListener(event, other);
  };
}
