// The settings of Raft, of membership changes and of the checks between members.
import { expect } from 'vitest';
import { featureGatesKind, noFeatureGates } from '../../../src/config/kinds.ts';
import type { Etcd } from '../../../src/index.ts';
import { openTime } from '../../../src/kit/embed/time/time.ts';
import { startCluster } from '../../support/kit.ts';
import { freeAddresses, freeUrl, initialClusterOf } from '../../support/member-flags.ts';
import { mustPost } from '../../support/post.ts';
import { poll, until } from '../../support/until.ts';
import {
  effect,
  mediumEffect,
  noEffect,
  type Observer,
  realTimeEffect,
  type Table,
  testedIn,
} from './entry.ts';
import {
  hasLogged,
  launch,
  logs,
  metric,
  onMember,
  onPair,
  outcomeOf,
  overwrite,
} from './members.ts';

const gates = (text: string) => featureGatesKind.parse(text, noFeatureGates);
const sixSeconds = (etcd: Etcd) => etcd.advance('6s');

async function addUnstarted(etcd: Etcd, isLearner: boolean): Promise<string> {
  return outcomeOf(
    mustPost(etcd, 'cluster/member/add', { peerURLs: [await freeUrl()], isLearner }),
  );
}

const electsBeforeTimeout: Observer = async (setting) => {
  const time = openTime('manual');
  const addresses = await freeAddresses(2);
  const electionTimeout = 10_000;
  const options = { initialCluster: initialClusterOf(addresses), electionTimeout, ...setting };
  const [one, other] = addresses.map(({ name, peerUrl }) =>
    launch({ ...options, name, listenPeerUrls: [peerUrl] }, time.clock),
  );
  await using first = await one;
  await using second = await other;
  expect(await time.during(Promise.all([first?.outcome, second?.outcome]))).toEqual(['ok', 'ok']);
  return time.clock.monotonic() < electionTimeout;
};

const sendsSnapshotAfter20Entries: Observer = async (setting) => {
  const options = { time: 'manual', keepLog: true, snapshotCount: 2, ...setting } as const;
  await using cluster = await startCluster(3, options);
  const leader = await cluster.leader();
  const follower = cluster.member(leader.name === 'm1' ? 'm2' : 'm1');
  cluster.isolate(follower.name);
  await overwrite(leader, 20);
  await cluster.advance(200);
  cluster.heal();
  await until('the follower to catch up', async () => {
    await cluster.advance(100);
    return 'key' in (await follower.dump());
  });
  await follower.client.get('key');
  return hasLogged(cluster, 'applied snapshot');
};

const comparesData: Observer = async (setting) => {
  // The test kit skips the comparison in a cluster that is in memory.
  await using cluster = await startCluster(2, { memory: false, keepLog: true, ...setting });
  await cluster.restart('m2');
  return (await poll(() => hasLogged(cluster, 'has the same keys as a quorum'), 15_000)) ?? false;
};

export const clusterSettings = {
  'heartbeat-interval': mediumEffect(
    onPair(
      async (cluster, leader) => {
        const sentBytes = () => metric(leader, 'etcd_network_peer_sent_bytes_total');
        await cluster.advance('5s');
        const totals = new Set([await sentBytes()]);
        for (let i = 0; i < 6; i++) totals.add(await cluster.advance(100).then(sentBytes));
        return totals.size - 1;
      },
      { electionTimeout: 1500 },
    ),
    [100, 6],
    [300, 2],
  ),
  'election-timeout': mediumEffect(
    onPair(async (cluster, leader) => {
      cluster.isolate(leader.name);
      await cluster.advance('3s');
      return leader.isLeader;
    }),
    [1000, false],
    [5000, true],
  ),
  'initial-election-tick-advance': mediumEffect(electsBeforeTimeout, [true, true], [false, false]),
  'pre-vote': mediumEffect(
    onPair(async (cluster, leader) => {
      const term = async () => (await mustPost(leader, 'maintenance/status')).raftTerm;
      const before = await term();
      cluster.isolate(leader.name);
      await cluster.advance('6s');
      cluster.heal();
      return (await term()) === before ? 'same term' : 'new term';
    }),
    [true, 'same term'],
    [false, 'new term'],
  ),
  'ext-disable-fast-failover': testedIn(
    'test/cluster/sim/fast-failover.medium.test.ts',
    'is not replaced before the election timeout with the settings %j',
  ),
  'snapshot-catchup-entries': mediumEffect(sendsSnapshotAfter20Entries, [10, true], [30, false]),
  'raft-read-timeout': noEffect('The timeouts of peer connections are fixed.'),
  'raft-write-timeout': noEffect('The timeouts of peer connections are fixed.'),

  'strict-reconfig-check': effect(
    onPair((_cluster, leader) => addUnstarted(leader, false)),
    [true, expect.stringContaining('unhealthy cluster')],
    [false, 'ok'],
  ),
  'max-learners': effect(
    onMember(async (etcd) => [await addUnstarted(etcd, true), await addUnstarted(etcd, true)], {
      strictReconfigCheck: false,
    }),
    [1, ['ok', expect.stringContaining('too many learner')]],
    [2, ['ok', 'ok']],
  ),
  'ext-auto-promote-learners': [
    testedIn(
      'src/cluster/auto-promotion.test.ts',
      'the leader does not promote learners if auto-promotion is disabled',
    ),
    testedIn(
      'src/cluster/auto-promotion.test.ts',
      'auto-promotion promotes a learner only once it has caught up',
    ),
  ],

  'corrupt-check-time': effect(
    logs('finished peer corruption check', sixSeconds),
    ['4s', true],
    ['8s', false],
  ),
  'compact-hash-check-time': mediumEffect(
    logs('finished compaction hash check', sixSeconds, {
      featureGates: gates('CompactHashCheck=true'),
    }),
    ['4s', true],
    ['8s', false],
  ),
  'downgrade-check-time': mediumEffect(
    logs('remotes server has mismatching etcd version', async (etcd) => {
      await etcd.advance('1s');
      await mustPost(etcd, 'maintenance/downgrade', { action: 'ENABLE', version: '3.6' });
      await etcd.advance('5s');
    }),
    ['4s', true],
    ['8s', false],
  ),
  'ext-skip-data-check': [
    realTimeEffect(comparesData, [false, true], [true, false]),
    testedIn(
      'test/cluster/sim/operated/data-check.medium.test.ts',
      'serves despite its different data if %s is set',
    ),
  ],
  'feature-gates': [
    effect(
      logs('finished compaction hash check', sixSeconds, { compactHashCheckTime: 4000 }),
      [gates('CompactHashCheck=true'), true],
      [gates('CompactHashCheck=false'), false],
    ),
    effect(
      logs('initial corruption checking passed', (etcd) => etcd.restart()),
      [gates('InitialCorruptCheck=true'), true],
      [gates('InitialCorruptCheck=false'), false],
    ),
  ],
} satisfies Partial<Table>;
