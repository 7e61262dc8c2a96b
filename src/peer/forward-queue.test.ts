import { expect, it } from 'vitest';
import { errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { ForwardQueue } from './forward-queue.ts';

const fresh = (): AbortSignal => new AbortController().signal;

it('a failed call passes its slot on, and an aborted one takes none', async () => {
  const queue = new ForwardQueue(1);
  const sent: string[] = [];
  const leaving = new AbortController();
  const calls = [
    queue.run(fresh(), () => Promise.reject(errors.timeout)),
    queue.run(leaving.signal, async () => sent.push('aborted')),
    queue.run(fresh(), async () => sent.push('last')),
  ];
  leaving.abort('left');
  expect(sent).toEqual([]);
  const outcomes = await Promise.all(calls.map((call) => call.catch((error: unknown) => error)));
  expect([outcomes, sent]).toEqual([[errors.timeout, 'left', 1], ['last']]);
  expect(await queue.run(fresh(), async () => 'free')).toBe('free');
});

it('a full queue refuses a call, and serves those in it', async () => {
  const queue = new ForwardQueue(1);
  const run = () => queue.run(fresh(), async () => 'sent');
  const admitted = Array.from({ length: 1 + limits.forwardsQueuedMax }, run);
  await expect(run()).rejects.toBe(errors.tooManyRequests);
  expect(new Set(await Promise.all(admitted))).toEqual(new Set(['sent']));
});
