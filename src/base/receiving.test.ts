import { afterEach, beforeEach, expect, it } from 'vitest';
import { limits } from './limits.ts';
import { type Hearing, Receiving } from './receiving.ts';

/** Moves only when somebody works. */
let nowMs: number;
let turns: number;
let receiving: Receiving;
let isOver: boolean;

beforeEach(() => {
  isOver = false;
  nowMs = 0;
  turns = 0;
  receiving = new Receiving({
    monotonic: () => nowMs,
    defer: (fn) => {
      setImmediate(() => {
        turns++;
        fn();
      });
    },
  });
});

afterEach(async () => {
  isOver = true;
  await expect.poll(() => receiving.waiting).toBe(0);
});

/** A connection that has always something to say, which takes `ms` each time. */
function talker(ms: number, onHeard: () => void = () => undefined): Hearing {
  const hearing = receiving.newcomer();
  const speak = (): void => {
    if (isOver) return;
    nowMs += ms;
    onHeard();
    receiving.wait(hearing, speak);
  };
  receiving.wait(hearing, speak);
  return hearing;
}

/** How long it takes until a connection is heard that says something now. */
function heard(hearing: Hearing): Promise<number> {
  const beganMs = nowMs;
  return new Promise((resolve) => receiving.wait(hearing, () => resolve(nowMs - beganMs)));
}

it('hears at once while there is time, and then nobody until the next turn', async () => {
  const taken: string[] = [];
  const take = (name: string): boolean =>
    receiving.take(receiving.newcomer(), () => {
      nowMs += limits.receiveMsPerTurn / 2;
      taken.push(`${name} ${turns}`);
    });
  expect(['a', 'b', 'c', 'd', 'e'].map(take)).toEqual([true, true, false, false, false]);
  await expect.poll(() => taken).toEqual(['a 0', 'b 0', 'c 1', 'd 1', 'e 2']);
});

it('lets nobody wait for those who have much to say', async () => {
  for (let i = 0; i < 300; i++) talker(1);
  const rare = receiving.newcomer();
  for (let i = 0; i < 20; i++) {
    // At first nobody is known, and all stand in the order in which they came.
    expect(await heard(rare)).toBeLessThan(i === 0 ? 301 : 5);
    const untilMs = nowMs + 100;
    while (nowMs < untilMs) await new Promise((resolve) => setImmediate(resolve));
  }
});

it('hears who has much to say once a round, though newcomers never end', async () => {
  let rounds = 0;
  talker(1, () => rounds++);
  for (let i = 0; i < 100; i++) {
    const newcomer = (): void => {
      if (isOver) return;
      nowMs += 0.5;
      receiving.wait(receiving.newcomer(), newcomer);
    };
    receiving.wait(receiving.newcomer(), newcomer);
  }
  while (nowMs < 5000) await new Promise((resolve) => setImmediate(resolve));
  expect(rounds).toBeGreaterThan(10);
});

it('forgets what was taken while nobody waited', async () => {
  const busy = receiving.newcomer();
  for (let i = 0; i < 1000; i++) {
    receiving.take(busy, () => {
      nowMs += 1;
    });
    await new Promise((resolve) => setImmediate(resolve));
  }
  for (let i = 0; i < 10; i++) talker(1);
  expect(await heard(busy)).toBeLessThan(25);
});
