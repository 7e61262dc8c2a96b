import { expect, it } from 'vitest';
import { OverloadQueue, type QueuedClient } from './overload-queue.ts';

interface Client extends QueuedClient {
  readonly id: number;
}

const patient = (id: number): Client => ({ id, hasLeft: () => false });
const upTo = (length: number): number[] => Array.from({ length }, (_, i) => i);

function queueOf(length: number): OverloadQueue<Client> {
  const queue = new OverloadQueue<Client>('oldest first');
  for (const id of upTo(length)) queue.add(patient(id));
  return queue;
}

it('the overload queue serves clients in FIFO order as long as none gives up', () => {
  const queue = queueOf(1000);
  expect(upTo(1000).map(() => queue.take()?.id)).toEqual(upTo(1000));
  expect(queue.take()).toBeUndefined();
});

it('the overload queue moves a client back by at most 14 places when another client gives up', () => {
  const queue = queueOf(100);
  let dropped = 0;
  queue.add({ id: -1, hasLeft: () => true, onDropped: () => dropped++ });
  const served = upTo(100).map(() => queue.take()?.id ?? Number.NaN);
  expect(dropped).toBe(1);
  expect(served.toSorted((a, b) => a - b)).toEqual(upTo(100));
  expect(Math.max(...served.map((id, turn) => turn - id))).toBe(14);
});

it('the overload queue returns to FIFO order once it has drained', () => {
  const queue = queueOf(1);
  queue.add({ id: -1, hasLeft: () => true });
  queue.take();
  for (const id of [1, 2]) queue.add(patient(id));
  expect(queue.take()?.id).toBe(1);
});

it.each([1.2, 2, 20])(
  'the overload queue serves mostly clients that will not time out, under a load of %d times its capacity',
  (load) => {
    const patience = 40;
    const queue = queueOf(0);
    let now = 0;
    let arrived = 0;
    let useful = 0;
    for (; now < 1000; now++) {
      for (; arrived < now * load; arrived++) {
        const leavesAt = now + patience;
        queue.add({ id: leavesAt, hasLeft: () => now >= leavesAt });
      }
      // A response takes three turns to reach its client.
      if ((queue.take()?.id ?? 0) > now + 3) useful++;
    }
    expect(useful).toBeGreaterThan(850);
  },
);

it.each(['oldest first', 'newest first'] as const)(
  'the overload queue does not starve long-waiting clients under constant overload (normal order: %s)',
  (order) => {
    const queue = new OverloadQueue<Client>(order);
    for (const id of upTo(3)) queue.add(patient(id));
    const served = upTo(24).map(() => {
      queue.add({ id: -1, hasLeft: () => true });
      queue.add(patient(-1));
      return queue.take()?.id;
    });
    expect(served.filter((id) => id !== -1)).toEqual(upTo(3));
  },
);
