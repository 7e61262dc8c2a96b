import { describe, expect, it } from 'vitest';
import { OverloadQueue, type QueuedClient } from './overload-queue.ts';

interface Client extends QueuedClient {
  readonly id: number;
}

const patient = (id: number): Client => ({ id, hasLeft: () => false });
const upTo = (length: number): number[] => Array.from({ length }, (_, i) => i);

function queueOf(length: number): OverloadQueue<Client> {
  const queue = new OverloadQueue<Client>();
  for (const id of upTo(length)) queue.add(patient(id));
  return queue;
}

it('the overload queue serves clients in FIFO order as long as none gives up', () => {
  const queue = queueOf(1000);
  expect(upTo(1000).map(() => queue.take()?.id)).toEqual(upTo(1000));
  expect(queue.take()).toBeUndefined();
});

it('the overload queue keeps its order when a client gives up before an older one', () => {
  const queue = queueOf(100);
  let dropped = 0;
  queue.add({ id: -1, hasLeft: () => true, onDropped: () => dropped++ });
  const served = upTo(100).map(() => queue.take()?.id ?? Number.NaN);
  expect(dropped).toBe(1);
  expect(served).toEqual(upTo(100));
});

it('the overload queue returns to FIFO order once it has drained', () => {
  const queue = queueOf(0);
  for (const id of upTo(5)) queue.add({ id, hasLeft: () => true });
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

it('the overload queue does not starve long-waiting clients under overload', () => {
  const queue = queueOf(0);
  for (const id of upTo(100)) queue.add({ id, hasLeft: () => true });
  for (const id of upTo(3)) queue.add(patient(id));
  const served = upTo(24).map(() => {
    queue.add(patient(-1));
    return queue.take()?.id;
  });
  expect(upTo(3).map((id) => served.indexOf(id))).toEqual([7, 15, 23]);
});

/** A client that asks again as soon as it is served or has timed out, until the turn `stops`. */
interface Repeater {
  readonly patience: number;
  readonly stops: number;
}

/** Runs 1 000 turns, and returns the turns in which any of the `workers` has timed out. */
function timeoutsOf(workers: readonly Repeater[], others: readonly Repeater[]): number[] {
  const queue = queueOf(0);
  const clients = [...workers, ...others];
  const deadlines = new Map<number, number>();
  const timeouts: number[] = [];
  let now = 0;
  for (; now < 1000; now++) {
    for (const [id, { patience, stops }] of clients.entries()) {
      if (id < workers.length && deadlines.get(id) === now) timeouts.push(now);
      if ((deadlines.get(id) ?? 0) > now || now >= stops) continue;
      const deadline = now + patience;
      deadlines.set(id, deadline);
      queue.add({ id, hasLeft: () => now >= deadline });
    }
    deadlines.delete(queue.take()?.id ?? -1);
  }
  return timeouts;
}

describe.each([5, 12, 33])('%d workers that keep the overload queue busy', (count) => {
  const workers = upTo(count).map(() => ({ patience: Math.ceil(1.5 * count), stops: 1000 }));

  it('never time out beside a probe, whatever its timeout', () => {
    for (let patience = 1; patience < 2 * count; patience++) {
      expect(timeoutsOf(workers, [{ patience, stops: 1000 }]), `${patience}`).toEqual([]);
    }
  });

  it('stop timing out once an overload has ended', () => {
    const crowd = upTo(5 * count).map(() => ({ patience: 2 * count, stops: 300 }));
    const timeouts = timeoutsOf(workers, crowd);
    expect(timeouts).not.toEqual([]);
    expect(timeouts.at(-1)).toBeLessThan(300 + 10 * count);
  });
});
