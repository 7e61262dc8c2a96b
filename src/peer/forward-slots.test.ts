import { setImmediate } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { ForwardSlots } from './forward-slots.ts';

/** Calls by name. Those whose name begins with `r` are renewals. */
function calls(count: () => number) {
  const slots = new ForwardSlots(count);
  const inFlight = new Map<string, PromiseWithResolvers<void>>();
  const failures = new Map<string, unknown>();
  const sent = () => setImmediate().then(() => [...inFlight.keys()]);
  return {
    failures,
    ask(names: readonly string[], signal?: AbortSignal): Promise<string[]> {
      for (const name of names) {
        const send = () => inFlight.getOrInsert(name, Promise.withResolvers()).promise;
        slots
          .run(name.startsWith('r'), signal ?? new AbortController().signal, send)
          .catch((error: unknown) => failures.set(name, error));
      }
      return sent();
    },
    end(name: string, error?: Error): Promise<string[]> {
      if (error === undefined) inFlight.get(name)?.resolve();
      else inFlight.get(name)?.reject(error);
      inFlight.delete(name);
      return sent();
    },
  };
}

const named = (prefix: string, length: number) => Array.from({ length }, (_, i) => `${prefix}${i}`);

it('no renewal waits while a slot is free, however many are in flight', async () => {
  expect(await calls(() => 9000).ask(named('r', 9001))).toHaveLength(9000);
});

it('waiting calls start in order, when a call succeeds or fails or the slots grow', async () => {
  let count = 1;
  const { ask, end } = calls(() => count);
  expect(await ask(named('r', 4))).toEqual(['r0']);
  expect(await end('r0')).toEqual(['r1']);
  expect(await end('r1', new Error('reset'))).toEqual(['r2']);
  count = 2;
  expect(await ask(['r4'])).toEqual(['r2', 'r3']);
});

it('other calls hold at most half of the slots, and renewals overtake them', async () => {
  const { ask, end } = calls(() => 4);
  expect(await ask(named('t', 4))).toEqual(['t0', 't1']);
  expect(await ask(named('r', 3))).toEqual(['t0', 't1', 'r0', 'r1']);
  expect(await end('t0')).toEqual(['t1', 'r0', 'r1', 'r2']);
  expect(await end('r0')).toEqual(['t1', 'r1', 'r2', 't2']);
});

it('renewals cannot starve other calls', async () => {
  const { ask, end } = calls(() => 2);
  await ask([...named('r', 4), 't0']);
  expect(await end('r0')).toEqual(['r1', 't0']);
});

it('a call that is aborted while it waits is not sent, and takes no slot', async () => {
  const { ask, end, failures } = calls(() => 1);
  const attempt = new AbortController();
  await ask(['r0']);
  await ask(['r1'], attempt.signal);
  attempt.abort('new leader');
  await ask(['r2'], attempt.signal);
  await ask(['r3']);
  expect(await end('r0')).toEqual(['r3']);
  expect(Object.fromEntries(failures)).toEqual({ r1: 'new leader', r2: 'new leader' });
});

it('a full queue refuses only calls of its own kind', async () => {
  const { ask, failures } = calls(() => 1);
  await ask(['r0', ...named('t', limits.forwardsQueuedMax), 'too many', 'r1']);
  expect([...failures]).toEqual([['too many', errors.tooManyRequests]]);
});
