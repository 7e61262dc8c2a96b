import { beforeEach, describe, expect, it } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import type { ClusterId, MemberId } from '../base/types.ts';
import { configFromOptions, type GivenSettings } from '../config/options.ts';
import { createLog } from '../log/lines.ts';
import type { PeerMembers, PeerRequests, PeerVersions } from '../peer/client.ts';
import type { Member } from '../replica/apply/members.ts';
import { BootstrapError } from '../replica/bootstrap/bootstrap.ts';
import { chooseStart } from './first-start.ts';

/** The member IDs that etcd computes for the token `etcd-cluster`. */
const [ID1, ID2, ID3] = [0x3ebc01aec68d6d70n, 0xee274cacce804b21n, 0xfe9c64eaf3991d47n].map(
  (id) => id as MemberId,
) as [MemberId, MemberId, MemberId];
const CLUSTER = 0xcd11e86392339c47n as ClusterId;
const url = (host: number | string): string => `http://10.0.0.${host}:2380`;
const three = `m1=${url(1)},m2=${url(2)},m3=${url(3)}`;

const member = (id: MemberId, host: number | string, more: Partial<Member> = {}): Member => ({
  id,
  name: '',
  peerUrls: [url(host)],
  clientUrls: [],
  isLearner: false,
  ...more,
});

const running = (id: MemberId, host: number, name: string): Member =>
  member(id, host, { name, clientUrls: [`http://10.0.0.${host}:2379`] });

/** Responses by URL. A URL without an entry does not respond. */
let members: Map<string, PeerMembers>;
let versions: Map<string, PeerVersions>;
let downgrades: Map<string, boolean>;
let names: Map<string, string>;
let asked: string[];
let lines: Record<string, unknown>[];
let clock: HandClock;

const answer =
  <T>(table: Map<string, T>, what: string) =>
  (peerUrl: string, timeoutMs: number): Promise<T> => {
    asked.push(`${what} ${peerUrl} ${timeoutMs}`);
    const value = table.get(peerUrl);
    return value === undefined ? Promise.reject(new Error('refused')) : Promise.resolve(value);
  };

beforeEach(() => {
  [members, versions, downgrades, names] = [new Map(), new Map(), new Map(), new Map()];
  [asked, lines] = [[], []];
  clock = new HandClock();
});

function start(options: GivenSettings) {
  const base = {
    name: 'm1',
    dataDir: 'd',
    initialAdvertisePeerUrls: [url(1)],
    initialCluster: three,
  };
  const { config } = configFromOptions({ ...base, ...options });
  const peers: PeerRequests = {
    members: answer(members, 'members'),
    version: answer(versions, 'version'),
    downgradeEnabled: answer(downgrades, 'downgrade'),
  };
  const write = (line: string): void => {
    lines.push(JSON.parse(line));
  };
  return chooseStart({
    config,
    peers,
    requestTimeoutMs: 7000,
    resolve: (host) => {
      const address = names.get(host);
      if (address === undefined) return Promise.reject(new Error(`lookup ${host}: no such host`));
      return Promise.resolve(address);
    },
    signal: new AbortController().signal,
    clock,
    log: createLog({ level: 'info', format: 'json', outputs: [], write }),
  });
}

async function problemOf(options: GivenSettings): Promise<string> {
  const error: unknown = await start(options).then(
    () => new Error('started'),
    (reason: unknown) => reason,
  );
  expect(error).toBeInstanceOf(BootstrapError);
  return (error as Error).message;
}

describe('bootstrapping a new cluster', () => {
  it('succeeds when no peer responds', async () => {
    const begun = await start({});
    expect(begun).toMatchObject({ kind: 'new', name: 'm1', clusterToken: 'etcd-cluster' });
    expect(asked).toEqual([`members ${url(2)} 1000`, `members ${url(3)} 1000`]);
  });

  it('succeeds when peers do not list this member as started', async () => {
    members.set(url(2), { clusterId: CLUSTER, members: [member(ID1, 1), member(ID2, 2)] });
    await expect(start({})).resolves.toMatchObject({ kind: 'new' });
    const other = member(ID2, 2, { clientUrls: ['http://10.0.0.2:2379'] });
    members.set(url(2), { clusterId: CLUSTER, members: [member(ID1, 1), other] });
    await expect(start({})).resolves.toMatchObject({ kind: 'new' });
  });

  it('fails if a listed peer runs a cluster without this member, but not if that never served', async () => {
    const waiting = member(ID2, 2, { name: 'm2' });
    members.set(url(2), { clusterId: CLUSTER, members: [waiting, member(ID3, 3)] });
    await expect(start({})).resolves.toMatchObject({ kind: 'new' });
    members.set(url(2), { clusterId: CLUSTER, members: [running(ID2, 2, 'm2')] });
    await expect(start({})).rejects.toThrow(
      /runs a cluster without this member.*member add.*correct --initial-cluster/,
    );
  });

  it.each([
    ['another name', [running(ID2, 2, 'scratch')]],
    ['the name of another entry', [running(ID2, 2, 'm3')]],
    ['another name, beside a member with that name', [running(ID2, 2, 'a'), running(ID3, 9, 'm2')]],
  ])('succeeds if a listed host runs an etcd with %s', async (_, list) => {
    members.set(url(2), { clusterId: CLUSTER, members: list });
    await expect(start({})).resolves.toMatchObject({ kind: 'new' });
  });

  it('an unrelated etcd that responds first does not hide a peer that knows this member', async () => {
    members.set(url(2), { clusterId: CLUSTER, members: [running(ID2, 2, 'scratch')] });
    const renamed = [running(ID1, 1, 'm1'), running(ID3, 3, 'renamed')];
    members.set(url(3), { clusterId: CLUSTER, members: renamed });
    expect(await problemOf({})).toBe('member 3ebc01aec68d6d70 has already been bootstrapped');
  });

  it('fails if the member has already been bootstrapped', async () => {
    const self = member(ID1, 1, { name: 'm1', clientUrls: ['http://10.0.0.1:2379'] });
    members.set(url(3), { clusterId: CLUSTER, members: [self, member(ID3, 3)] });
    expect(await problemOf({})).toBe('member 3ebc01aec68d6d70 has already been bootstrapped');
  });

  it('queries no peer in a single-member cluster', async () => {
    await start({ initialCluster: `m1=${url(1)}` });
    expect(asked).toEqual([]);
  });

  it('accepts an advertised host name that resolves to the listed address', async () => {
    const initialCluster = `m1=http://one.example:2380,m2=${url(2)}`;
    names.set('one.example', '10.0.0.1');
    const begun = await start({ initialCluster });
    expect(begun).toMatchObject({
      initialCluster: [{ name: 'm1', peerUrls: ['http://one.example:2380'] }, { name: 'm2' }],
    });
  });

  it.each([
    [{ name: 'm4' }, 'couldn\'t find local name "m4" in the initial cluster configuration'],
    [
      { initialAdvertisePeerUrls: [url(9)] },
      '--initial-cluster has m1=http://10.0.0.1:2380 but missing from ' +
        '--initial-advertise-peer-urls=http://10.0.0.9:2380 (resolved urls: ' +
        '"http://10.0.0.9:2380" != "http://10.0.0.1:2380")',
    ],
    [
      { initialCluster: `m1=${url(1)},m2=${url(1)}` },
      'initial cluster m1=http://10.0.0.1:2380,m2=http://10.0.0.1:2380 has duplicate url',
    ],
  ])('rejects %s', async (options, problem) => {
    expect(await problemOf(options)).toBe(problem);
  });
});

describe('joining an existing cluster', () => {
  const existing = { initialClusterState: 'existing' } as const;
  const NEW_ID = 0xffff_ffff_ffff_fff7n as MemberId;

  beforeEach(() => {
    // The member was added at run time, so its ID differs from an initial member's.
    const list = [member(ID3, 3), member(NEW_ID, 1), member(ID2, 2, { name: 'm2' })];
    for (const host of [2, 3]) {
      members.set(url(host), { clusterId: CLUSTER, members: list });
      versions.set(url(host), { server: '3.7.1', cluster: '3.7.0' });
      downgrades.set(url(host), false);
    }
  });

  it('gets the member ID and the cluster ID from peers', async () => {
    expect(await start(existing)).toEqual({
      kind: 'existing',
      clusterId: CLUSTER,
      memberId: NEW_ID,
      remotes: [
        { id: ID2, peerUrls: [url(2)] },
        { id: ID3, peerUrls: [url(3)] },
        { id: NEW_ID, peerUrls: [url(1)] },
      ],
    });
    expect(asked).toEqual([
      `members ${url(2)} 10000`,
      `version ${url(2)} 7000`,
      `version ${url(3)} 7000`,
      `downgrade ${url(2)} 7000`,
    ]);
  });

  it('treats the WAL as lost if the peers know that the member has run', async () => {
    const started = (host: number) => ({ name: `m${host}`, clientUrls: [url(host)] });
    const list = [NEW_ID, ID2, ID3].map((id, i) => member(id, i + 1, started(i + 1)));
    members.set(url(2), { clusterId: CLUSTER, members: list });
    expect(await start(existing)).toMatchObject({ memberId: NEW_ID, hasLostWal: true });
  });

  it('tries peers in order, and logs those that do not respond', async () => {
    members.delete(url(2));
    await expect(start(existing)).resolves.toMatchObject({ memberId: NEW_ID });
    const warning = { msg: 'failed to get cluster response', address: `${url(2)}/members` };
    expect(lines).toMatchObject([warning]);
  });

  it('skips a peer whose member list is still empty', async () => {
    members.set(url(2), { clusterId: CLUSTER, members: [] });
    await expect(start(existing)).resolves.toMatchObject({ memberId: NEW_ID });
  });

  it('fails if no peer returns a member list', async () => {
    members.clear();
    expect(await problemOf(existing)).toBe(
      'cannot fetch cluster info from peer urls: ' +
        'could not retrieve cluster information from the given URLs',
    );
    members.set(url(2), { clusterId: CLUSTER, members: [] });
    expect(await problemOf(existing)).toBe(
      'cannot fetch cluster info from peer urls: ' +
        'failed to get raft cluster member(s) from the given URLs',
    );
  });

  it('fails if the member count differs from --initial-cluster', async () => {
    members.set(url(2), { clusterId: CLUSTER, members: [member(ID2, 2)] });
    expect(await problemOf(existing)).toBe(
      'error validating peerURLs {ClusterID:cd11e86392339c47 Members:[&{ID:ee274cacce804b21 ' +
        'RaftAttributes:{PeerURLs:[http://10.0.0.2:2380] IsLearner:false} ' +
        'Attributes:{Name: ClientURLs:[]}}] RemovedMemberIDs:[]}: member count is unequal',
    );
  });

  it('fails if a member matches no peer URL in --initial-cluster', async () => {
    const list = [member(ID2, 2), member(ID3, 7), member(NEW_ID, 1)];
    members.set(url(2), { clusterId: CLUSTER, members: list });
    const problem = await problemOf(existing);
    expect(problem).toContain(
      ': PeerURLs: no match found for existing member ' +
        '(fe9c64eaf3991d47, [http://10.0.0.7:2380]), ' +
        'last resolver error (resolved urls: "http://10.0.0.7:2380" != "http://10.0.0.',
    );
  });

  it('retries DNS lookups', async () => {
    const initialCluster = `m1=${url(1)},m2=${url(2)},m3=http://three.example:2380`;
    const starting = start({ ...existing, initialCluster });
    await clock.settle();
    await clock.advance(3000);
    names.set('three.example', '10.0.0.3');
    await clock.advance(1000);
    await expect(starting).resolves.toMatchObject({ memberId: NEW_ID });
    names.clear();
    let problem = '';
    const failing = problemOf({ ...existing, initialCluster }).then((text) => {
      problem = text;
    });
    await clock.settle();
    await clock.advance(29_500);
    expect(problem).toBe('');
    await clock.advance(1000);
    await failing;
    expect(problem).toContain('no match found for existing member (fe9c64eaf3991d47');
  });

  it.each([
    ['3.8.0', 'too high', { 'maximum-cluster-version-supported': '3.7.0' }],
    ['2.3.0', 'too low', { 'minimum-cluster-version-supported': '3.0.0' }],
  ])('rejects the incompatible cluster version %s', async (cluster, side, limit) => {
    versions.set(url(3), { server: cluster, cluster });
    expect(await problemOf(existing)).toBe('incompatible with current running cluster');
    const msg = `cluster version of remote member is not compatible; ${side}`;
    expect(lines).toMatchObject([{ msg, 'remote-member-cluster-version': cluster, ...limit }]);
  });

  it('requires one peer to report the cluster version', async () => {
    versions.set(url(2), { server: '3.7.1', cluster: 'not_decided' });
    await expect(start(existing)).resolves.toMatchObject({ memberId: NEW_ID });
    versions.delete(url(3));
    expect(await problemOf(existing)).toBe('incompatible with current running cluster');
  });

  it('during a downgrade requires a server one minor version below the cluster', async () => {
    downgrades.set(url(2), true);
    expect(await problemOf(existing)).toBe('incompatible with current running cluster');
    for (const host of [2, 3]) versions.set(url(host), { server: '3.8.0', cluster: '3.8.0' });
    await expect(start(existing)).resolves.toMatchObject({ memberId: NEW_ID });
    // The first response decides the downgrade status.
    downgrades.delete(url(2));
    expect(await problemOf(existing)).toBe('incompatible with current running cluster');
  });

  describe('whose quorum may depend on the joining member', () => {
    const incompatible = 'incompatible with current running cluster';
    const two = { ...existing, initialCluster: `m1=${url(1)},m2=${url(2)}` };
    const downgradeRequests = () => asked.filter((request) => request.startsWith('downgrade'));
    const setMembers = (...list: Member[]) =>
      members.set(url(2), { clusterId: CLUSTER, members: list });

    it('does not ask the only other voter, or a learner, for the downgrade status', async () => {
      setMembers(member(ID2, 2), member(NEW_ID, 1));
      await expect(start(two)).resolves.toMatchObject({ memberId: NEW_ID });
      setMembers(member(ID2, 2), member(ID3, 3, { isLearner: true }), member(NEW_ID, 1));
      await expect(start(existing)).resolves.toMatchObject({ memberId: NEW_ID });
      expect(downgradeRequests()).toEqual([]);
    });

    it('asks the only voter for the downgrade status if the joining member is a learner', async () => {
      setMembers(member(ID2, 2), member(NEW_ID, 1, { isLearner: true }));
      downgrades.set(url(2), true);
      expect(await problemOf(two)).toBe(incompatible);
      expect(downgradeRequests()).toEqual([`downgrade ${url(2)} 7000`]);
    });

    it.each(['2.3.0', '3.8.0', '3.9.0'])(
      'rejects the incompatible cluster version %s',
      async (cluster) => {
        setMembers(member(ID2, 2), member(NEW_ID, 1));
        versions.set(url(2), { server: cluster, cluster });
        downgrades.clear();
        expect(await problemOf(two)).toBe(incompatible);
      },
    );

    it('requests the downgrade status with a short timeout if too few voters respond', async () => {
      versions.delete(url(3));
      downgrades.set(url(2), true);
      expect(await problemOf(existing)).toBe(incompatible);
      expect(downgradeRequests()).toEqual([`downgrade ${url(2)} 1000`]);
      // The worst case: the response is late, and a member of the old version joins a downgrade.
      downgrades.clear();
      await expect(start(existing)).resolves.toMatchObject({ memberId: NEW_ID });
    });

    it('requests the downgrade status with the full timeout if only a downgrade would permit the join', async () => {
      versions.delete(url(3));
      versions.set(url(2), { server: '3.8.0', cluster: '3.8.0' });
      downgrades.set(url(2), true);
      await expect(start(existing)).resolves.toMatchObject({ memberId: NEW_ID });
      expect(downgradeRequests()).toEqual([`downgrade ${url(2)} 7000`]);
    });
  });

  it('enforces the local --max-learners', async () => {
    const learner = { isLearner: true };
    const list = [member(ID2, 2), member(ID3, 3, learner), member(NEW_ID, 1, learner)];
    members.set(url(2), { clusterId: CLUSTER, members: list });
    expect(await problemOf(existing)).toBe('membership: too many learner members in cluster');
    await expect(start({ ...existing, maxLearners: 2 })).resolves.toBeTruthy();
  });

  it('requires the local name in --initial-cluster', async () => {
    expect(await problemOf({ ...existing, name: 'm4' })).toContain('local name "m4"');
  });
});
