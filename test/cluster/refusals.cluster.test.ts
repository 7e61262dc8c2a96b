// A member started with the wrong data directory or member list exits with etcd's code and message.
// The same tests run against every available etcd, which confirms the expectations.

import { cp, rename } from 'node:fs/promises';
import { describe, expect, it } from 'vitest';
import { until } from '../support/until.ts';
import { type Cluster, withCluster } from './support/cluster.ts';
import type { Member } from './support/member.ts';
import { findPrograms } from './support/programs.ts';

const TEST_MS_MAX = 300_000;
const SAYS_MS_MAX = 20_000;
const REMOVED = 'the member has been permanently removed from the cluster';
const { tested, others, ctl } = await findPrograms();

interface Stranger {
  readonly state: 'new' | 'existing';
  /** The --initial-cluster it is given. */
  readonly list: (self: Member, members: readonly Member[]) => readonly string[];
  readonly says: string | RegExp;
}

const strangers: Record<string, Stranger> = {
  'joins a cluster to which it was not added': {
    state: 'existing',
    list: (self, members) => entries([...members, self]),
    says: 'member count is unequal',
  },
  'joins with a list that lacks a member': {
    state: 'existing',
    list: (self, members) => entries([...members.slice(1), self]),
    says: 'error validating peerURLs',
  },
  'joins a cluster that does not answer': {
    state: 'existing',
    list: (self, members) => [...entries(members).map(elsewhere), self.entry],
    says: 'could not retrieve cluster information from the given URLs',
  },
  'is not in its own list': {
    state: 'new',
    list: (_self, members) => entries(members),
    says: /couldn't find local name \\*"[a-z0-9]+\\*" in the initial cluster configuration/,
  },
  'has another address in its own list': {
    state: 'new',
    list: (self, members) => [...entries(members), elsewhere(self.entry)],
    says: 'but missing from --initial-advertise-peer-urls=',
  },
};

describe.each([tested, ...others])('a member that runs $label', (program) => {
  const withThree = (story: (cluster: Cluster, follower: Member) => Promise<void>) =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([program, program, program]);
      const [follower] = cluster.followersOf(await cluster.leader());
      if (follower === undefined) throw new Error('no follower');
      await story(cluster, follower);
    });

  it('exits if its member list does not match the cluster', { timeout: TEST_MS_MAX }, () =>
    withThree(async (cluster) => {
      for (const [what, { state, list, says }] of Object.entries(strangers)) {
        const stranger = await cluster.newMember(program);
        stranger.launch(list(stranger, cluster.members).join(','), state);
        await expectEnd(stranger, 1, says, what);
      }
      await cluster.agree();
    }),
  );

  it('exits if asked to bootstrap a cluster that exists', { timeout: TEST_MS_MAX }, () =>
    withThree(async (cluster, follower) => {
      await follower.stop();
      await follower.wipe();
      cluster.launch(follower);
      await expectEnd(follower, 1, /member [0-9a-f]+ has already been bootstrapped/);
      if (follower.program.label === 'ours')
        expect(follower.log).toMatch(/"hint":"[^"]*--ext-join/);
    }),
  );

  it('exits when it is removed, and on every restart', { timeout: TEST_MS_MAX }, () =>
    withThree(async (cluster, follower) => {
      await cluster.remove(follower);
      await expectEnd(follower, 0, REMOVED);
      cluster.launch(follower);
      await expectEnd(follower, 'any', REMOVED);
      await cluster.agree();
    }),
  );

  it('exits if it was removed while it was down', { timeout: TEST_MS_MAX }, () =>
    withThree(async (cluster, follower) => {
      const id = await cluster.idOf(follower);
      await follower.stop();
      // For 100 ms its last streams may still count as a sign of life, here as in etcd.
      await cluster.remove(follower, id);
      cluster.launch(follower);
      await expectEnd(follower, 'any', REMOVED);
    }),
  );

  it('does not join with the data directory of another cluster', { timeout: TEST_MS_MAX }, () =>
    withThree(async (cluster, follower) => {
      const old = `${follower.dataDir}.old`;
      for (const member of cluster.members) await member.stop();
      await cp(follower.dataDir, old, { recursive: true });
      for (const member of cluster.members) await member.wipe();
      for (const member of cluster.members) cluster.launch(member, ['--initial-cluster-token=2']);
      await Promise.all(cluster.members.map((member) => member.ready()));
      await follower.stop();
      await follower.wipe();
      await rename(old, follower.dataDir);
      cluster.launch(follower);
      const says = () => /cluster ID mismatch/.test(follower.log);
      await until('it says so', says, SAYS_MS_MAX).catch((error: Error) => {
        throw new Error(`${error.message}\n${follower.tail()}`);
      });
      await cluster.agree(cluster.followersOf(follower));
      expect(follower.log).not.toContain('ready to serve client requests');
    }),
  );

  it(
    'waits, when bootstrapped with a new cluster token, until its peers have the new cluster ID too',
    { timeout: TEST_MS_MAX },
    () =>
      withThree(async (cluster, follower) => {
        const found = async (member: Member): Promise<void> => {
          await member.stop();
          await member.wipe();
          cluster.launch(member, ['--initial-cluster-token=2']);
        };
        await found(follower);
        const says = () => /cluster ID mismatch/.test(follower.log);
        await until('it meets the old cluster', says, SAYS_MS_MAX);
        for (const member of cluster.followersOf(follower)) await found(member);
        await Promise.all(cluster.members.map((member) => member.ready()));
        await cluster.agree(cluster.members);
      }),
  );
});

async function expectEnd(
  member: Member,
  code: number | 'any',
  says: string | RegExp,
  what = '',
): Promise<void> {
  const end = await member.ended(SAYS_MS_MAX).catch((error: Error) => {
    throw new Error(`${what}: ${error.message}\n${member.tail()}`);
  });
  if (typeof says === 'string') expect(member.log, what).toContain(says);
  else expect(member.log, what).toMatch(says);
  expect(end.signal, what).toBeNull();
  // etcd: 0, unless it ends before its listeners are up.
  if (code === 'any') expect([0, 1], what).toContain(end.code);
  else expect(end.code, what).toBe(code);
}

function entries(members: readonly Member[]): readonly string[] {
  return members.map(({ entry }) => entry);
}

function elsewhere(entry: string): string {
  return entry.replace(':2380', ':2390');
}
