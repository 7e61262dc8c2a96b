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
