import { expect, it, onTestFinished, vi } from 'vitest';
import { recordOf, STEADY } from '../../../../test/support/lab-result.ts';
import type { Lab } from '../../cluster/lab.ts';
import { Consumer } from './consumer.ts';

/** A lab whose primary delivers these rows. Each query takes longer than the consumer waits. */
function labWith(ids: readonly number[]): Lab {
  let nowMs = 0;
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
  onTestFinished(() => clock.mockRestore());
  const query = async () => {
    nowMs += 60_000;
    return ids.map((id) => ({
      data: `table etcd_node_lab.writes: INSERT: run[integer]:7 id[integer]:${id}`,
    }));
  };
  const probes = { query, nodesThatAre: () => ['pg1'] };
  const timeline = { record: recordOf(STEADY) };
  return { probes, timeline, end: new AbortController() } as unknown as Lab;
}

it.each([
  [[1, 2, 3], [1, 2, 3], 'passed', 'each slot delivered all 3 changes'],
  [[1, 3, 4], [1, 2, 3], 'failed', 'the consumer of feed missed 1 of 3 changes'],
  [[], [], 'unknown', 'there was no change to read'],
])(
  'a replication slot consumer passes only if it received every stored row (received: %j, stored: %j)',
  async (delivered, kept, status, observed) => {
    using consumer = new Consumer(labWith(delivered), ['feed']);
    expect(await consumer.finding(kept, true)).toEqual({ status, observed });
  },
);
