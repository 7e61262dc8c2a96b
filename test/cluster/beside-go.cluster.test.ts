// What a member costs Go members with a large store, and what it does beside older patch releases.
// `sim/operated/large-go.medium.test.ts` has the order and the pauses of the comparison.

import { existsSync, readdirSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { postJson } from '../support/post.ts';
import { type Cluster, withCluster } from './support/cluster.ts';
import type { Member } from './support/member.ts';
import { findPrograms } from './support/programs.ts';

const { tested, others, ctl } = await findPrograms();
const newest = must(others.at(-1), 'there is an etcd');
const older = must(
  others.find(({ version }) => version.startsWith('3.4.2')),
  "there is Debian's etcd",
);
const WAIT = { timeout: 60_000 };
const SKIPPED = 'not comparing the keys with Go members';
const OLDER_RULES = 'a member has older permission rules';

async function metric({ url }: Member, name: string): Promise<number> {
  const text = await (await fetch(`${url}/metrics`)).text();
  return Number(must(new RegExp(`^${name} (\\S+)`, 'm').exec(text), name)[1]);
}

describe('beside Go members with 110 000 keys', () => {
  const flags = ['--max-txn-ops=5000', '--snapshot-count=100', '--snapshot-catchup-entries=100'];

  async function large(cluster: Cluster) {
    await cluster.bootstrap([newest, newest, tested]);
    const [leader, follower, ours] = cluster.members as [Member, Member, Member];
    await cluster.moveLeader(leader);
    await ours.stop();
    for (let from = 0; from < 110_000; from += 5000) {
      const success = Array.from({ length: 5000 }, (_, i) => ({
        request_put: { key: Buffer.from(`k${from + i}`) },
      }));
      await leader.api.must('KV/Txn', { success });
    }
    const count = (one: Member) => metric(one, 'etcd_mvcc_hash_rev_duration_seconds_count');
    const before = await Promise.all([leader, follower].map(count));
    const hashes = async () =>
      Promise.all([leader, follower].map(async (one, i) => (await count(one)) - Number(before[i])));
    return { leader, follower, ours, hashes };
  }

  it('our member requests no hash and raises no alert after a snapshot, a restart or a crash', () =>
    withCluster({ ctl, flags }, async (cluster) => {
      const { leader, ours, hashes } = await large(cluster);
      await cluster.fill(leader, 600);
      for (const stop of ['stop', 'kill', 'stop'] as const) {
        await cluster.restart(ours);
        await expect.poll(() => ours.log, WAIT).toContain(SKIPPED);
        expect(await metric(ours, 'etcd_ext_data_uncompared')).toBe(0);
        await ours[stop]();
      }
      expect(await hashes()).toEqual([0, 0]);
      expect(leader.log).toContain('sent database snapshot');

      const command = must(/run: etcdctl ([^"]+)/.exec(ours.log), 'the advice')[1] ?? '';
      await cluster.restart(ours);
      const lines = (await cluster.ctl(command.split(' '))).trim().split('\n');
      expect(lines).toHaveLength(3);
      expect(new Set(lines.map((line) => line.split(', ')[1])).size).toBe(1);
    }));

  it('our member requests a hash only from the Go follower after all members are restored', () =>
    withCluster({ ctl, flags }, async (cluster) => {
      const { leader, follower, ours } = await large(cluster);
      const backup = `${leader.dataDir}.db`;
      await cluster.ctl(['snapshot', 'save', backup], [leader]);
      await Promise.all([leader.kill(), follower.kill()]);
      for (const member of cluster.members) {
        const tool =
          member === ours ? [process.execPath, 'dist/etcdutl.js'] : [ctl.replace(/ctl$/, 'utl')];
        await cluster.restore(member, backup, tool);
      }
      await Promise.all([cluster.restart(leader), cluster.restart(follower)]);
      await cluster.moveLeader(leader);
      await cluster.restart(ours);
      await expect.poll(() => ours.log, WAIT).toContain(SKIPPED);
      expect(ours.log).toContain('same keys as a quorum');
      const count = (one: Member) => metric(one, 'etcd_mvcc_hash_rev_duration_seconds_count');
      expect([await count(leader), await count(follower)]).toEqual([0, 1]);
    }));
});

describe('with authentication', () => {
  const flags = ['--bcrypt-cost=4'];

  async function enableAuth(cluster: Cluster, at: Member): Promise<void> {
    const lines = [
      ...['user add root:p', 'role add root', 'user grant-role root root'],
      ...['user add app:p', 'role add app', 'user grant-role app app'],
      ...['role grant-permission app readwrite /app/ --prefix', 'auth enable'],
    ];
    for (const line of lines) await cluster.ctl(line.split(' '), [at]);
  }

  async function call(member: Member, user: string, path: string, body: object) {
    const { token } = await postJson(member, 'auth/authenticate', { name: user, password: 'p' });
    return postJson(member, path, body, { headers: { authorization: token } });
  }

  it('our member warns about peers on an older etcd patch release, and keeps its data if theirs differs', () =>
    withCluster({ ctl, flags }, async (cluster) => {
      await cluster.bootstrap([older, older, tested]);
      const [old, , ours] = cluster.members as [Member, Member, Member];
      await expect.poll(() => ours.log, WAIT).toContain('same keys as a quorum');
      expect(ours.log).not.toContain(OLDER_RULES);
      await enableAuth(cluster, old);
      await expect.poll(() => metric(ours, 'etcd_ext_auth_older_peers'), WAIT).toBe(2);
      expect(ours.log.split(OLDER_RULES)).toHaveLength(3);
      // Other rules alone do not stop a member whose keys are the same.
      await ours.stop();
      await cluster.restart(ours);
      await expect.poll(() => ours.log, WAIT).toContain('same keys as a quorum');

      // The older release accepts this grant, and then refuses what comes through our member.
      const perm = { key: btoa('/b'), range_end: btoa('/a') };
      await call(old, 'root', 'auth/role/grant', { name: 'app', perm });
      const key = btoa('/app/k');
      expect(await call(ours, 'app', 'kv/put', { key })).toHaveProperty('header');
      expect(await call(old, 'root', 'kv/range', { key })).not.toHaveProperty('kvs');

      await ours.stop();
      const join = [`--ext-join=${old.url}`];
      for (const cause of ['other permission rules', 'an earlier start']) {
        cluster.launch(ours, join);
        expect(await ours.ended(30_000)).toMatchObject({ code: 1 });
        expect(ours.log).toContain(cause);
        expect(ours.log).toContain('--ext-join does not replace it');
      }
      expect(readdirSync(ours.dataDir)).toEqual(['member']);
      expect(existsSync(`${ours.dataDir}/member/disputed`)).toBe(true);

      cluster.launch(ours, ['--ext-skip-data-check']);
      await expect.poll(() => ours.log, WAIT).toContain(OLDER_RULES);
      const range = () => call(ours, 'root', 'kv/range', { key });
      await expect.poll(range, WAIT).toHaveProperty('kvs');
    }));

  it('our member logs a warning when it joins a cluster on an older etcd patch release', () =>
    withCluster({ ctl, flags }, async (cluster) => {
      await cluster.bootstrap([older]);
      await enableAuth(cluster, must(cluster.members[0], 'a member'));
      cluster.user = 'root:p';
      const joiner = await cluster.join(tested, true);
      await expect.poll(() => joiner.log, WAIT).toContain(OLDER_RULES);
    }));
});
