import { beforeEach, describe, expect, it } from 'vitest';
import { recordedLog } from '../../test/support/fake-cluster.ts';
import { EtcdError, errors } from '../base/errors.ts';
import type { MemberId } from '../base/types.ts';
import { parseVersion } from '../base/version.ts';
import { decodeV2Request } from '../codec/v2-request.ts';
import { createLog } from '../log/lines.ts';
import type { PeerVersions } from '../peer/client.ts';
import { commandOf } from '../replica/apply/entry.ts';
import type { Member } from '../replica/apply/members.ts';
import { NO_DOWNGRADE } from '../replica/apply/position.ts';
import {
  ClusterVersion,
  downgradedVersionFor,
  formFor,
  type ReportedVersions,
  versionFor,
} from './cluster-version.ts';

const version = (text: string | null) => (text === null ? null : parseVersion(text));
const census = (cluster: string | null, ...servers: (string | null)[]): ReportedVersions => ({
  cluster: version(cluster),
  servers: ['3.7.5', ...servers].map(version),
});
const SILENT = null;

describe('the request format (v2 or v3) for cluster updates', () => {
  it.each([
    ['v3', census(null)],
    ['v3', census(null, '3.7.0', '3.5.9')],
    ['v2', census(null, '3.7.0', '3.4.23')],
    ['v2', census('3.4.0', '3.4.23')],
    ['v3', census('3.4.0', '3.5.9')],
    ['v2', census('3.4.0', SILENT)],
    ['v2', census(null, '3.4.23', SILENT)],
    ['v3', census('3.5.0', SILENT)],
    [null, census(null, '3.7.5', SILENT)],
    [null, census('3.0.0', '3.7.5', SILENT)],
  ])('is %s when the cluster and member versions are %j', (form, members) => {
    expect(formFor(members)).toBe(form);
  });
});

describe('the cluster version that the leader proposes', () => {
  it.each([
    ['3.7.5', census(null)],
    ['3.6.4', census(null, '3.7.5', '3.6.4')],
    ['3.7.5', census(null, '3.8.0')],
    ['3.0.0', census(null, '3.7.5', SILENT)],
    [null, census('3.6.0', '3.7.5', SILENT)],
    ['3.7.5', census('3.0.0', '3.7.5')],
    ['3.5.9', census('3.4.0', '3.5.9')],
    [null, census('3.7.0', '3.7.5')],
    [null, census('3.7.0', '3.6.4')],
    [null, census('3.4.0', '3.4.23')],
  ])('is %s when the current cluster and member versions are %j', (text, members) => {
    expect(versionFor(members)).toEqual(version(text));
  });
});

describe('choosing the cluster version during a downgrade', () => {
  it.each([
    ['3.6.0', census('3.7.0', '3.7.5')],
    [null, census('3.6.0', '3.6.14')],
    [null, census('3.7.0', SILENT)],
    [null, census(null, '3.7.5')],
    ['cluster-version', census('3.8.0', '3.7.5')],
    ['minimal-server-version', census('3.7.0', '3.6.14')],
  ])(
    'to 3.6 returns %s when the current cluster and member versions are %j',
    (expected, members) => {
      const found = downgradedVersionFor(members, '3.6.0');
      expect('version' in found ? found.version : found.name).toEqual(
        expected?.startsWith('3') === true ? version(expected) : expected,
      );
    },
  );
});

const id = (value: bigint) => value as MemberId;
const member = (of: bigint): Member => ({
  id: id(of),
  name: `m${of}`,
  peerUrls: [`http://10.0.0.${of}:2380`],
  clientUrls: [],
  isLearner: false,
});

/** Responses by URL. A URL without an entry does not respond. */
let answers: Map<string, PeerVersions>;
let asked: string[];
let proposed: unknown[];
let bugs: unknown[];
let now: number;
let verdict: Error | null;
const replica = {
  memberId: id(1n),
  isLeader: true,
  term: 2,
  whenApplied: () => Promise.resolve(),
  state: {
    clusterVersion: '',
    downgradeInfo: NO_DOWNGRADE,
    appliedTerm: 2,
    members: { list: () => [member(1n), member(2n), member(3n)], isRemoved: () => false },
  },
  view() {
    return this.state;
  },
  propose(kind: string, value: unknown) {
    proposed.push({ kind, value });
    return verdict === null ? Promise.resolve(null) : Promise.reject(verdict);
  },
  proposeEncoded(kind: string, encode: (id: bigint) => Uint8Array) {
    proposed.push({ kind, value: commandOf(decodeV2Request(encode(9n))) });
    return Promise.resolve(null);
  },
};

beforeEach(() => {
  [answers, asked, proposed, bugs, now, verdict] = [new Map(), [], [], [], 0, null];
  Object.assign(replica, { isLeader: true, term: 2 });
  Object.assign(replica.state, {
    clusterVersion: '',
    downgradeInfo: NO_DOWNGRADE,
    appliedTerm: 2,
    members: { list: () => [member(1n), member(2n), member(3n)], isRemoved: () => false },
  });
});

function newClusterVersion(more: object = {}): ClusterVersion {
  return new ClusterVersion({
    replica: replica as never,
    peers: {
      version: (url, timeoutMs) => {
        asked.push(`${url} ${timeoutMs}`);
        const answer = answers.get(url);
        return answer === undefined ? Promise.reject(new Error('no')) : Promise.resolve(answer);
      },
    },
    remotes: [],
    requestTimeoutMs: 7000,
    monotonic: () => now,
    log: createLog({ level: 'info', format: 'json', outputs: [], write: () => undefined }),
    ...more,
  });
}

function says(of: number, server: string, cluster = 'not_decided'): void {
  answers.set(`http://10.0.0.${of}:2380`, { server, cluster });
}

const settle = () => new Promise((resolve) => setImmediate(resolve));
const set = (ver: string) => ({ kind: 'clusterVersionSet', value: { ver } });

async function publish(
  versions: ClusterVersion,
  attributes: Parameters<ClusterVersion['publish']>[1],
): Promise<boolean> {
  const form = await versions.publishForm();
  if (form !== null) await versions.publish(form, attributes);
  return form !== null;
}

it('a member waits for the other initial members before it chooses v2 or v3 to publish its attributes', async () => {
  says(2, '3.4.23');
  const { members } = replica.state;
  replica.state.members = { ...members, list: () => [] };
  const whenApplied = async () => Object.assign(replica.state, { members });
  const versions = newClusterVersion({ replica: { ...replica, whenApplied } });
  await publish(versions, { name: 'm1', clientUrls: [] });
  expect(proposed).toMatchObject([{ kind: 'normal' }]);
});

it.each([
  { hasData: true, jointChanges: true, expected: [] },
  { hasData: false, jointChanges: true, expected: [set('3.7.0')] },
  { hasData: true, jointChanges: false, expected: [set('3.7.0')] },
])(
  'the cluster version stays at 3.4 only if v2 data exists and no member runs a newer Go etcd (case %j)',
  async (row) => {
    const response = { server: '3.7.5', cluster: '3.4.0', jointChanges: row.jointChanges };
    const state = { ...replica.state, clusterVersion: '3.4.0', v2: { hasData: row.hasData } };
    const peers = { version: async () => response };
    await newClusterVersion({ replica: { ...replica, state }, peers }).decide();
    expect(proposed).toEqual(row.expected);
  },
);

describe('the leader', () => {
  const tick = async (versions: ClusterVersion, ms: number): Promise<void> => {
    now += ms;
    versions.tick(now)?.catch((error: unknown) => bugs.push(error));
    await settle();
  };

  it('sets the cluster version after a commit in its term, then polls every 4 s', async () => {
    says(2, '3.7.5');
    says(3, '3.6.4');
    const versions = newClusterVersion();
    replica.state.appliedTerm = 1;
    await tick(versions, 100);
    expect(asked).toEqual([]);
    replica.state.appliedTerm = 2;
    await tick(versions, 100);
    expect(proposed).toEqual([set('3.6.0')]);
    replica.state.clusterVersion = '3.6.0';
    says(3, '3.7.5');
    await tick(versions, 3900);
    expect(proposed).toHaveLength(1);
    await tick(versions, 100);
    expect(proposed).toEqual([set('3.6.0'), set('3.7.0')]);
    replica.state.clusterVersion = '3.7.0';
    await tick(versions, 4000);
    expect(proposed).toHaveLength(2);
    replica.term = 3;
    replica.state.appliedTerm = 3;
    asked.length = 0;
    await tick(versions, 100);
    expect(asked).toHaveLength(2);
  });

  it('is the only member that polls its peers for their versions', async () => {
    replica.isLeader = false;
    await tick(newClusterVersion(), 5000);
    expect(asked).toEqual([]);
  });

  it('waits briefly for an unresponsive member, then sets the minimum version', async () => {
    says(2, '3.7.5');
    const versions = newClusterVersion();
    await tick(versions, 100);
    await tick(versions, 800);
    expect(proposed).toEqual([]);
    await tick(versions, 200);
    expect(proposed).toEqual([set('3.0.0')]);
    replica.state.clusterVersion = '3.0.0';
    says(3, '3.7.5');
    await tick(versions, 4000);
    expect(proposed.at(-1)).toEqual(set('3.7.0'));
  });

  it('proposes the cluster version as a v2 request if a member runs etcd 3.4', async () => {
    says(2, '3.4.23');
    says(3, '3.5.9');
    await tick(newClusterVersion(), 100);
    expect(proposed).toEqual([
      { kind: 'normal', value: { case: 'clusterVersionSet', value: { ver: '3.4.0' } } },
    ]);
  });

  it('logs cluster version changes, as every member does', async () => {
    replica.isLeader = false;
    const { log, lines } = recordedLog();
    const versions = newClusterVersion({ log });
    await tick(versions, 100);
    expect(lines).toEqual([]);
    replica.state.clusterVersion = '3.4.0';
    await tick(versions, 100);
    await tick(versions, 100);
    replica.state.clusterVersion = '3.7.0';
    await tick(versions, 100);
    expect(lines.map(({ msg, level, ...fields }) => [msg, fields])).toEqual([
      ['set initial cluster version', { 'cluster-version': '3.4' }],
      ['enabled capabilities for version', { 'cluster-version': '3.4' }],
      ['updated cluster version', { from: '3.4', to: '3.7' }],
      ['enabled capabilities for version', { 'cluster-version': '3.7' }],
    ]);
  });

  it('lowers the cluster version for a downgrade, and raises it when the downgrade is cancelled', async () => {
    says(2, '3.7.5');
    says(3, '3.7.0');
    const { log, lines } = recordedLog();
    const versions = newClusterVersion({ log });
    Object.assign(replica.state, {
      clusterVersion: '3.7.0',
      downgradeInfo: { enabled: true, targetVersion: '3.6.0' },
    });
    await tick(versions, 100);
    expect(proposed).toEqual([set('3.6.0')]);
    replica.state.clusterVersion = '3.6.0';
    await tick(versions, 4000);
    expect(proposed).toHaveLength(1);
    const told = lines.map(({ msg, level, ...fields }) => [msg, fields]);
    expect(told).toContainEqual([
      'The server is ready to downgrade',
      { 'target-version': '3.6.0', 'server-version': '3.7.5' },
    ]);
    expect(told).toContainEqual([
      'updating cluster version using v3 API',
      { from: '3.7', to: '3.6' },
    ]);
    replica.state.downgradeInfo = NO_DOWNGRADE;
    await tick(versions, 4000);
    expect(proposed).toEqual([set('3.6.0'), set('3.7.0')]);
  });

  it('logs why a downgrade target is invalid', async () => {
    says(2, '3.7.5');
    says(3, '3.5.9');
    const { log, lines } = recordedLog();
    Object.assign(replica.state, {
      clusterVersion: '3.7.0',
      downgradeInfo: { enabled: true, targetVersion: '3.6.0' },
    });
    await tick(newClusterVersion({ log }), 100);
    expect(proposed).toEqual([]);
    expect(lines.slice(-2)).toEqual([
      {
        level: 'error',
        msg: 'Cannot downgrade from minimal-server-version to downgrade-target',
        'downgrade-target': '3.6.0',
        'minimal-server-version': '3.5.9',
      },
      {
        level: 'error',
        msg: 'Failed to monitor cluster version',
        error: 'invalid downgrade target',
      },
    ]);
  });

  it('tolerates a failed cluster version proposal, but propagates other errors', async () => {
    says(2, '3.7.5');
    says(3, '3.7.5');
    verdict = errors.timeout;
    expect(verdict).toBeInstanceOf(EtcdError);
    const versions = newClusterVersion();
    await tick(versions, 100);
    expect(bugs).toEqual([]);
    verdict = new Error('bug');
    await tick(versions, 4000);
    expect(bugs).toEqual([verdict]);
  });

  it('tries the second peer URL when the first does not respond', async () => {
    const peerUrls = ['http://10.0.0.8:2380', 'http://10.0.0.2:2380'];
    const list = [member(1n), { ...member(2n), peerUrls }];
    replica.state.members.list = () => list;
    says(2, '3.7.5');
    await newClusterVersion().decide();
    expect(proposed).toEqual([set('3.7.0')]);
    expect(asked).toEqual(['http://10.0.0.8:2380 1000', 'http://10.0.0.2:2380 1000']);
  });

  it('of a single-member cluster proposes the cluster version only once, despite a concurrent timer tick', async () => {
    replica.state.members.list = () => [member(1n)];
    const versions = newClusterVersion();
    await Promise.all([versions.tick(100), versions.decide(), versions.decide()]);
    expect(proposed).toEqual([set('3.7.0')]);
  });
});

describe('publishing member attributes', () => {
  const attributes = { name: 'm1', clientUrls: ['http://10.0.0.1:2379'] };
  const value = { memberId: 1n, memberAttributes: attributes };

  it('polls no peer if the cluster version rules out 3.4', async () => {
    replica.state.clusterVersion = '3.5.0';
    expect(await publish(newClusterVersion(), attributes)).toBe(true);
    expect(asked).toEqual([]);
    expect(proposed).toEqual([{ kind: 'clusterMemberAttrSet', value }]);
  });

  it('uses a v2 request if members run etcd 3.4, even if they do not respond', async () => {
    const older = { kind: 'normal', value: { case: 'clusterMemberAttrSet', value } };
    says(2, '3.4.23');
    expect(await publish(newClusterVersion(), attributes)).toBe(true);
    expect(proposed).toEqual([older]);
    says(2, '3.5.9', '3.4.0');
    expect(await publish(newClusterVersion(), attributes)).toBe(true);
    expect(proposed).toEqual([older, older]);
  });

  it('waits only briefly for an unresponsive member', async () => {
    says(2, '3.7.5');
    const versions = newClusterVersion();
    expect(await publish(versions, attributes)).toBe(false);
    now = 1000;
    expect(await publish(versions, attributes)).toBe(true);
    expect(proposed).toEqual([{ kind: 'clusterMemberAttrSet', value }]);
  });

  it("polls the existing cluster's peers for their versions while a joining member's own list is empty", async () => {
    replica.state.members.list = () => [];
    const remotes = [member(1n), member(2n)].map((each) => ({
      id: each.id,
      peerUrls: each.peerUrls,
    }));
    says(2, '3.7.5', '3.7.0');
    expect(await publish(newClusterVersion({ remotes }), attributes)).toBe(true);
    expect(asked).toEqual(['http://10.0.0.2:2380 1000']);
  });
});
