import { expect, it } from 'vitest';
import { errors } from '../../base/errors.ts';
import type { LeaseId } from '../../base/types.ts';
import { KeepAliveStream } from './lease-stream.ts';

const settle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

/** A stream whose renewals the test ends. `begun` lists their leases, and `sent` its output. */
function open(width: number) {
  const time = { nowMs: 0 };
  const begun: number[] = [];
  const ends: ((outcome: number | Error) => void)[] = [];
  const sent: unknown[] = [];
  const stream = new KeepAliveStream(
    {
      width,
      overlaps: { free: width },
      monotonic: () => time.nowMs,
      renew: ({ id }) =>
        new Promise((resolve, reject) => {
          begun.push(Number(id));
          ends.push((ttl) =>
            ttl instanceof Error ? reject(ttl) : resolve({ header: null, id, ttl }),
          );
        }),
    },
    {
      send: ({ id, ttl }) => sent.push(`${id}: ${ttl}`),
      end: (error) => sent.push(error),
      bufferedBytes: 0,
      onDrain() {},
    },
  );
  const ask = (...ids: number[]): void => {
    for (const id of ids) stream.message({ id: BigInt(id) as LeaseId });
  };
  const end = (index: number, outcome: number | Error): Promise<void> => {
    ends[index]?.(outcome);
    return settle();
  };
  return { time, begun, sent, ask, end };
}

it('requests for a lease share a waiting renewal, but not one that has begun', async () => {
  const { begun, sent, ask, end } = open(4);
  ask(1, 1, 1, 2);
  expect(begun).toEqual([1, 2]);
  await end(1, 20);
  expect(sent).toEqual([]);
  await end(0, 10);
  await end(2, 0);
  expect(begun).toEqual([1, 2, 1]);
  expect(sent).toEqual(['1: 10', '1: 0', '1: 0', '2: 20']);
});

it('a stream of width 1 shares no renewal', async () => {
  const { begun, ask, end } = open(1);
  ask(1, 1, 2, 1);
  for (const index of [0, 1, 2]) await end(index, 10);
  expect(begun).toEqual([1, 1, 2, 1]);
});

it.each([
  [250, 10],
  [251, 9],
  [3000, 7],
])('a response that is held for %i ms has a TTL of %i instead of 10', async (heldMs, ttl) => {
  const { time, sent, ask, end } = open(4);
  ask(1, 2);
  await end(1, 10);
  time.nowMs = heldMs;
  await end(0, 10);
  expect(sent).toEqual(['1: 10', `2: ${ttl}`]);
});

it('a lease is renewed again if its response was held for the whole TTL', async () => {
  const { time, sent, ask, end } = open(4);
  ask(1, 2);
  await end(1, 2);
  time.nowMs = 2000;
  await end(0, 10);
  expect(sent).toEqual(['1: 10']);
  await end(2, 0);
  expect(sent).toEqual(['1: 10', '2: 0']);
});

it('a failure ends the stream after the earlier responses, and begins no more renewals', async () => {
  const { begun, sent, ask, end } = open(2);
  ask(1, 2, 3);
  await end(1, errors.timeout);
  ask(4);
  expect(sent).toEqual([]);
  await end(0, 10);
  expect([begun, sent]).toEqual([
    [1, 2],
    ['1: 10', errors.timeout],
  ]);
});

it.each([
  ['ends after its renewals in flight if its backlog would take half of the TTL', 30, 1000, true],
  ['works off a short backlog', 8, 1000, false],
  ['works off a long backlog of quick renewals', 30, 100, false],
])('a stream %s', async (_, count, renewalMs, isOverloaded) => {
  const { time, begun, sent, ask, end } = open(2);
  const ids = Array.from({ length: count }, (_, i) => i);
  ask(...ids);
  for (let i = 0; i < begun.length; i++) {
    if (i % 2 === 0) time.nowMs += renewalMs;
    await end(i, 10);
  }
  const responses = (isOverloaded ? [0, 1, 2, 3] : ids).map((id) => `${id}: 10`);
  expect(sent).toEqual(isOverloaded ? [...responses, errors.tooManyRequests] : responses);
});
