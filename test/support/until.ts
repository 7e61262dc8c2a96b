// Waits for a condition where `expect.poll` does not fit: outside a test, to get a value back, or
// to see a state that lasts only a moment.
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';

type NotYet = false | null | undefined;
type Probe<T> = () => Promise<T | NotYet> | T | NotYet;

/**
 * Calls `probe` until it returns something other than false, null or undefined, and returns that.
 * Returns null after `msMax`. An exception is not retried.
 */
export async function poll<T>(probe: Probe<T>, msMax: number, pause = () => sleep(5)) {
  for (const deadline = Date.now() + msMax; ; await pause()) {
    const value = await probe();
    if (value !== false && value !== null && value !== undefined) return value as T;
    if (Date.now() > deadline) return null;
  }
}

/** Like `poll`, but a timeout throws an error that names `what`. */
export async function until<T>(
  what: string,
  probe: Probe<T>,
  msMax = 15_000,
  pause?: () => Promise<void>,
): Promise<T> {
  const value = await poll(probe, msMax, pause);
  if (value === null) throw new Error(`timed out after ${msMax} ms: ${what}`);
  return value;
}

/** `until` for a state of this process, which it checks in every turn of the event loop. */
export async function eventually(holds: () => boolean): Promise<void> {
  await until(String(holds), holds, 30_000, nextTurn);
}

/** Returns an `until` with this timeout, which names the condition by its source text. */
export function untilWithin(msMax: number) {
  return async (holds: () => boolean | Promise<boolean>): Promise<void> => {
    await until(String(holds), holds, msMax, () => sleep(2));
  };
}
