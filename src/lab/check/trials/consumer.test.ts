import { expect, it, onTestFinished, vi } from 'vitest';
import { recordOf, STEADY } from '../../../../test/support/lab-result.ts';
import type { Lab } from '../../cluster/lab.ts';
import { Consumer } from './consumer.ts';

vi.mock('../../cluster/nodes.ts', async (original) => ({
  ...(await original<object>()),
  timingOf: () => ({ loopMs: 1000 }),
}));
vi.mock('../../config/directory.ts', async (original) => ({
  ...(await original<object>()),
  configOf: (_lab: Lab, node: string) => ({ tags: { nofailover: node === 'pg4' } }),
}));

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

/** A lab with the slots a, b and c, which deliver row 1. The slot b of `odd` has the given defect. */
function labWithSlots(odd: string, defect: 'missing' | 'old' | 'empty' | 'broken') {
  const lab = labWith([1]);
  const deliver = lab.probes.query;
  const advances: string[] = [];
  const query = async (node: string, text: string) => {
    const rows = await deliver(node, text);
    const has = (one: string): boolean => node === odd && defect === one;
    if (text.includes('pg_current_wal_lsn')) return [{ lsn: '0/5' }];
    if (text.includes('pg_replication_slots')) {
      const lacks = has('missing') || (has('old') && text.includes("'0/5'"));
      return [...(lacks ? 'ac' : 'abc')].map((slot_name) => ({ slot_name }));
    }
    if (text.includes('slot_advance')) advances.push(text);
    if (text.includes("'b'") && has('broken')) throw new Error('no connection');
    if (text.includes("'b'") && has('empty')) return [];
    const ends = ['COMMIT', 'COMMIT', 'BEGIN'].map((data, i) => ({ data, lsn: `0/${6 + i}` }));
    return [...rows, ...ends];
  };
  Object.assign(lab.probes, { query });
  return { lab: Object.assign(lab, { nodes: ['pg1', 'pg2', 'pg3', 'pg4'] }), advances };
}

it.each([
  ['pg1', 'missing', false, 'pg1 has no usable slot b'],
  ['pg2', 'missing', true, 'pg2 has no usable slot b'],
  ['pg3', 'old', true, 'pg3 has no usable slot b'],
  ['pg1', 'empty', true, 'the consumer of b missed 1 of 1 changes'],
  ['pg1', 'broken', true, 'the consumer of b missed 1 of 1 changes: no connection'],
  // A standby's slots matter only in a failover, and pg4 cannot be promoted.
  ['pg2', 'missing', false, null],
  ['pg4', 'missing', true, null],
] as const)(
  'if a slot of %s is %s (failover: %s), the problem is: %s',
  async (node, defect, isFailover, observed) => {
    const { lab, advances } = labWithSlots(node, defect);
    using consumer = new Consumer(lab, ['a', 'b', 'c']);
    await consumer.start();
    const expected = observed === null ? { status: 'passed' } : { status: 'failed', observed };
    expect(await consumer.finding([1], isFailover)).toMatchObject(expected);
    // A slot advances to the last commit that it has delivered.
    expect(advances.filter((text) => !text.includes("'0/7'"))).toEqual([]);
  },
);
