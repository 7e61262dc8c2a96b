// Waits for a condition where `expect.poll` does not fit: outside a test, to get a value back, or
// to see a state that lasts only a moment.
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';

type NotYet = false | null | undefined;

/**
 * Polls `probe` until it returns something other than false, null or undefined, and returns that.
 * An exception is not retried. `what` names the condition in the error after a timeout.
 */
export async function until<T>(
  what: string,
  probe: () => Promise<T | NotYet> | T | NotYet,
  msMax = 15_000,
  pause: () => Promise<unknown> = () => sleep(5),
): Promise<T> {
  const deadline = Date.now() + msMax;
  for (;;) {
    const value = await probe();
    if (value !== false && value !== null && value !== undefined) return value;
    if (Date.now() > deadline) throw new Error(`timed out after ${msMax} ms: ${what}`);
    await pause();
  }
}

/** `until` for a state of this process, which it checks in every turn of the event loop. */
export async function eventually(holds: () => boolean): Promise<void> {
  await until(String(holds), holds, 30_000, nextTurn);
}
