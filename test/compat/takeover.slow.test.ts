/**
 * A takeover as a differential test: this server and Go's etcd each restart a copy of one member's
 * data directory, and must respond alike to the calls that only read. The peers keep running,
 * because a restart would publish their attributes again.
 *
 * @module-tag ci-long
 */
import { cp, readdir, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { type Cluster, ENTRIES_KEPT, withCluster } from '../cluster/support/cluster.ts';
import type { Member } from '../cluster/support/member.ts';
import type { Program } from '../cluster/support/programs.ts';
import { REFERENCE_VERSION } from '../support/go-programs.mjs';
import { until } from '../support/until.ts';
import { programsWith, RELEASES } from './etcd-releases.ts';
import {
  fill,
  flagsFor,
  PASSWORD,
  readAll,
  startMembers,
  writeAndRaiseAlarm,
} from './full-cluster.ts';

type Snapshots = 'no snapshot' | 'a snapshot' | 'a snapshot without its file';
const OFTEN = '--snapshot-count=10';

describe.each(RELEASES)('after etcd-node takes over a data directory of etcd %s', (version) => {
  const cases: Snapshots[] = ['no snapshot', 'a snapshot'];
  if (version === REFERENCE_VERSION) cases.push('a snapshot without its file');

  it.each(cases)(
    'with %s, it serves the same state as etcd, whether etcd was killed or stopped',
    async (snapshots) => {
      const { ours, go, ctl } = await programsWith(version);
      const flags = [...flagsFor(go), ...(snapshots === 'no snapshot' ? [] : [OFTEN])];
      await withCluster({ ctl, flags }, async (cluster) => {
        const { first: member, updated, promoted, removed } = await startMembers(cluster, go);
        const peers = [updated, promoted];
        await fill(member);
        const readWith = async (program: Program) => {
          // A leader remembers how long the member's log was, so the other copy needs a new one.
          const leader = await leaderOf(peers);
          await lead(cluster, peers, leader === updated ? promoted : updated);
          member.program = program;
          await cluster.restart(member);
          await lead(cluster, [member, ...peers], member);
          return readAll(member, go, promoted, removed);
        };
        for (const end of ['kill', 'stop'] as const) {
          await member.api.login('root', PASSWORD);
          await writeAndRaiseAlarm(member);
          await member[end]();
          const files = await snapFilesOf(member);
          expect(files.length > 0).toBe(snapshots !== 'no snapshot');
          if (snapshots === 'a snapshot without its file') for (const file of files) await rm(file);
          const copy = `${member.dataDir}.copy`;
          await cp(member.dataDir, copy, { recursive: true });

          const actual = await readWith(ours);
          expect(member.log).toContain('took over the data directory');
          await member.stop();
          await member.wipe();
          await rename(copy, member.dataDir);
          const expected = await readWith(go);
          expectFull(expected);
          expect(actual, `after a ${end}`).toEqual(expected);
        }
      });
    },
  );

  it('it sends a snapshot that gives a new member the same member list', async () => {
    const { ours, go, ctl } = await programsWith(version);
    await withCluster(
      { ctl, flags: [...flagsFor(go), '--snapshot-count=500'] },
      async (cluster) => {
        const { first, updated } = await startMembers(cluster, go);
        // The new member's --initial-cluster must name the peer URLs that the cluster has.
        const entries = cluster.members.map(({ entry }) => entry).join();
        const initial = entries.replace(updated.peerUrl, `http://${updated.host.address}:2381`);
        await cluster.fill(first, ENTRIES_KEPT + 1500);
        const joiner = await cluster.newMember(ours);
        await cluster.ctl(['member', 'add', joiner.name, `--peer-urls=${joiner.peerUrl}`]);
        joiner.launch(`${initial},${joiner.entry}`, 'existing');
        await joiner.ready();
        expect(await cluster.snapshotsTaken(joiner)).toBeGreaterThan(0);
        // The leader applies the new member's attributes before this write.
        await first.api.must('KV/Put', { key: Buffer.from('last') });
        const listedBy = async ({ api }: Member) =>
          (await api.must('Cluster/MemberList', {}))['members'];
        expect(await listedBy(joiner)).toEqual(await listedBy(first));
      },
    );
  });
});

it('a takeover keeps a learner as a learner, although etcd 3.5.16 lists it as a voter after member update', async () => {
  const { ours, go, ctl } = await programsWith('3.5.16');
  await withCluster({ ctl, flags: [OFTEN] }, async (cluster) => {
    await cluster.bootstrap([go]);
    const [member] = cluster.members as [Member];
    const learner = await cluster.join(go, true);
    const id = await cluster.idOf(learner);
    await learner.stop();
    await cluster.ctl(['member', 'update', id, `--peer-urls=http://${learner.host.address}:2381`]);
    await cluster.fill(member, 100);
    expect(await cluster.ctl(['member', 'list'])).not.toContain(', true');
    await member.stop();
    member.program = ours;
    // With two voters, of which one is down, the member would not become ready.
    await cluster.restart(member);
    expect(await cluster.ctl(['member', 'list'])).toMatch(new RegExp(`^${id}, .*, true$`, 'm'));
  });
});

/** Guards against two servers that agree because the data was never stored. */
function expectFull({ members, leases, alarms, http }: Awaited<ReturnType<typeof readAll>>): void {
  expect(members.filter((member) => member['clientURLs'] !== undefined)).toHaveLength(4);
  expect(members.filter((member) => member['isLearner'])).toHaveLength(1);
  expect(http.members).toContain(':2381');
  expect(http.removedMemberGets).toBe(410);
  expect(leases.map(({ remaining }) => remaining)).toEqual([100_000, 50_000, 100_000]);
  expect(alarms['alarms']).toHaveLength(1);
}

async function snapFilesOf({ dataDir }: Member): Promise<string[]> {
  const dir = join(dataDir, 'member/snap');
  const names = await readdir(dir);
  return names.filter((name) => name.endsWith('.snap')).map((name) => join(dir, name));
}

/** Reads the metrics, because newer releases refuse `Status` without a token. */
function leaderOf(members: readonly Member[]): Promise<Member> {
  return until('a leader is elected', async () => {
    for (const member of members) {
      const metrics = await (await fetch(`${member.url}/metrics`)).text();
      if (/^etcd_server_is_leader 1$/m.test(metrics)) return member;
    }
    return null;
  });
}

/** Moves the leadership from one of `voters`, and leaves `to` logged in as root. */
async function lead(cluster: Cluster, voters: readonly Member[], to: Member): Promise<void> {
  const leader = await leaderOf(voters);
  for (const { api } of [leader, to]) await api.login('root', PASSWORD);
  const targetID = BigInt(`0x${await cluster.idOf(to)}`).toString();
  await leader.api.must('Maintenance/MoveLeader', { targetID });
  await leaderOf([to]);
  // A leader times leases only once it has applied an entry of its own term.
  await to.api.login('root', PASSWORD);
}
