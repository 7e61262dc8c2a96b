import { expect, it } from 'vitest';
import { limits } from '../base/limits.ts';
import { after, systemClock, timeoutSignal, yieldToLoop } from './clock.ts';

/** Counts iterations of the event loop. */
function countTurns(): { readonly count: () => number; readonly stop: () => void } {
  let turns = 0;
  let next = setImmediate(function turn() {
    turns++;
    next = setImmediate(turn);
  });
  return { count: () => turns, stop: () => clearImmediate(next) };
}

function work(ms: number): void {
  const endsMs = performance.now() + ms;
  while (performance.now() < endsMs);
}

it('yieldToLoop resumes long-running tasks round-robin, and lets the event loop run in between', async () => {
  const turns = countTurns();
  const taken: string[] = [];
  const worker = async (name: string): Promise<void> => {
    for (let step = 0; step < 5; step++) {
      await yieldToLoop();
      work(limits.longWorkMsPerTurn);
      taken.push(`${name} ${turns.count()}`);
    }
  };
  await Promise.all(['a', 'b', 'c'].map(worker));
  turns.stop();
  expect(taken.map((step) => step[0]).join('')).toBe('abcabcabcabcabc');
  // No iteration ran more than one step.
  expect(new Set(taken.map((step) => step.slice(2))).size).toBe(taken.length);
});

it('yieldToLoop counts work that a task does in later microtasks against its time budget', async () => {
  const turns = countTurns();
  const taken: number[] = [];
  const settled = async (hops: number): Promise<void> => {
    if (hops > 0) await settled(hops - 1);
  };
  const worker = async (): Promise<void> => {
    await yieldToLoop();
    await settled(5);
    work(limits.longWorkMsPerTurn);
    taken.push(turns.count());
  };
  await Promise.all(Array.from({ length: 10 }, worker));
  turns.stop();
  expect(new Set(taken).size).toBe(10);
});

it('yieldToLoop resumes several short steps within one event loop iteration', async () => {
  const turns = countTurns();
  for (let step = 0; step < 1000; step++) await yieldToLoop();
  turns.stop();
  expect(turns.count()).toBeLessThan(500);
});

it('a timer does not fire early if its delay exceeds the maximum of Node timers', async () => {
  let fired = 0;
  const periods = [2 ** 31, 2 ** 53, Number.POSITIVE_INFINITY];
  const stops = periods.map((ms) => systemClock.every(ms, () => fired++));
  const signals = periods.map(timeoutSignal);
  await new Promise<void>((resolve) => after(systemClock, 20, resolve));
  for (const stop of stops) stop();
  expect(fired).toBe(0);
  expect(signals.filter(({ aborted }) => aborted)).toEqual([]);
});

it.each([-1, 0, 1e-6, 1.5])(
  'timeoutSignal aborts when given a non-positive or fractional timeout of %d ms',
  async (ms) => {
    const signal = timeoutSignal(ms);
    await expect.poll(() => signal.aborted).toBe(true);
  },
);
