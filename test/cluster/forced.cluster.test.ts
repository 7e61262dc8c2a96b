// --force-new-cluster on the survivor of a killed cluster, and the members that join it afterwards.

import { describe, expect, it } from 'vitest';
import type { MemberId } from '../../src/base/types.ts';
import { encodeJointChange } from '../../src/replica/apply/entry.ts';
import { appendToWal, changeEntry, putEntry, removalOf } from '../support/log-tail.ts';
import { type Cluster, withCluster } from './support/cluster.ts';
import type { Member } from './support/member.ts';
import { findPrograms, type Program } from './support/programs.ts';

const OPTIONS = { timeout: 300_000 };
const KEPT = 'keeping WAL entries that are not known to be committed';
const { tested, others, ctl } = await findPrograms();
const go = others.at(-1) as Program;
const key = Buffer.from('key');

const put = (member: Member, value: string) =>
  member.api.call('KV/Put', { key, value: Buffer.from(value) });
const read = async (cluster: Cluster, member: Member) =>
  (await cluster.ctl(['get', 'key', '--print-value-only'], [member])).trim();

async function killAll({ members }: Cluster): Promise<void> {
  await Promise.all(members.filter(({ running }) => running).map((member) => member.kill()));
}

async function force(cluster: Cluster, survivor: Member): Promise<void> {
  for (const member of cluster.members.splice(0)) if (member !== survivor) await member.close();
  cluster.members.push(survivor);
  cluster.launch(survivor, ['--force-new-cluster']);
  await survivor.ready();
}

it.each(['leader', 'follower'])(
  '--force-new-cluster on a former %s keeps the last write that it acknowledged',
  OPTIONS,
  (role) =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([tested, tested, tested]);
      const leader = await cluster.leader();
      const survivor = role === 'leader' ? leader : (cluster.followersOf(leader)[0] as Member);
      for (const value of ['first', 'last']) expect((await put(survivor, value)).ok).toBe(true);
      await killAll(cluster);
      await force(cluster, survivor);
      expect(await read(cluster, survivor)).toBe('last');
    }),
);

describe('after --force-new-cluster on a WAL that ends with', () => {
  const newcomer = (id: bigint, url: string) => {
    const nodeId = id as MemberId;
    const member = { id: nodeId, name: '', peerUrls: [url], clientUrls: [], isLearner: false };
    return { type: 'add-node', nodeId, member } as const;
  };
  const joint = encodeJointChange(1n, [newcomer(7n, 'http://a:1'), newcomer(8n, 'http://b:1')]);

  it.each([
    ['a rejected addition', (_: MemberId, url: string) => changeEntry(newcomer(7n, url))],
    ["the survivor's removal", removalOf],
    ['a joint change', () => ({ type: 'conf-change-v2', data: joint }) as const],
  ])('%s, both a Go member and an etcd-node member can join', OPTIONS, (_, entryFor) =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([tested, tested]);
      const survivor = await cluster.leader();
      const id = BigInt(`0x${await cluster.idOf(survivor)}`) as MemberId;
      await killAll(cluster);
      await appendToWal(survivor.dataDir, [entryFor(id, survivor.peerUrl), putEntry('key', 'x')]);
      await force(cluster, survivor);
      expect(survivor.log).toContain(KEPT);
      const joined = [await cluster.join(go, false), await cluster.join(tested, false)];
      // The new members form a quorum, and take the survivor back after a plain restart.
      await survivor.kill();
      await cluster.leader();
      await cluster.restart(survivor);
      await cluster.agree();
      for (const member of [survivor, ...joined]) {
        expect(await read(cluster, member)).toBe('x');
        const list = await cluster.ctl(['member', 'list'], [member]);
        expect(list.match(/started, \w+/g)?.sort()).toEqual(
          cluster.members.map(({ name }) => `started, ${name}`).sort(),
        );
      }
    }),
  );
});

// The worst case of keeping the whole log: a write that the cluster never committed takes effect.
it.each([
  [tested.label, 'abandoned', tested],
  [go.label, 'committed', go],
])(
  'with --force-new-cluster, %s serves the %s value if the majority had overwritten its last entry',
  OPTIONS,
  (_, value, program) =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([program, program, program]);
      const survivor = await cluster.leader();
      const majority = cluster.followersOf(survivor);
      expect((await put(survivor, 'committed')).ok).toBe(true);
      await Promise.all(majority.map((member) => member.kill()));
      expect((await put(survivor, 'abandoned')).ok).toBe(false);
      await survivor.kill();
      await Promise.all(majority.map((member) => cluster.restart(member)));
      expect(await read(cluster, await cluster.leader())).toBe('committed');
      await killAll(cluster);
      await force(cluster, survivor);
      expect(await read(cluster, survivor)).toBe(value);
    }),
);
