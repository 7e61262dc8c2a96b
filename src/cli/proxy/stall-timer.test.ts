import { beforeEach, expect, it } from 'vitest';
import { HandClock } from '../../../test/support/hand-clock.ts';
import { newResponseMemory } from '../../../test/support/response-memory.ts';
import { CallAccount, ConnectionAccount } from '../../base/flow/response-memory.ts';
import { limits } from '../../base/limits.ts';
import { StallTimer } from './stall-timer.ts';

let clock: HandClock;
let target: { isWindowClosed: boolean; reset(): void };
let output: { bufferedBytes: number };
let account: CallAccount;
/** Another call on the same connection. */
let other: CallAccount;
let isWaiting: boolean;
let stalls: number;

beforeEach(() => {
  clock = new HandClock();
  const memory = newResponseMemory(clock.monotonic);
  const connection = new ConnectionAccount(memory, { peer: '', destroy() {} });
  target = { isWindowClosed: false, reset() {} };
  output = { bufferedBytes: 1000 };
  account = new CallAccount(connection, target, '');
  other = new CallAccount(connection, target, '');
  [isWaiting, stalls] = [true, 0];
  const stream = { output, account, isWaiting: () => isWaiting, onStall: () => void stalls++ };
  new StallTimer(clock, stream).start();
});

/** Lets three times the stall timeout pass, and calls `step` twice in each. */
async function pass(step = () => {}): Promise<void> {
  for (let i = 0; i < 6; i++) {
    await clock.advance(limits.watchStallMs / 2);
    step();
  }
}

it('reports once that a client has read nothing, and stops', async () => {
  await clock.advance(limits.watchStallMs - 1);
  expect(stalls).toBe(0);
  await pass();
  expect([stalls, clock.timerCount]).toEqual([1, 0]);
});

it.each([
  [false, 0],
  [true, 1],
])(
  'counts reads of other calls only if the window is open (closed: %s)',
  async (isClosed, count) => {
    target.isWindowClosed = isClosed;
    await pass(() => other.noteProgress());
    expect(stalls).toBe(count);
  },
);

it('does not blame a client for a conversion to JSON', async () => {
  const release = account.convert(1000);
  await pass();
  expect(stalls).toBe(0);
  release();
  await pass();
  expect(stalls).toBe(1);
});

it('blames a client for a wait for memory only if it has left responses unread', async () => {
  output.bufferedBytes = 0;
  await pass();
  expect(stalls).toBe(0);
  other.hold(new Uint8Array(1000));
  await pass();
  expect(stalls).toBe(1);
});

it('stops once the stream waits no more', async () => {
  isWaiting = false;
  await pass();
  expect([stalls, clock.timerCount]).toEqual([0, 0]);
});
