// `Joiner` against a scripted cluster, with manual time. test/cluster/ext-join.cluster.test.ts runs real ones.

import { describe, expect, it } from 'vitest';
import {
  CHANGES,
  expectJoinToResume,
  FOREIGN,
  KINDS,
  memberAt,
  SEGMENT,
  WAL_DIR,
  World,
} from '../../../test/support/join-world.ts';
import { errors } from '../../base/errors.ts';
import type { ClusterId, MemberId } from '../../base/types.ts';
import { Wal } from '../../wal/wal.ts';
import { JoinFiles } from './files.ts';
import type { Occupant } from './membership.ts';

it('a damaged member finishes joining, and keeps its old data, after a power loss at any step', () =>
  expectJoinToResume('a damaged member', 'a power loss'));

describe.each(Object.entries(KINDS))('with --ext-join, %s', (kind, create) => {
  it('joins even if the first response to each membership change is lost', async () => {
    const world = await create();
    const lost = new Set<string>();
    world.onCall = (method, isApplied) => {
      if (!isApplied || !CHANGES.test(method) || lost.has(method)) return;
      lost.add(method);
      throw errors.timeout;
    };
    await world.start();
    await world.expectJoined();
    expect(lost.size).toBe(kind === 'a new member' ? 2 : 3);
  });

  it.each([
    ['3.3.15', '3.0.0'],
    ['3.4.23', '3.3.0'],
  ])(
    'refuses to join etcd %s at cluster version %s, which has no learners',
    async (version, clusterVersion) => {
      const world = Object.assign(await create(), { version, clusterVersion });
      await expect(world.start()).rejects.toThrow(/etcd 3\.3\.\d+ has no learners/);
      await world.expectUnchanged();
    },
  );

  it.each([0n, 1n])(
    'removes no member and does not become a voter while %i of two voters can reach it',
    async (last) => {
      const world = await create();
      world.reaches = ({ id }) => id <= last;
      await expect(world.start()).rejects.toBe(errors.stopped);
      expect(world.reasons.join()).toContain('do not reach this process');
      if (kind === 'a new member')
        expect(world.changes).toEqual(['MemberAdd https://10.0.0.2:2379']);
      else await world.expectUnchanged();
      world.reaches = () => true;
      await world.start();
      await world.expectJoined();
    },
  );

  it.each([[[]], [['https://etcd:2379']]])(
    "joins by trying every address of the endpoint's host name (advertised client URLs: %j)",
    async (advertiseClientUrls) => {
      const world = await create();
      world.config = { ...world.config, extJoin: ['https://etcd:2379'], advertiseClientUrls };
      world.addresses = (host) => (host === 'etcd' ? ['10.0.0.3', '10.0.0.1', '10.0.0.2'] : [host]);
      world.onCall = (_method, _isApplied, url) => {
        if (!url.includes('10.0.0.2')) throw errors.timeout;
      };
      await world.start();
      await world.expectJoined();
    },
  );
});

describe('a member that replaces itself through --ext-join', () => {
  it('keeps its data if it lacks the permission to remove its old member ID', async () => {
    const world = await new World().damaged();
    world.onCall = (method) => {
      if (method === 'MemberRemove') throw errors.permissionDenied;
    };
    await expect(world.start()).rejects.toThrow(/needs the root role.*the WAL is corrupt/);
    await world.expectUnchanged();
  });

  it.each<[string, Partial<World>, string]>([
    ['an operator has removed it', { members: [memberAt(1), memberAt(2)] }, 'it was removed'],
    [
      'another member has taken its place',
      { members: [memberAt(1), memberAt(2), memberAt(3, { id: 9n as MemberId })] },
      'it was removed',
    ],
    [
      'the endpoints are in another cluster',
      { clusterId: 0xc2n as ClusterId },
      'belongs to cluster c1',
    ],
    ['another process responds at its peer URL', { probe: () => 'other' }, 'is running'],
  ])('fails and keeps its data if %s', async (_, changes, reason) => {
    const world = Object.assign(await new World().damaged(), changes);
    await expect(world.start()).rejects.toThrow(reason);
    await world.expectUnchanged();
  });

  it('keeps the data of earlier replacements apart, and refuses a fourth', async () => {
    const world = await new World().damaged();
    for (const number of [1, 2, 3]) await world.disk.makeDir(`data/set-aside-${number}`);
    await expect(world.start()).rejects.toThrow('was replaced 3 times');
    await world.disk.remove('data/set-aside-1');
    await world.start();
    expect(await world.disk.list('data/set-aside-4/member/wal')).toContain(SEGMENT);
  });

  it('does not continue an interrupted replacement on the data of another member ID', async () => {
    const world = new World();
    await world.start();
    world.calls.length = 0;
    const replacing = { memberId: 3n as MemberId, aside: 'set-aside-1' };
    await new JoinFiles(world.disk, world.config).writeRecord({
      clusterId: world.clusterId,
      replacing,
    });
    await world.start();
    await world.expectUnchanged();
  });

  it.each([true, false])(
    'at a new address removes the old member only if the voters reach it there (%s)',
    async (isReached) => {
      const world = Object.assign(new World(), { reaches: () => isReached, stopsAfterMs: 20_000 });
      world.config = { ...world.config, initialAdvertisePeerUrls: memberAt(4).peerUrls };
      if (isReached) return world.start().then(() => world.expectJoined());
      await expect(world.start()).rejects.toBe(errors.stopped);
      await world.expectUnchanged();
      expect(world.members[2]).toEqual(memberAt(3));
    },
  );

  it.each(['3.7.5', '3.4.23'])(
    'does not act on the local member list of etcd %s',
    async (version) => {
      const world = Object.assign(await new World().damaged(), {
        version,
        hasQuorum: false,
        stopsAfterMs: 1000,
      });
      await expect(world.start()).rejects.toBe(errors.stopped);
      await world.expectUnchanged();
    },
  );

  it('becomes a voter from behind NAT, while one of four other voters is down', async () => {
    const world = new World();
    world.members.push(memberAt(4), memberAt(5));
    world.probe = () => 'unknown';
    world.reaches = ({ id }) => id !== 5n;
    await world.start();
    expect(world.members.at(-1)).toMatchObject({ id: 100n, name: 'm3', isLearner: false });
  });

  it('refuses to join another cluster after its data was set aside', async () => {
    const world = await new World().damaged();
    world.onCall = (method) => {
      if (method === 'MemberAdd') throw errors.unhealthy;
    };
    await expect(world.start()).rejects.toBe(errors.stopped);
    expect(world.reasons).toContain('Cluster/MemberAdd failed: etcdserver: unhealthy cluster');
    world.clusterId = 0xc2n as ClusterId;
    await expect(world.start()).rejects.toThrow('this data directory belongs to cluster c1');
  });

  it('does not trust a WAL header that fails its checksum', async () => {
    const world = await new World().damaged();
    const file = await world.disk.open(`${WAL_DIR}/${SEGMENT}`, 'write');
    const at = Buffer.from(await file.read(0, 64)).indexOf(Buffer.of(0x08, 3, 0x10, 0xc1));
    file.write(at + 1, Buffer.of(1));
    await world.start();
    await world.expectJoined();
  });

  it('moves its old WAL aside within the WAL directory if a rename fails with EXDEV', async () => {
    const world = await new World().damaged();
    const rename = world.disk.rename.bind(world.disk);
    world.disk.rename = (from, to) =>
      from.startsWith(WAL_DIR) && !to.startsWith(WAL_DIR)
        ? Promise.reject(Object.assign(new Error('cross-device link'), { code: 'EXDEV' }))
        : rename(from, to);
    await world.start();
    await world.expectJoined();
    expect(await world.disk.list(`${WAL_DIR}/set-aside-1`)).toEqual([SEGMENT]);
  });

  it.each([
    ['the old name leads to this machine, which refuses', 4, () => 'nobody here'],
    ['the old address is silent', 4, () => 'unknown'],
    ['the old address refuses only now and then', 4, (n) => (n % 5 === 0 ? 'unknown' : 'nobody')],
  ] as [string, number, (probes: number) => Occupant][])(
    'waits without removing the old member if %s',
    async (_, host, found) => {
      const world = new World();
      world.config = { ...world.config, initialAdvertisePeerUrls: memberAt(host).peerUrls };
      let probes = 0;
      world.probe = () => found(probes++);
      await expect(world.start()).rejects.toBe(errors.stopped);
      await world.expectUnchanged();
      expect(world.reasons.join()).toContain('may only be cut off');
    },
  );

  it.each([
    [{ name: 'm1' }, 'several members have'],
    [{ name: 'm4', initialAdvertisePeerUrls: ['http://localhost:2380'] }, 'cannot reach'],
    [{ forceNewCluster: true }, 'there is no data'],
    [{ extJoin: ['https://10.0.0.2:2379', FOREIGN] }, 'are in different clusters'],
    // Member 3 refuses connections to its peer URL, but responds to clients.
    [{ initialAdvertisePeerUrls: memberAt(4).peerUrls, advertiseClientUrls: [] }, 'is running'],
  ])(
    'fails and changes nothing if its settings are unsafe or contradictory (settings: %o)',
    async (settings, reason) => {
      const world = new World();
      world.config = { ...world.config, ...settings };
      await expect(world.start()).rejects.toThrow(reason);
      await world.expectUnchanged();
    },
  );
});

describe('a new member', () => {
  it('is not added while its peer URL does not reach it, unless the probe is inconclusive', async () => {
    const world = Object.assign(new World(), { members: [memberAt(1), memberAt(2)] });
    world.probe = () => 'nobody';
    await expect(world.start()).rejects.toBe(errors.stopped);
    await world.expectUnchanged();
    expect(world.reasons).toContain('the advertised peer URL does not lead to this member');
    world.probe = () => 'unknown';
    await world.start();
    await world.expectJoined();
  });
});

describe('a joining learner', () => {
  const promotions = ({ calls }: World) => calls.filter((call) => call.includes('Promote'));

  it('asks the leader for its promotion, and falls back to the --ext-join endpoints', async () => {
    const [reachable, cutOff] = [new World(), new World()];
    cutOff.onCall = (_method, _isApplied, url) => {
      if (url.includes('10.0.0.1')) throw errors.timeout;
    };
    for (const world of [reachable, cutOff]) await world.start();
    expect(promotions(reachable)).toEqual(['MemberPromote https://10.0.0.1:2379']);
    expect(promotions(cutOff)).toEqual(['MemberPromote https://10.0.0.2:2379']);
  });

  it('does not send credentials to a leader without TLS', async () => {
    const world = new World();
    world.members[0] = memberAt(1, { clientUrls: ['http://10.0.0.1:2379'] });
    await world.start();
    expect(promotions(world)).toEqual(['MemberPromote https://10.0.0.2:2379']);
  });

  it('does not promote itself if an operator added and started it', async () => {
    const world = new World();
    await world.start();
    world.members = world.members.map((one) => ({ ...one, isLearner: one.name === 'm3' }));
    world.calls.length = 0;
    await world.start();
    expect(world.calls).toEqual([]);
  });
});

describe('a joining process that finds an unstarted member added by an operator', () => {
  function withUnstarted(isLearner: boolean, initialClusterState: 'new' | 'existing'): World {
    const world = new World();
    world.members[2] = memberAt(3, { id: 100n as MemberId, name: '', clientUrls: [], isLearner });
    world.config = {
      ...world.config,
      initialClusterState,
      initialCluster: 'm1=https://10.0.0.1:2380',
    };
    return world;
  }
  const noQuorum = (): never => {
    throw errors.timeout;
  };

  it.each([
    ['voter', 'new', 'voter'],
    ['voter', 'existing', 'voter'],
    ['learner', 'new', 'voter'],
    ['learner', 'existing', 'learner'],
  ] as const)(
    'takes the ID of that %s with --initial-cluster-state=%s, and ends up as a %s',
    async (added, state, end) => {
      const world = withUnstarted(added === 'learner', state);
      world.config = { ...world.config, extJoinMayFound: true };
      await world.start();
      expect(world.members[2]).toMatchObject({
        id: 100n,
        name: 'm3',
        isLearner: end === 'learner',
      });
      expect(world.changes).toHaveLength(added === end ? 0 : 1);
    },
  );

  it('becomes a voter with only --ext-join, even if the initial cluster state is "existing"', async () => {
    const world = withUnstarted(true, 'existing');
    await world.start();
    await world.expectJoined();
  });

  it("takes that member's ID even if no endpoint responds", async () => {
    const world = Object.assign(withUnstarted(false, 'existing'), { onCall: noQuorum });
    await world.start();
    await world.expectJoined();
  });

  it.each([
    ['is down', noQuorum],
    ['has seen it start', () => [memberAt(1), memberAt(2), memberAt(3, { id: 100n as MemberId })]],
  ])("does not take that member's ID without a quorum if a voter %s", async (_, list) => {
    const world = Object.assign(withUnstarted(false, 'existing'), { onCall: noQuorum });
    world.listAt = (url) => (url.includes('10.0.0.2') ? list() : world.members);
    await expect(world.start()).rejects.toBe(errors.stopped);
    expect(await Wal.exists(world.disk, WAL_DIR)).toBe(false);
  });

  it("does not take that member's ID if the peers cannot reach the process", async () => {
    const world = Object.assign(withUnstarted(false, 'existing'), { reaches: () => false });
    await expect(world.start()).rejects.toBe(errors.stopped);
    expect(await Wal.exists(world.disk, WAL_DIR)).toBe(false);
  });
});

it('a sole initial member refuses to start if --ext-join names only its own client URL', async () => {
  const world = new World();
  const urls = ['https://etcd:2379'];
  const alone = { extJoinMayFound: true, initialCluster: 'm3=https://10.0.0.3:2380' };
  world.config = { ...world.config, ...alone, extJoin: urls, advertiseClientUrls: urls };
  await expect(world.start()).rejects.toThrow('names only this member');
  expect(await Wal.exists(world.disk, WAL_DIR)).toBe(false);
});

it('an emptied member with a loopback peer URL rejoins as a voter even if no peer connects to it', async () => {
  const world = Object.assign(new World(), { reaches: () => false });
  const urlsOf = (n: number) => [`https://127.0.0.1:238${n}`];
  world.members = [1, 2, 3].map((n) => memberAt(n, { peerUrls: urlsOf(n) }));
  world.config = { ...world.config, initialAdvertisePeerUrls: urlsOf(3) };
  await world.start();
  expect(world.members.at(-1)).toMatchObject({ id: 100n, name: 'm3', isLearner: false });
});

describe('with --ext-join-may-found,', () => {
  it('a member deletes its bootstrap token before Raft starts, and records the bootstrap', async () => {
    const world = new World();
    await world.start();
    await new JoinFiles(world.disk, world.config).writeToken('ab');
    await world.start();
    const names = await world.disk.list('data/member');
    expect(names.filter((name) => name.startsWith('found'))).toEqual(['founded']);
  });

  it('a member that has begun to join no longer offers to bootstrap, even after a restart', async () => {
    const world = new World();
    const initialCluster = world.members.map(({ name, peerUrls }) => `${name}=${peerUrls}`).join();
    world.config = { ...world.config, extJoinMayFound: true, initialCluster };
    async function greetingAt(stop: string): Promise<unknown> {
      const greetings: unknown[] = [];
      world.onCall = (method) => {
        if (method !== stop) return;
        greetings.push(world.greeting());
        world.stopping.abort(errors.stopped);
        throw errors.stopped;
      };
      await expect(world.start()).rejects.toBe(errors.stopped);
      return greetings[0];
    }
    expect(await greetingAt('MemberList')).toContain('m3');
    expect(await greetingAt('MemberAdd')).toBeNull();
    expect(await greetingAt('MemberList')).toBeNull();
  });
});
