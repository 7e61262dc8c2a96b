/** The memory for responses follows the member's clock, so a simulated member resets on time. */

import { expect, it, onTestFinished } from 'vitest';
import { CallAccount, ConnectionAccount } from '../../../src/base/flow/response-memory.ts';
import { limits } from '../../../src/base/limits.ts';
import { putRequest } from '../../../src/client/kv/txn.ts';
import { remoteCaller } from '../../../src/kit/simulation/connection.ts';
import { readOptions } from '../../../src/mvcc/range.ts';
import { outcomeOf, runningOn, started } from './three-members.ts';

const VALUE_BYTES = 40_000;

it('a paused client delays reads only at its own member, and only until the stall timeout', async () => {
  const { responseClasses } = limits;
  const small = responseClasses.map(([largest]) => [largest, VALUE_BYTES]);
  Object.assign(limits, { responseClasses: small });
  onTestFinished(() => void Object.assign(limits, { responseClasses }));
  const { cluster, leader, followers } = await started(1);
  const put = putRequest('k', 'v'.repeat(VALUE_BYTES), {});
  await outcomeOf(cluster, leader, ({ kv }) => kv.put(put));

  const resets: number[] = [];
  const reset = () => void resets.push(cluster.timeline.nowMs);
  const accountAt = (machine: typeof leader) => {
    const { responses } = runningOn(machine).api;
    const connection = new ConnectionAccount(responses, { peer: '', destroy: reset });
    return new CallAccount(connection, { isWindowClosed: true, reset }, '');
  };
  const pausedMs = cluster.timeline.nowMs;
  accountAt(leader).hold(new Uint8Array(VALUE_BYTES));
  const readAt = async (machine: typeof leader): Promise<number> => {
    const caller = Object.assign(remoteCaller({}), { account: accountAt(machine) });
    const request = { ...readOptions(put.key), serializable: false };
    const found = await outcomeOf(cluster, machine, ({ kv }) => kv.range(request, caller));
    expect(found).toMatchObject({ count: 1 });
    return cluster.timeline.nowMs - pausedMs;
  };
  expect(await readAt(followers[0])).toBeLessThan(1000);
  expect(resets).toEqual([]);
  const waitedMs = await readAt(leader);
  expect([Math.floor(waitedMs / 1000), resets.length]).toEqual([limits.responseStallMs / 1000, 1]);
});
