// Waits for a condition where `expect.poll` does not fit: outside a test, or to get a value back.
import { setTimeout as sleep } from 'node:timers/promises';

/** Polls `probe` until it returns something other than null. An exception is not retried. */
export async function until<T>(
  what: string,
  probe: () => Promise<T | null> | T | null,
  msMax = 15_000,
): Promise<T> {
  const deadline = Date.now() + msMax;
  for (;;) {
    const value = await probe();
    if (value !== null) return value;
    if (Date.now() > deadline) throw new Error(`timed out after ${msMax} ms: ${what}`);
    await sleep(5);
  }
}
