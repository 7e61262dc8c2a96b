// A member whose data has another history stops, beside this build and each Go etcd, and no other does.

import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { rename } from 'node:fs/promises';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { findBinaries } from '../compat/binaries.ts';
import { type Cluster, withCluster } from './support/cluster.ts';
import { damageNewestPair } from './support/damage.ts';
import type { Member } from './support/member.ts';
import { findPrograms, type Program } from './support/programs.ts';

const { tested, others, ctl } = await findPrograms();
const ETCDUTL = [process.execPath, 'dist/etcdutl.js'];
const IS_ODD = "this member's data is not its cluster's";

const put = (member: Member, key: string) =>
  member.api.must('KV/Put', { key: Buffer.from(key), value: Buffer.from('v') });

async function bootstrap(cluster: Cluster, peers: Program) {
  await cluster.bootstrap([peers, peers, tested]);
  const [one, two, odd] = cluster.members as [Member, Member, Member];
  await cluster.moveLeader(one);
  await put(one, 'lock');
  await cluster.agree();
  return { one, two, odd };
}

async function save(cluster: Cluster, at: Member): Promise<string> {
  await cluster.ctl(['snapshot', 'save', `${at.dataDir}.db`], [at]);
  return `${at.dataDir}.db`;
}

async function expectStop(cluster: Cluster, odd: Member, cause: string): Promise<void> {
  expect(await odd.ended(30_000)).toMatchObject({ code: 1 });
  expect(odd.log).toContain(IS_ODD);
  expect(odd.log).toContain(cause);
  for (const member of cluster.followersOf(odd)) await put(member, 'after');
  expect(await cluster.ctl(['alarm', 'list'])).toBe('');
  cluster.launch(odd);
  expect(await odd.ended()).toMatchObject({ code: 1 });
  expect(odd.log).toContain(IS_ODD);
  expect(odd.log).not.toContain('now serving peer');
}

describe.each([tested, ...others])('beside $label', (peers) => {
  it('a member exits without serving if it is the only one restored from a backup', () =>
    withCluster({ ctl }, async (cluster) => {
      const { one, two, odd } = await bootstrap(cluster, peers);
      await odd.stop();
      await cluster.restore(odd, await save(cluster, one), ETCDUTL);
      await cluster.moveLeader(two);
      cluster.launch(odd);
      await odd.ended(30_000);
      expect(odd.log).not.toContain('ready to serve client requests');
      await expectStop(cluster, odd, 'the same backup');
      const verify = promisify(execFile)('node', ['dist/etcdutl.js', 'verify', odd.dataDir]);
      await expect(verify).rejects.toMatchObject({
        code: 1,
        stdout: expect.stringContaining(IS_ODD),
      });
    }));

  it("a member whose data differs from its peers' by one byte replaces itself with --ext-join", () =>
    withCluster({ ctl }, async (cluster) => {
      const { one, odd } = await bootstrap(cluster, peers);
      await odd.stop();
      await damageNewestPair(odd);
      cluster.launch(odd, [`--ext-join=${one.url}`]);
      await expect.poll(() => odd.log, { timeout: 60_000 }).toContain('as a voting member');
      expect(existsSync(`${odd.dataDir}/set-aside-1/member/diverged`)).toBe(true);
      await cluster.agree();
    }));
});

it.each(['at once', 'before the others', 'after a replacement'])(
  "a cluster's first member stops if it has lost its data and restarts %s",
  (when) =>
    withCluster({ ctl, flags: ['--strict-reconfig-check=false'] }, async (cluster) => {
      await cluster.bootstrap([tested]);
      const [initialMember] = cluster.members as [Member];
      await put(initialMember, 'old');
      const leader = await cluster.join(must(others.at(-1), 'there is an etcd'), false);
      const joined = [leader, await cluster.join(tested, false)];
      await cluster.moveLeader(leader);
      await initialMember.kill();
      await initialMember.wipe();
      if (when === 'after a replacement') {
        cluster.launch(initialMember, [`--ext-join=${leader.url}`]);
        await initialMember.ready();
        await initialMember.kill();
        await initialMember.wipe();
      }
      if (when !== 'before the others') cluster.launch(initialMember);
      else {
        await Promise.all(joined.map((member) => member.kill()));
        await cluster.restart(initialMember);
        await put(initialMember, 'new');
        await Promise.all(joined.map((member) => cluster.restart(member)));
      }
      await expectStop(cluster, initialMember, 'founded the cluster again');
    }),
);

describe('a one-member cluster started with --ext-join-may-found', () => {
  const start = (initialMember: Member) =>
    initialMember.launch(initialMember.entry, 'new', [
      `--ext-join=${initialMember.url}`,
      '--ext-join-may-found',
    ]);

  async function expectToServeWhileDialed(member: Member): Promise<void> {
    // Each caller dials ten times a second, so this takes several of the initial member's checks.
    const refusals = () => member.log.split('request cluster ID mismatch').length;
    await expect.poll(refusals, { timeout: 30_000 }).toBeGreaterThan(100);
    await put(member, 'new');
  }

  /** Grows a cluster from the initial member, and stops it. */
  async function grown(cluster: Cluster) {
    const initialMember = await cluster.newMember(tested);
    cluster.members.push(initialMember);
    start(initialMember);
    await initialMember.ready();
    const go = await cluster.join(must(others.at(-1), 'there is an etcd'), false);
    const ours = await cluster.join(tested, false);
    await put(initialMember, 'old');
    await cluster.agree();
    const backup = await save(cluster, initialMember);
    await Promise.all(cluster.members.map((member) => member.kill()));
    return { initialMember, go, ours, backup };
  }

  it('warns when one member of its former cluster dials it, and exits when a quorum does', () =>
    withCluster({ ctl, flags: ['--strict-reconfig-check=false'] }, async (cluster) => {
      const { initialMember, go, ours } = await grown(cluster);
      await initialMember.wipe();
      start(initialMember);
      await initialMember.ready();
      cluster.launch(go);
      await expect
        .poll(() => initialMember.log, { timeout: 30_000 })
        .toContain('of another cluster');
      await put(initialMember, 'new');
      await cluster.restart(ours);
      expect(await initialMember.ended(30_000)).toMatchObject({ code: 1 });
      expect(initialMember.log).toContain('founded a second cluster');
      start(initialMember);
      expect(await initialMember.ended()).toMatchObject({ code: 1 });
      expect(initialMember.log).toContain(IS_ODD);
      expect(initialMember.log).not.toContain('now serving peer');

      await rename(initialMember.dataDir, `${initialMember.dataDir}.old`);
      initialMember.launch(initialMember.entry, 'new', [`--ext-join=${go.url}`]);
      await initialMember.ready();
      await cluster.agree();
    }));

  it('keeps serving when another cluster dials its address for a member with a different name', () =>
    withCluster({ ctl, flags: ['--strict-reconfig-check=false'] }, async (cluster) => {
      const { initialMember, go, ours } = await grown(cluster);
      const unrelated = await cluster.newMember(tested, initialMember.host);
      start(unrelated);
      await unrelated.ready();
      await Promise.all([cluster.restart(go), cluster.restart(ours)]);
      await expectToServeWhileDialed(unrelated);
    }));

  it('keeps serving a restored backup while members of the original cluster dial it', () =>
    withCluster({ ctl, flags: ['--strict-reconfig-check=false'] }, async (cluster) => {
      const { initialMember, go, ours, backup } = await grown(cluster);
      cluster.members.splice(1);
      await cluster.restore(initialMember, backup, ETCDUTL);
      for (const member of [go, ours]) cluster.launch(member);
      await Promise.all([go.ready(), ours.ready()]);
      start(initialMember);
      await expectToServeWhileDialed(initialMember);
    }));
});

it('members that are restored from different backups report that their data differs', () =>
  withCluster({ ctl }, async (cluster) => {
    await bootstrap(cluster, tested);
    for (const member of cluster.members) {
      await put(member, 'more');
      await save(cluster, member);
    }
    await Promise.all(cluster.members.map((member) => member.kill()));
    for (const one of cluster.members) await cluster.restore(one, `${one.dataDir}.db`, ETCDUTL);
    await Promise.all(cluster.members.map((member) => cluster.restart(member)));
    for (const member of cluster.members) {
      const metrics = async () => (await fetch(`${member.url}/metrics`)).text();
      await expect.poll(metrics).toContain('\netcd_ext_data_differing_peers 2\n');
      expect(await metrics()).toContain('\netcd_ext_data_uncompared 1\n');
      expect(member.log).toContain('members have different data');
    }
  }));

it.each((await findBinaries()).restorers)(
  "a member restored by etcd $version's restore tool counts toward the quorum even if it starts late",
  ({ path, version }) =>
    withCluster({ ctl }, async (cluster) => {
      const program = must(
        others.find((one) => one.version === version),
        'its etcd',
      );
      const { one, two, odd: late } = await bootstrap(cluster, program);
      const backup = await save(cluster, one);
      for (const member of cluster.members) {
        await member.kill();
        await cluster.restore(member, backup, [path]);
        member.program = tested;
      }
      await Promise.all([cluster.restart(one), cluster.restart(two)]);
      await one.stop();
      await cluster.restart(late);
      await put(late, 'after');
      expect(late.log).toContain('this member has the same keys as a quorum');
      expect(late.log).not.toContain('has run before');
    }),
);
