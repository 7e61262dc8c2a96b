import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { newAccount, newResponseMemory } from '../../../test/support/response-memory.ts';
import { FakeCaller } from '../../../test/support/services.ts';
import { errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { Slots } from './slots.ts';

it('a limiter with two slots runs calls in order, two at a time, even if they fail', async () => {
  const slots = new Slots(2, newResponseMemory());
  // The second round shows that every slot has come back.
  for (let round = 0; round < 2; round++) {
    const steps: string[] = [];
    const run = (name: string) =>
      slots.run(new FakeCaller(), async () => {
        steps.push(`+${name}`);
        await nextTurn();
        steps.push(`-${name}`);
        throw errors.stopped;
      });
    await Promise.allSettled([...'abcd'].map(run));
    expect(steps.join(' ')).toBe('+a +b -a +c -b +d -c -d');
  }
});

it('the concurrency limiter refuses a call if its queue is full, and removes cancelled calls from the queue', async () => {
  const slots = new Slots(1, newResponseMemory());
  let runs = 0;
  const run = (caller = new FakeCaller()) => slots.run(caller, () => nextTurn(++runs));
  const leaving = new FakeCaller();
  const first = run();
  const queued = Array.from({ length: limits.slotQueueMax }, () => run(leaving));
  await expect(run()).rejects.toBe(errors.tooManyRequests);
  leaving.cancel();
  const failures = await Promise.all([...queued, run(leaving)].map((call) => call.catch((e) => e)));
  expect(new Set(failures)).toEqual(new Set([errors.contextCanceled]));
  expect(await Promise.all([first, run()])).toEqual([1, 2]);
});

it('the concurrency limiter resets one stalled call for each call that waits for a slot', async () => {
  let nowMs = 0;
  const memory = newResponseMemory(() => nowMs);
  const slots = new Slots(3, memory);
  const reset: string[] = [];
  const start = (name: string) => {
    const caller = new FakeCaller();
    const account = newAccount(memory, () => {
      reset.push(name);
      caller.cancel();
    });
    void slots.run(Object.assign(caller, { account }), () => {
      account.hold(new Uint8Array(100));
      return new Promise<void>((end) => caller.onCancel(end));
    });
    return account;
  };
  const [slow] = ['slow', 'first', 'second'].map(start);
  const pass = () => {
    nowMs += limits.responseStallMs;
    slow?.noteProgress();
    memory.tick();
    memory.tick();
    return [...reset, memory.waiting];
  };
  expect(pass()).toEqual([0]);
  start('waiting');
  expect(pass()).toEqual(['first', 1]);
  await nextTurn();
  expect(pass()).toEqual(['first', 0]);
});
