import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { LoneReplica } from '../../../test/support/lone-replica.ts';
import { walEntries } from '../../../test/support/wal-entries.ts';
import { hexId, type MemberId } from '../../base/types.ts';
import { decodeConfChange } from '../../codec/raftpb.ts';
import type { Entry } from '../../raft/messages.ts';
import type { Peers } from '../../raft/peers.ts';
import { BootstrapError } from './bootstrap-error.ts';
import { bootstrapLog } from './new-cluster.ts';

/** One URL each; ids as etcd gives them for the token `etcd-cluster`. */
const three = {
  name: 'm2',
  clusterToken: 'etcd-cluster',
  initialCluster: [
    { name: 'm3', peerUrls: ['http://10.0.0.3:2380'] },
    { name: 'm1', peerUrls: ['http://10.0.0.1:2380'] },
    { name: 'm2', peerUrls: ['http://10.0.0.2:2380'] },
  ],
};

describe('the initial log of a new cluster', () => {
  it('begins with one committed entry per member, in order of ids', () => {
    const { metadata, entries, hardState } = bootstrapLog(three);
    expect(hexId(metadata.clusterId)).toBe('cd11e86392339c47');
    expect(hexId(metadata.memberId)).toBe('ee274cacce804b21');
    expect(hardState).toEqual({ term: 1, vote: null, commit: 3 });
    expect(entries.map(({ type, term, index }) => [type, term, index])).toEqual([
      ['conf-change', 1, 1],
      ['conf-change', 1, 2],
      ['conf-change', 1, 3],
    ]);
    const changes = entries.map(({ data }) => decodeConfChange(data));
    expect(changes.map(({ nodeId }) => nodeId && hexId(nodeId))).toEqual([
      '3ebc01aec68d6d70',
      'ee274cacce804b21',
      'fe9c64eaf3991d47',
    ]);
    expect(Buffer.from(changes[0]?.context ?? []).toString()).toBe(
      '{"id":4520489976140230000,"peerURLs":["http://10.0.0.1:2380"],"name":"m1"}',
    );
  });

  it('is identical on every member, regardless of the order in --initial-cluster', () => {
    const other = { ...three, name: 'm1', initialCluster: [...three.initialCluster].reverse() };
    expect(bootstrapLog(other).entries).toEqual(bootstrapLog(three).entries);
    expect(bootstrapLog(other).metadata.clusterId).toBe(bootstrapLog(three).metadata.clusterId);
  });

  it.each([
    ['etcd-cluster', 'http://127.0.0.1:45280', 'a0c1ff4024528650', '1f54c1f77ec83c13'],
    ['etcd', 'https://127.0.0.1:45280', '79ee2c53d8a9fdc2', 'ae00a80b8eb48387'],
  ])(
    'has the same member and cluster IDs as in etcd for the token %s and peer URL %s',
    (clusterToken, url, memberId, clusterId) => {
      const initialCluster = [{ name: 'one', peerUrls: [url] }];
      const { metadata } = bootstrapLog({ name: 'one', clusterToken, initialCluster });
      expect(hexId(metadata.memberId)).toBe(memberId);
      expect(hexId(metadata.clusterId)).toBe(clusterId);
    },
  );

  it('rejects a local name that is not in the initial cluster', () => {
    const nameless = { ...three, name: 'm4' };
    expect(() => bootstrapLog(nameless)).toThrow(
      'couldn\'t find local name "m4" in the initial cluster configuration',
    );
  });

  it('rejects duplicate member IDs', () => {
    const twice = [...three.initialCluster, { name: 'm4', peerUrls: ['http://10.0.0.1:2380'] }];
    expect(() => bootstrapLog({ ...three, initialCluster: twice })).toThrow('identical ID');
  });
});

describe('the WAL of etcd 3.7.1', () => {
  it('begins with the same bytes as the initial entries of etcd-node', () => {
    const segment = readFileSync(
      'test/fixtures/wal/founding/0000000000000000-0000000000000000.wal',
    );
    const { entries, metadata } = bootstrapLog({
      name: 'a&b',
      clusterToken: 'tok',
      initialCluster: [
        { name: 'a&b', peerUrls: ['http://127.0.0.1:24381'] },
        { name: 'm2', peerUrls: ['http://127.0.0.1:24382', 'http://localhost:24382'] },
        { name: 'm3', peerUrls: ['http://127.0.0.1:24383'] },
      ],
    });
    const theirs = walEntries(segment).slice(0, 4);
    expect(entries.map(plain)).toEqual(theirs.slice(0, 3).map(plain));
    expect(theirs[3]?.term).toBeGreaterThan(1);
    expect(hexId(metadata.memberId)).toBe('ab6a52b5594cda18');
  });
});

function plain({ type, term, index, data }: Entry): string {
  return `${type} ${term} ${index} ${Buffer.from(data).toString('hex')}`;
}

const [A, B] = [0xan as MemberId, 0xbn as MemberId];

const silent: Peers = {
  start() {},
  send() {},
  sendSnapshot: () => Promise.resolve(false),
  setMembers() {},
  activeSinceMs: () => null,
  linkTo: () => 'open',
  checksProposalTerms: () => false,
  close: () => Promise.resolve(),
};

const ofThree = {
  kind: 'new',
  name: 'm2',
  clusterToken: 'etcd-cluster',
  initialCluster: [1, 2, 3].map((i) => ({ name: `m${i}`, peerUrls: [`http://10.0.0.${i}:2380`] })),
} as const;

describe('--force-new-cluster', () => {
  it('recovers from quorum loss as a single member, and persists across a restart', async () => {
    const options = { start: ofThree, peers: silent };
    const lone = await LoneReplica.start(options);
    await lone.clock.advance(5000);
    expect(lone.replica.isLeader).toBe(false);
    expect(lone.state.members.list()).toHaveLength(3);
    await lone.restart({ peers: silent, settings: { forceNewCluster: true } });
    expect(lone.started.forced).toMatchObject({ foundCommit: 3 });
    await expect(lone.whileRunning(lone.put('a', 'kept'))).resolves.toBeTruthy();
    const { members } = lone.state;
    expect(members.list().map(({ name }) => name)).toEqual(['m2']);
    expect(members.removed().size).toBe(2);

    await lone.restart({ peers: silent });
    await expect(lone.whileRunning(lone.put('b'))).resolves.toBeTruthy();
    expect(lone.value('a')).toContain('kept');
    expect(lone.replica.confState.voters).toEqual([lone.replica.memberId]);
    await lone.close();
  });
});

describe('a joining member', () => {
  const joining = {
    kind: 'existing',
    clusterId: 0xcd11_e863_9233_9c47n as never,
    memberId: B,
    remotes: [{ id: A, peerUrls: ['http://10.0.0.1:2380'] }],
  } as const;

  it('keeps an empty log and its IDs across a restart', async () => {
    const lone = await LoneReplica.start({ start: joining, peers: silent });
    await lone.clock.advance(5000);
    expect(lone.started).toMatchObject({ memberId: B, remotes: joining.remotes, restarted: false });
    expect(lone.replica.raftStatus().last).toBe(0);
    await lone.restart({ peers: silent });
    await lone.clock.advance(5000);
    expect(lone.started).toMatchObject({ memberId: B, clusterId: joining.clusterId, remotes: [] });
    expect(lone.replica).toMatchObject({ isLeader: false, term: 0 });
    await lone.close();
  });

  it('rejects --force-new-cluster before it has received anything', async () => {
    const lone = await LoneReplica.start({ start: joining, peers: silent });
    const alone = lone.restart({ settings: { forceNewCluster: true } });
    await expect(alone).rejects.toThrow(BootstrapError);
  });
});
