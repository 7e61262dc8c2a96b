// A member restarts with an empty data directory. Its two peers run this build, the previous
// release or Go's etcd, none of which may lose a write or serve a stale read because of it.

import { existsSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { referenceProgram } from '../support/go-programs.mjs';
import { builtRelease, PREVIOUS_RELEASE } from '../support/releases.mjs';
import { type Cluster, withCluster } from './support/cluster.ts';
import type { Member } from './support/member.ts';
import { findPrograms, type Program } from './support/programs.ts';

const { tested, others, ctl } = await findPrograms();
const released = {
  ...tested,
  label: `etcd-node ${PREVIOUS_RELEASE}`,
  command: [process.execPath, `${await builtRelease(PREVIOUS_RELEASE)}/dist/etcd.js`],
};
const WAITS = 'a quorum of the other members, because it has lost its WAL';
const key = Buffer.from('k');

const put = (member: Member, value: string) =>
  member.api.call('KV/Put', { key, value: Buffer.from(value) });

/** A linearizable read. Returns `null` if it fails. */
async function read(member: Member, serializable = false): Promise<string | null> {
  const reply = await member.api.call('KV/Range', { key, serializable });
  if (!reply.ok) return null;
  const [kv] = (reply.message['kvs'] ?? []) as readonly { readonly value: Buffer }[];
  return String(kv?.value);
}

const logged = (member: Member, text: string) =>
  expect.poll(() => member.log, { timeout: 40_000 }).toContain(text);

/** The member that will be emptied is down, and the leader expects nothing of its log. */
async function bootstrap(cluster: Cluster, peers: Program) {
  await cluster.bootstrap([peers, peers, tested]);
  const [one, two, emptied] = cluster.members as [Member, Member, Member];
  await cluster.moveLeader(one);
  expect((await put(one, 'old')).ok).toBe(true);
  await cluster.agree();
  await emptied.stop();
  await cluster.moveLeader(two);
  return { leader: two, follower: one, emptied };
}

async function restartEmpty(cluster: Cluster, member: Member): Promise<void> {
  await member.wipe();
  cluster.launch(member);
  await logged(member, 'now serving peer');
}

async function expectWaiting({ members }: Cluster, emptied: Member): Promise<void> {
  await logged(emptied, WAITS);
  const line = must(
    emptied.log.split('\n').find((one) => one.includes(WAITS)),
    'it was logged',
  );
  const peers = members.filter((member) => member !== emptied);
  expect(
    JSON.parse(line)
      ['awaited-peers'].map((peer: string) => peer.split('=')[1])
      .sort(),
  ).toEqual(peers.map(({ peerUrl }) => peerUrl).sort());
}

async function expectRecovery(cluster: Cluster, emptied: Member, value: string): Promise<void> {
  await emptied.ready();
  await expect.poll(() => existsSync(`${emptied.dataDir}/member/wal-lost`)).toBe(false);
  await cluster.agree();
  expect(await read(emptied, true)).toBe(value);
}

describe.each([tested, released, ...others])(
  'with $label peers, a member whose data was wiped',
  (peers) => {
    it('does not help elect a member that lacks an acknowledged write', () =>
      withCluster({ ctl }, async (cluster) => {
        const { leader, follower, emptied } = await bootstrap(cluster, peers);
        await cluster.restart(emptied);
        await follower.stop();
        expect((await put(leader, 'acknowledged')).ok).toBe(true);
        await Promise.all([leader.kill(), emptied.kill()]);
        await restartEmpty(cluster, emptied);
        cluster.launch(follower);
        await expectWaiting(cluster, emptied);
        expect(await read(follower)).toBeNull();
        await emptied.kill();
        cluster.launch(emptied);
        await expectWaiting(cluster, emptied);
        cluster.launch(leader);
        await expectRecovery(cluster, emptied, 'acknowledged');
      }));

    it('does not let a deposed leader read or write', () =>
      withCluster({ ctl }, async (cluster) => {
        const { leader, follower, emptied } = await bootstrap(cluster, peers);
        leader.freeze();
        await cluster.network.cutBothWays([leader.host], [follower.host, emptied.host]);
        await cluster.restart(emptied);
        await expect.poll(async () => (await put(follower, 'acknowledged')).ok).toBe(true);
        await Promise.all([follower.kill(), emptied.kill()]);
        await cluster.network.heal();
        await restartEmpty(cluster, emptied);
        leader.thaw();
        const [value, written] = await Promise.all([read(leader), put(leader, 'stale')]);
        expect([value, written.ok]).toEqual([null, false]);
        await expectWaiting(cluster, emptied);
        await leader.kill();
        for (const member of [follower, leader]) cluster.launch(member);
        await expectRecovery(cluster, emptied, 'acknowledged');
      }));

    it('recovers from the leader when started with --initial-cluster-state=existing', () =>
      withCluster({ ctl }, async (cluster) => {
        const { emptied } = await bootstrap(cluster, peers);
        await emptied.wipe();
        emptied.launch(cluster.members.map(({ entry }) => entry).join(), 'existing');
        await logged(emptied, 'the member has run before');
        await expectRecovery(cluster, emptied, 'old');
      }));
  },
);

it.each([tested, ...others.slice(-1)])(
  'with $label peers restored from a backup, a wiped member receives the restored keys',
  (peers) =>
    withCluster({ ctl }, async (cluster) => {
      const { leader, follower, emptied } = await bootstrap(cluster, peers);
      const backup = `${leader.dataDir}.db`;
      await cluster.ctl(['snapshot', 'save', backup], [leader]);
      await Promise.all([leader.kill(), follower.kill()]);
      for (const member of cluster.members) {
        await cluster.restore(member, backup, [await referenceProgram('etcdutl')]);
        cluster.launch(member);
      }
      await Promise.all(cluster.members.map((member) => member.ready()));
      await cluster.agree();
      await Promise.all(cluster.members.map((member) => member.stop()));
      await restartEmpty(cluster, emptied);
      for (const member of [leader, follower]) cluster.launch(member);
      await expectRecovery(cluster, emptied, 'old');
    }),
);
