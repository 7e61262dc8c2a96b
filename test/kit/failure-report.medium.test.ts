/** A failed test's report shows its faults and the calls that they hit, however busy its service. */

import { expect, it } from 'vitest';
import type { EtcdClient } from '../../src/index.ts';
import { startLogged, startLoggedCluster } from '../../src/kit/embed/fixture.ts';
import { PROBED } from '../support/probed-kit.ts';

async function poll(client: EtcdClient, calls: number): Promise<void> {
  const read = () => client.get('poll', { serializable: true }).catch(String);
  await Promise.all(Array.from({ length: calls }, read));
}

it.each([10_000, 100])('shows them after 200 calls, in a log of %i', async (callLogSize) => {
  const { etcd, logs } = await startLogged({ ...PROBED, callLogSize });
  await using _ = etcd;
  const { client } = etcd;
  await client.put('leader', 'a', { lease: await client.lease(600) });
  etcd.fail({ key: 'flood', times: 1000 });
  etcd.fail({ key: 'claim', times: 2 });
  const hold = etcd.hold({ key: 'slow' });
  await Promise.allSettled(Array.from({ length: 200 }, () => client.put('flood', '')));
  await client.put('claim', 'b').catch(String);
  const slow = client.put('slow', '');
  await hold.reached();
  hold.release();
  await slow;
  await etcd.expireLeases({ key: 'leader' });
  await poll(client, 200);

  const report = logs();
  for (const line of [
    /-- default.fail\(.*claim/,
    /put "claim": UNAVAILABLE .*\(injected\)/,
    /-- default.hold\(.*slow/,
    /put "slow": OK .*\(was held\)/,
    /-- expireLeases\(.*leader/,
  ]) {
    expect(report).toMatch(line);
  }
  expect(report.match(/put "flood"/g)).toHaveLength(3);
  expect(report.match(/^#/gm)).toHaveLength(60);
  await expect(etcd.waitForCall({ key: 'never', timeout: 1 })).rejects.toThrow('put "claim"');
  expect(etcd.callLog({ last: 50 }).text).not.toContain('claim');
});

it('shows a crash, a call that it has failed, and one that still hangs', async () => {
  const { etcd: cluster, logs } = await startLoggedCluster({
    ...PROBED,
    behaveAs: '3.7',
    time: 'manual',
  });
  await using _ = cluster;
  const leader = await cluster.leader();
  const { client } = leader;
  await client.get('connects');
  for (const name of cluster.names) if (name !== leader.name) await cluster.crash(name);
  await client.put('lost', '', { timeoutMs: 500 }).catch(String);
  await cluster.advance('8s');
  client.put('hangs', '', { timeoutMs: 60_000 }).catch(String);
  await cluster.waitForCall({ key: 'hangs', outcome: 'PENDING' });
  await poll(client, 200);
  expect(logs()).toMatch(/crashed\n.*crashed\n.*put "lost": (?!OK).*\n.*put "hangs": PENDING/);
});

it('repeats no entry, is bounded, and forgets the faults before a reset', async () => {
  const { etcd, logs } = await startLogged({ ...PROBED });
  await using _ = etcd;
  await poll(etcd.client, 60);
  etcd.pause().clear();
  expect(etcd.callLog({ last: 50 })).not.toHaveProperty('earlierFaults');
  for (let i = 0; i < 500; i++) etcd.pause().clear();
  await poll(etcd.client, 60);
  expect(logs().match(/^#/gm)).toHaveLength(150);
  await etcd.reset();
  await poll(etcd.client, 60);
  expect(etcd.callLog({ last: 50 })).not.toHaveProperty('earlierFaults');
});
