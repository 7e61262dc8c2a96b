// `--ext-join` with real processes, in clusters of this build, the last release and each available etcd.
// `src/member/join/joiner.medium.test.ts` interrupts each step, and covers the refusals that need no network.

import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { cp, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { filesIn } from '../support/damage.ts';
import { post, postJson } from '../support/post.ts';
import { builtRelease, PREVIOUS_RELEASE } from '../support/releases.mjs';
import { until } from '../support/until.ts';
import { type Cluster, withCluster } from './support/cluster.ts';
import { withHostsFile } from './support/hosts-file.ts';
import type { Member } from './support/member.ts';
import { findPrograms } from './support/programs.ts';

const { tested, others, ctl } = await findPrograms();
const released = {
  ...tested,
  label: 'the last release',
  command: [process.execPath, join(await builtRelease(PREVIOUS_RELEASE), 'dist/etcd.js')],
};
const NO_QUORUM = 'no endpoint responds with a quorum';

/** Starts `member` with the same command line, whatever its state. It names itself too. */
function launch(cluster: Cluster, member: Member, more: readonly string[] = []): void {
  const all = [...new Set([...cluster.members, member])];
  const endpoints = all.map(({ endpoint }) => `http://${endpoint}`);
  member.launch(member.entry, 'new', [`--ext-join=${endpoints}`, ...more]);
}

async function joined(cluster: Cluster, member: Member, more?: readonly string[]): Promise<void> {
  launch(cluster, member, more);
  await member.ready();
  if (!cluster.members.includes(member)) cluster.members.push(member);
}

/** The members as `[id, name, isLearner]`, sorted by name. */
async function listed(cluster: Cluster, at?: readonly Member[]): Promise<string[][]> {
  const lines = (await cluster.ctl(['member', 'list'], at)).trim().split('\n');
  return lines
    .map((line) => line.split(', '))
    .map(([id = '', , name = '', , , isLearner = '']) => [id, name, isLearner])
    .sort((a, b) => `${a[1]}`.localeCompare(`${b[1]}`));
}

async function expectVoters(cluster: Cluster): Promise<void> {
  await cluster.agree();
  const names = cluster.members.map(({ name }) => name).sort();
  expect((await listed(cluster)).map(([, ...rest]) => rest)).toEqual(
    names.map((name) => [name, 'false']),
  );
}

function logs(member: Member, text: string): Promise<boolean> {
  return until(`${member.name} logs ${text}`, () => member.log.includes(text), 40_000);
}

async function expectRefusal(member: Member, text: string): Promise<void> {
  expect(await member.ended()).toMatchObject({ code: 1 });
  expect(member.log).toContain(text);
}

async function bootstrapThree(
  cluster: Cluster,
  program = tested,
): Promise<[Member, Member, Member]> {
  await cluster.bootstrap([program, program, tested]);
  await cluster.ctl(['put', 'key', 'value']);
  await cluster.agree();
  return cluster.members as [Member, Member, Member];
}

/** Flips a bit in the first entry of a stopped member's WAL. Returns the damaged segment. */
function damageWal(dir: string): Buffer {
  const path = join(
    dir,
    must(
      readdirSync(dir).find((name) => name.endsWith('.wal')),
      'a WAL',
    ),
  );
  const bytes = readFileSync(path);
  const at = bytes.indexOf('peerURLs');
  bytes.writeUInt8(bytes.readUInt8(at) ^ 1, at);
  writeFileSync(path, bytes);
  return bytes;
}

const walOf = ({ dataDir }: Member): string => join(dataDir, 'member/wal');

/** From its next start on, `name` leads the member to the hosts of `targets`. */
function resolve(member: Member, name: string, targets: readonly Member[]): void {
  const file = `${member.dataDir}.hosts`;
  writeFileSync(file, targets.map(({ host }) => `${host.address} ${name}\n`).join(''));
  const command = [...withHostsFile(file), ...member.program.command];
  member.program = { ...member.program, command };
}

describe.each([tested, released, ...others])('in a cluster of $label', (program) => {
  it('a joining member takes the ID of a voter that was added but never started', () =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([program]);
      const member = await cluster.newMember(tested);
      const added = await cluster.ctl(['member', 'add', 'new', `--peer-urls=${member.peerUrl}`]);
      await joined(cluster, member);
      await expectVoters(cluster);
      expect(added).toContain(`${await cluster.idOf(member)} added`);
    }));

  it("a cloned machine removes no member, even if the original's host name resolves to the clone", () =>
    withCluster({ ctl }, async (cluster) => {
      const initialMember = await cluster.newMember(program);
      const [original, copy] = [await cluster.newMember(tested), await cluster.newMember(tested)];
      for (const member of [initialMember, original]) resolve(member, 'db', [original]);
      resolve(copy, 'db', [copy]);
      initialMember.launch(initialMember.entry, 'new');
      cluster.members.push(initialMember);
      const flags = [
        '--name=db',
        '--initial-advertise-peer-urls=http://db:2380',
        '--advertise-client-urls=http://db:2379',
      ];
      await joined(cluster, original, flags);
      const before = await listed(cluster);

      launch(cluster, copy, flags);
      await logs(copy, 'do not reach this process');
      await copy.kill();
      // Now it has a peer URL of its own, and its host refuses connections to the original's.
      const url = copy.peerUrl.replace('2380', '2381');
      launch(cluster, copy, [
        ...flags,
        `--listen-peer-urls=${url}`,
        `--initial-advertise-peer-urls=${url}`,
      ]);
      await logs(copy, 'may only be cut off');
      expect(await listed(cluster)).toEqual(before);
    }));

  it("a joiner with a member's name but another URL replaces it only once the peers dial the joiner", () =>
    withCluster({ ctl }, async (cluster) => {
      const [first, second, old] = await bootstrapThree(cluster, program);
      const successor = await cluster.newMember(tested);
      const list = () => cluster.ctl(['member', 'list'], [first, second]);
      const before = await list();
      await cluster.network.reject(successor.host, [old.host]);
      launch(cluster, successor, [`--name=${old.name}`]);
      await logs(successor, 'do not reach this process');
      await expect.poll(list, { timeout: 15_000 }).toBe(before);

      await old.kill();
      await logs(successor, 'old ID from the cluster');
      await successor.ready();
      await expect.poll(list).not.toContain(old.peerUrl);
    }));

  it('two members can join concurrently, and one rejoins after it loses its disk', () =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([program]);
      await cluster.fill(await cluster.leader(), 300);
      const [a, b] = [await cluster.newMember(tested), await cluster.newMember(tested)];
      await Promise.all([joined(cluster, a), joined(cluster, b)]);
      await expectVoters(cluster);

      const oldId = await cluster.idOf(a);
      await a.kill();
      await a.wipe();
      await joined(cluster, a);
      await expectVoters(cluster);
      expect(await cluster.idOf(a)).not.toBe(oldId);
      for (const line of ['old ID from the cluster', 'as a learner', 'as a voting member']) {
        expect(a.log).toContain(line);
      }
    }));

  it('a joining member changes nothing while there is no quorum, and joins once there is one', () =>
    withCluster({ ctl }, async (cluster) => {
      const [, second, lost] = await bootstrapThree(cluster, program);
      await Promise.all([second.kill(), lost.kill()]);
      const segment = damageWal(walOf(lost));
      launch(cluster, lost);
      await logs(lost, NO_QUORUM);
      expect(readdirSync(lost.dataDir)).toEqual(['member']);
      expect(existsSync(join(lost.dataDir, 'member/joining'))).toBe(false);
      expect((await fetch(`http://${lost.endpoint}/livez`)).status).toBe(200);
      expect(await (await fetch(`http://${lost.endpoint}/health`)).json()).toEqual({
        health: 'false',
        reason: 'JOINING',
      });

      cluster.launch(second);
      await lost.ready();
      await expectVoters(cluster);
      const kept = [...filesIn(join(lost.dataDir, 'set-aside-1/member/wal')).values()];
      expect(kept.some((bytes) => bytes.equals(segment))).toBe(true);
    }));

  it('joining needs a user with the root role when authentication is enabled', () =>
    withCluster({ ctl, flags: ['--bcrypt-cost=4'] }, async (cluster) => {
      await cluster.bootstrap([program]);
      for (const user of ['root:se:cret', 'app:app']) await cluster.ctl(['user', 'add', user]);
      await cluster.ctl(['auth', 'enable']);
      cluster.user = 'root:se:cret';
      const member = await cluster.newMember(tested);
      const file = `${member.dataDir}.user`;
      launch(cluster, member);
      await expectRefusal(
        member,
        'user name is empty; changing the membership needs the root role',
      );
      for (const [text, error] of [
        ['app:app\n', 'permission denied'],
        ['root:wrong\n', 'authentication failed'],
        ['hunter2\n', 'must hold one line, USER:PASSWORD'],
      ] as const) {
        writeFileSync(file, text);
        launch(cluster, member, [`--ext-join-user-file=${file}`]);
        await expectRefusal(member, error);
        expect(member.log).not.toContain(text.trim());
      }
      expect(await listed(cluster)).toHaveLength(1);

      writeFileSync(file, 'root:se:cret\r\n');
      await joined(cluster, member, [`--ext-join-user-file=${file}`]);
      expect((await listed(cluster)).map(([, , isLearner]) => isLearner)).toEqual([
        'false',
        'false',
      ]);

      // A client logs in at one member, and sends its token to any other.
      for (const issuer of cluster.members) {
        const root = { name: 'root', password: 'se:cret' };
        const { token } = await postJson(issuer, 'auth/authenticate', root);
        for (const other of cluster.members) {
          // Go's 3.7 refuses a token whose entry it has not applied yet.
          const status = async () =>
            (await post(other, 'kv/put', { key: 'aw==' }, { token })).status;
          await expect.poll(status, { message: `${issuer.name} to ${other.name}` }).toBe(200);
        }
      }

      // An intact member finds out that its user could not replace it.
      writeFileSync(file, 'app:app');
      await member.stop();
      await joined(cluster, member, [`--ext-join-user-file=${file}`]);
      await logs(member, 'permission denied; changing the membership needs the root role');
    }));
});

describe('a member with --ext-join', () => {
  it('starts on intact data while the endpoints are down, and never bootstraps a cluster', () =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([tested]);
      const member = await cluster.leader();
      const before = await listed(cluster);
      const absent = await cluster.newMember(tested);
      const flags = [`--ext-join=http://${absent.endpoint}`, '--ext-join-user-file=missing'];
      await member.stop();
      await joined(cluster, member, flags);
      expect(await listed(cluster)).toEqual(before);
      expect(member.log).toContain('--ext-join could not replace this member');

      await member.stop();
      await member.wipe();
      launch(cluster, member);
      await expectRefusal(member, 'names only this member, so there is no cluster to join');
      launch(cluster, member, flags.slice(0, 1));
      await logs(member, NO_QUORUM);
      await member.stop();
      expect(existsSync(walOf(member))).toBe(false);
    }));

  it('tries every address of a host name, and stops if it has run alone beside their cluster', () =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([tested]);
      const member = await cluster.newMember(tested);
      resolve(member, 'etcd', [member, ...cluster.members]);
      member.launch(member.entry, 'new');
      await member.ready();
      await member.stop();
      member.launch(member.entry, 'new', ['--ext-join=http://etcd:2379']);
      await expectRefusal(member, 'this member is a cluster of its own');

      await member.wipe();
      member.launch(member.entry, 'new', ['--ext-join=http://etcd:2379']);
      await member.ready();
      cluster.members.push(member);
      await expectVoters(cluster);
    }));

  it('refuses to start on its old disk after the member was replaced', () =>
    withCluster({ ctl }, async (cluster) => {
      const [, , member] = await bootstrapThree(cluster);
      await member.stop();
      await rename(member.dataDir, `${member.dataDir}.disk`);
      await joined(cluster, member);
      const successor = await cluster.idOf(member);
      await member.kill();
      await member.wipe();
      await rename(`${member.dataDir}.disk`, member.dataDir);
      launch(cluster, member);
      await expectRefusal(member, `and the cluster now has ${successor}`);

      await member.wipe();
      await joined(cluster, member);
      await expectVoters(cluster);
    }));

  it('bootstraps a cluster with the other initial members, unless it is a clone of one of them', () =>
    withCluster({ ctl }, async (cluster) => {
      for (const _ of [1, 2]) cluster.members.push(await cluster.newMember(tested));
      const [first, second] = cluster.members as [Member, Member];
      const copy = await cluster.newMember(tested);
      const flags = ['--ext-join-may-found', `--initial-cluster=${first.entry},${second.entry}`];
      launch(cluster, first, flags);
      launch(cluster, copy, [
        ...flags,
        `--name=${second.name}`,
        `--initial-advertise-peer-urls=${second.peerUrl}`,
      ]);
      await logs(copy, `"not-calling":["${first.name}"]`);
      await joined(cluster, second, flags);
      await expectVoters(cluster);
      await expectRefusal(copy, 'is running');
      expect(readdirSync(join(copy.dataDir, 'member'))).not.toContain('founding');
      expect(existsSync(walOf(copy))).toBe(false);
    }));

  it('is not promoted by the leader while the voters cannot dial it', () =>
    withCluster({ ctl, flags: ['--ext-auto-promote-learners'] }, async (cluster) => {
      const voters = [...(await bootstrapThree(cluster))];
      const [joiner, absent] = [await cluster.newMember(tested), await cluster.newMember(tested)];
      const hosts = [...voters, joiner].map(({ host }) => host);
      await cluster.network.cutBothWays([absent.host], hosts);
      launch(cluster, joiner, [`--initial-advertise-peer-urls=${absent.peerUrl}`]);
      await logs(joiner, 'do not reach this process');
      // The leader promotes only a learner that has published its name.
      expect((await listed(cluster))[0]?.slice(1)).toEqual(['', 'true']);
    }));

  it('joins although it is killed after each step', () =>
    withCluster({ ctl }, async (cluster) => {
      const [, , member] = await bootstrapThree(cluster);
      await member.kill();
      damageWal(walOf(member));
      // A kill may come a step late, so each start is killed at whichever step it logs first.
      const STEP = /old ID from|old data aside|as a learner|published local member|ready to serve/;
      for (let kills = 0; kills < 4; kills++) {
        launch(cluster, member);
        await expect.poll(() => member.log, { interval: 1 }).toMatch(STEP);
        await member.kill();
      }
      await joined(cluster, member);
      await expectVoters(cluster);
      expect(readdirSync(member.dataDir).sort()).toEqual(['member', 'set-aside-1']);
    }));

  it('rejoins under a new ID when its WAL is lost or outdated, but only a limited number of times', () =>
    withCluster({ ctl }, async (cluster) => {
      const [first, , member] = await bootstrapThree(cluster);
      const ids = new Set([await cluster.idOf(member)]);
      const expectReplaced = async (more?: readonly string[]): Promise<void> => {
        await joined(cluster, member, more);
        await expectVoters(cluster);
        expect(ids).not.toContain(await cluster.idOf(member));
        ids.add(await cluster.idOf(member));
        await member.stop();
      };
      await cluster.moveLeader(first);
      await member.stop();
      await rm(walOf(member), { recursive: true });
      await expectReplaced();

      // The leader knows what the member has acknowledged since the copy.
      const [dir, copy] = [join(member.dataDir, 'member'), `${member.dataDir}.copy`];
      await cp(dir, copy, { recursive: true });
      await joined(cluster, member);
      await cluster.fill(member, 100);
      await member.stop();
      await rm(dir, { recursive: true });
      await cp(copy, dir, { recursive: true });
      await expectReplaced();

      const walDir = `${member.dataDir}.wal`;
      await cp(walOf(member), walDir, { recursive: true });
      await rm(walOf(member), { recursive: true });
      damageWal(walDir);
      await expectReplaced([`--wal-dir=${walDir}`]);

      const before = await listed(cluster);
      damageWal(walDir);
      launch(cluster, member, [`--wal-dir=${walDir}`]);
      await expectRefusal(member, 'was replaced 3 times, so check its disk');
      expect(await listed(cluster)).toEqual(before);
    }));

  it('does not rejoin after an operator has removed it, until its data is deleted', () =>
    withCluster({ ctl }, async (cluster) => {
      const [, , member] = await bootstrapThree(cluster);
      const id = await cluster.idOf(member);
      await member.stop();
      await cluster.remove(member, id);
      launch(cluster, member);
      expect(await member.ended()).toMatchObject({ code: 0 });
      damageWal(walOf(member));
      launch(cluster, member);
      await expectRefusal(member, 'so it was removed or is of another cluster');
      // The backend alone still says whose data this is.
      await rm(walOf(member), { recursive: true });
      launch(cluster, member);
      await expectRefusal(member, 'so it was removed or is of another cluster');
      expect(await listed(cluster)).toHaveLength(2);

      await member.wipe();
      await joined(cluster, member);
      await expectVoters(cluster);
    }));

  it('refuses to join if its damaged data belongs to another cluster', () =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([tested]);
      const member = await cluster.newMember(tested);
      // A member that has only just joined must be as loyal as an old one.
      await joined(cluster, member);
      await member.kill();
      await rm(walOf(member), { recursive: true });
      const [initialMember] = cluster.members.splice(0) as [Member];
      await initialMember.kill();
      await cluster.bootstrap([tested]);
      launch(cluster, member);
      await expectRefusal(member, 'so it was removed or is of another cluster');

      await member.wipe();
      member.launch(member.entry, 'new');
      await member.ready();
      await member.stop();
      damageWal(walOf(member));
      launch(cluster, member);
      await expectRefusal(member, 'but this data directory belongs to cluster');
      expect(await listed(cluster)).toHaveLength(1);
      expect(readdirSync(member.dataDir)).toEqual(['member']);
    }));

  it('does not remove the member that it was cloned from, until that one is down', () =>
    withCluster({ ctl }, async (cluster) => {
      const [first, second, original] = await bootstrapThree(cluster);
      await cluster.moveLeader(first);
      const before = await listed(cluster);
      const clone = await cluster.newMember(tested);
      const name = `--name=${original.name}`;
      const url = `--initial-advertise-peer-urls=${original.peerUrl}`;
      for (const flags of [[name], [url], [name, url]]) {
        launch(cluster, clone, flags);
        await expectRefusal(clone, `${original.peerUrl}) is running`);
      }

      original.freeze();
      launch(cluster, clone, [name]);
      await logs(clone, 'does not respond, and may only be cut off');
      expect(await listed(cluster, [first])).toEqual(before);

      await original.kill();
      await clone.ready();
      await cluster.agree([first, second, clone]);
      expect((await listed(cluster, [first]))[2]).toEqual([
        await cluster.idOf(clone),
        original.name,
        'false',
      ]);
    }));

  it('waits, after losing its data in a two-member cluster, until its peer starts with --force-new-cluster', () =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([tested, tested]);
      const [survivor, member] = cluster.members as [Member, Member];
      await member.kill();
      await member.wipe();
      launch(cluster, member);
      await logs(member, NO_QUORUM);
      await survivor.kill();
      launch(cluster, survivor, ['--force-new-cluster']);
      await member.ready();
      await expectVoters(cluster);
    }));
});

describe('a member whose address has changed', () => {
  it('warns that the cluster lists other peer URLs for it, even without a quorum', () =>
    withCluster({ ctl }, async (cluster) => {
      const WARNING = 'the cluster has other peer URLs for this member';
      await cluster.bootstrap([tested, tested]);
      const [first, moved] = cluster.members as [Member, Member];
      await moved.stop();
      await cluster.restart(moved);
      await Promise.all([first.kill(), moved.kill()]);
      expect(moved.log).not.toContain(WARNING);
      const url = moved.peerUrl.replace('2380', '2381');
      cluster.launch(moved, [`--listen-peer-urls=${url}`, `--initial-advertise-peer-urls=${url}`]);
      await logs(moved, WARNING);
      expect(moved.log).toContain(`--peer-urls ${url}`);
    }));
});
