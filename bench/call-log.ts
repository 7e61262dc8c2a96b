/** Measures what the test kit's call log adds to a put. It runs inside `in-process.ts`. */

import type * as Package from '../src/index.ts';
import { check, type Figures, scaled } from './row.ts';

const PUTS_PER_BLOCK = 1000;
const VALUE = 'v'.repeat(256);

/**
 * Two stores, with the log and without, take turns, so that both meet the same compiler and
 * machine. The CPU time includes the client's, since a test pays for both.
 */
export async function callLogCost(api: typeof Package, scale: number): Promise<Figures> {
  const figures: Figures = {};
  for (const callers of [1, 50]) {
    await using on = await api.startEtcd({ behaveAs: 'etcd-node' });
    await using off = await api.startEtcd({ behaveAs: 'etcd-node', callLogSize: 0 });
    const [warmUp, blocks] = [scaled(10, scale), scaled(20, scale)];
    const micros = { on: 0, off: 0 };
    for (let block = -warmUp; block < blocks; block++) {
      for (const etcd of block % 2 === 0 ? [on, off] : [off, on]) {
        const used = await putMicros(etcd.client, callers);
        if (block >= 0) micros[etcd === on ? 'on' : 'off'] += used / blocks;
      }
    }
    const [last] = on.calls({ method: 'put', after: on.callLog({ last: 0 }).lastId - 1 });
    check('the last logged revision', last?.revision, 1 + (warmUp + blocks) * PUTS_PER_BLOCK);
    figures[`off${callers}`] = micros.off;
    figures[`share${callers}`] = (100 * micros.on) / micros.off;
  }
  return figures;
}

async function putMicros(client: Package.EtcdClient, callers: number): Promise<number> {
  const before = process.cpuUsage();
  let next = 0;
  const caller = async (): Promise<void> => {
    while (next < PUTS_PER_BLOCK) await client.put(`key/${next++}`, VALUE);
  };
  await Promise.all(Array.from({ length: callers }, caller));
  const { user, system } = process.cpuUsage(before);
  return (user + system) / PUTS_PER_BLOCK;
}
