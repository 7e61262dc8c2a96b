import { afterEach, beforeEach, expect, it } from 'vitest';
import { eventually } from '../../../test/support/until.ts';
import { limits } from '../limits.ts';
import { FairQueue, type Flow } from './fair-queue.ts';

/** The fake clock, which only work advances. */
let nowMs: number;
let turns: number;
let fairQueue: FairQueue;
let isOver: boolean;

beforeEach(() => {
  isOver = false;
  nowMs = 0;
  turns = 0;
  fairQueue = new FairQueue({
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
  await expect.poll(() => fairQueue.waiting).toBe(0);
});

/** A connection that always has input, which takes `ms` per time slice. */
function talker(ms: number, onHeard: () => void = () => undefined): Flow {
  const hearing = fairQueue.createFlow();
  const speak = (): void => {
    if (isOver) return;
    nowMs += ms;
    onHeard();
    fairQueue.wait(hearing, speak);
  };
  fairQueue.wait(hearing, speak);
  return hearing;
}

/** The queueing delay of input that arrives now. */
function heard(hearing: Flow): Promise<number> {
  const beganMs = nowMs;
  return new Promise((resolve) => fairQueue.wait(hearing, () => resolve(nowMs - beganMs)));
}

it('the fair queue runs work immediately within the time budget, and queues the rest', async () => {
  const taken: string[] = [];
  const take = (name: string): boolean =>
    fairQueue.take(fairQueue.createFlow(), () => {
      nowMs += limits.receiveMsPerTurn / 2;
      taken.push(`${name} ${turns}`);
    });
  expect(['a', 'b', 'c', 'd', 'e'].map(take)).toEqual([true, true, false, false, false]);
  await expect.poll(() => taken).toEqual(['a 0', 'b 0', 'c 1', 'd 1', 'e 2']);
});

it('the fair queue does not delay a quiet connection behind busy ones', async () => {
  for (let i = 0; i < 300; i++) talker(1);
  const rare = fairQueue.createFlow();
  for (let i = 0; i < 20; i++) {
    // Initially no costs are known, so the queue is FIFO.
    expect(await heard(rare)).toBeLessThan(i === 0 ? 301 : 5);
    const untilMs = nowMs + 100;
    while (nowMs < untilMs) await new Promise((resolve) => setImmediate(resolve));
  }
});

it('the fair queue does not starve a busy connection when new connections keep arriving', async () => {
  let rounds = 0;
  talker(1, () => rounds++);
  for (let i = 0; i < 100; i++) {
    const newcomer = (): void => {
      if (isOver) return;
      nowMs += 0.5;
      fairQueue.wait(fairQueue.createFlow(), newcomer);
    };
    fairQueue.wait(fairQueue.createFlow(), newcomer);
  }
  while (nowMs < 5000) await new Promise((resolve) => setImmediate(resolve));
  expect(rounds).toBeGreaterThan(10);
});

it('the fair queue does not penalize a connection for time that it used while no other was waiting', async () => {
  const busy = fairQueue.createFlow();
  for (let i = 0; i < 1000; i++) {
    fairQueue.take(busy, () => {
      nowMs += 1;
    });
    await new Promise((resolve) => setImmediate(resolve));
  }
  for (let i = 0; i < 10; i++) talker(1);
  expect(await heard(busy)).toBeLessThan(25);
});

it.each([
  { arriving: 0, waitMs: 0 },
  { arriving: 3, waitMs: 3 },
  { arriving: 1000, waitMs: limits.acceptMsMax },
])(
  'the fair queue delays queued work by $waitMs ms to accept $arriving new connections',
  ({ arriving, waitMs }) => {
    let nowMs = 0;
    const deferred: (() => void)[] = [];
    const queue = new FairQueue({ monotonic: () => nowMs, defer: (fn) => deferred.push(fn) });
    // The second round shows that the allowance is renewed.
    for (let round = 0; round < 2; round++) {
      let ranMs: number | undefined;
      queue.wait(queue.createFlow(), () => {
        ranMs = nowMs;
      });
      nowMs += limits.receiveMsPerTurn;
      const spentMs = nowMs;
      for (; ranMs === undefined && deferred.length > 0; nowMs++) {
        if (nowMs - spentMs < arriving) queue.noteAccepted();
        deferred.shift()?.();
      }
      expect(ranMs).toBe(spentMs + waitMs);
    }
  },
);

it('the fair queue does not delay work for a new connection while time budget remains', () => {
  const deferred: (() => void)[] = [];
  const queue = new FairQueue({ monotonic: () => 0, defer: (fn) => deferred.push(fn) });
  let runs = 0;
  queue.noteAccepted();
  queue.take(queue.createFlow(), () => runs++);
  queue.wait(queue.createFlow(), () => runs++);
  deferred.shift()?.();
  expect(runs).toBe(2);
});

it.each([
  { connections: 0, handshakeMs: 8, share: 1 },
  { connections: 1, handshakeMs: 8, share: 0.5 },
  { connections: 200, handshakeMs: 8, share: 0.5 },
  { connections: 200, handshakeMs: 0.1, share: 0.5 },
])(
  'handshakes of $handshakeMs ms get a fraction $share of the time beside $connections busy connections',
  async ({ connections, handshakeMs, share }) => {
    const endMs = 400;
    let nowMs = 0;
    let handshakes = 0;
    const queue = new FairQueue({ monotonic: () => nowMs, defer: setImmediate });
    const shake = (): void => {
      if (nowMs >= endMs) return;
      nowMs += handshakeMs;
      handshakes++;
      queue.waitForHandshake(shake);
    };
    queue.waitForHandshake(shake);
    for (let i = 0; i < connections; i++) {
      const flow = queue.createFlow();
      const parse = (): void => {
        if (nowMs >= endMs) return;
        nowMs += 0.5;
        queue.wait(flow, parse);
      };
      queue.wait(flow, parse);
    }
    await eventually(() => nowMs >= endMs);
    expect((handshakes * handshakeMs) / endMs).toBeCloseTo(share, 1);
  },
);
