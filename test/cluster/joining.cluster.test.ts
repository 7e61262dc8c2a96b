// A member joins a cluster that has no quorum without it. The joiner logs each request that timed
// out, so its log shows whether it waited for its own vote.

import { describe, expect, it } from 'vitest';
import { until } from '../support/until.ts';
import { type Cluster, withCluster } from './support/cluster.ts';
import type { Member } from './support/member.ts';
import { findPrograms, type Program } from './support/programs.ts';

const TEST = { timeout: 120_000 };
const TIMED_OUT = /request timed out|Client\.Timeout|deadline exceeded/;
const { tested, others, ctl } = await findPrograms();
const sameLine = others.filter(({ version }) => version.startsWith('3.7.'));
const pairs = [
  { runs: tested, joins: tested },
  ...sameLine.flatMap((other) => [
    { runs: other, joins: tested },
    { runs: tested, joins: other },
  ]),
];

function timeouts({ log }: Member): string[] {
  return log
    .split('\n')
    .filter((line) => line.includes('failed to reach the peer URL') && TIMED_OUT.test(line));
}

async function bootstrap(cluster: Cluster, programs: readonly Program[]): Promise<Member> {
  await cluster.bootstrap(programs);
  const leader = await cluster.leader();
  await hasVersion(leader, '3.7.0');
  return leader;
}

function hasVersion({ peerUrl }: Member, version: string): Promise<boolean> {
  return until(`the cluster version is ${version}`, async () => {
    const text = await (await fetch(`${peerUrl}/version`)).text();
    return JSON.parse(text).etcdcluster === version;
  });
}

async function add(cluster: Cluster, program: Program): Promise<Member> {
  const joiner = await cluster.newMember(program);
  await cluster.ctl(['member', 'add', joiner.name, `--peer-urls=${joiner.peerUrl}`]);
  cluster.members.push(joiner);
  return joiner;
}

function launch({ members }: Cluster, joiner: Member): void {
  joiner.launch(members.map(({ entry }) => entry).join(), 'existing');
}

describe.each(pairs)('a $joins.label member can join a $runs.label cluster', ({ runs, joins }) => {
  it('as the second voter', TEST, () =>
    withCluster({ ctl }, async (cluster) => {
      await bootstrap(cluster, [runs]);
      expect(timeouts(await cluster.join(joins, false))).toEqual([]);
      await cluster.agree();
    }),
  );

  it('as the third voter, while the second is down', TEST, () =>
    withCluster({ ctl, flags: ['--strict-reconfig-check=false'] }, async (cluster) => {
      const leader = await bootstrap(cluster, [runs, runs]);
      const [down] = cluster.followersOf(leader);
      const joiner = await add(cluster, joins);
      await down?.kill();
      launch(cluster, joiner);
      await joiner.ready();
      // Go's etcd does not say that it lacks a quorum, so one request times out.
      // `src/cluster/first-start.test.ts` checks that its timeout is short.
      expect(timeouts(joiner)).toHaveLength(runs === tested ? 0 : 1);
      await cluster.agree([leader, joiner]);
    }),
  );

  it('during a downgrade only if the quorum needs it, as in etcd', TEST, () =>
    withCluster({ ctl, flags: ['--strict-reconfig-check=false'] }, async (cluster) => {
      const leader = await bootstrap(cluster, [runs]);
      await cluster.ctl(['downgrade', 'enable', '3.6']);
      await hasVersion(leader, '3.6.0');
      expect(timeouts(await cluster.join(joins, false))).toEqual([]);
      const third = await add(cluster, joins);
      launch(cluster, third);
      expect((await third.ended()).code).toBe(1);
      expect(third.log).toContain('incompatible with current running cluster');
    }),
  );
});
