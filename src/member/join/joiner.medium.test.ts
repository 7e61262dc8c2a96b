// `Joiner` against a scripted cluster, with manual time. test/cluster/ext-join.cluster.test.ts runs real ones.

import { describe, expect, it } from 'vitest';
import { errors } from '../../base/errors.ts';
import { type Clock, pause } from '../../base/ports.ts';
import type { ClusterId, MemberId } from '../../base/types.ts';
import { ClientError } from '../../client/errors.ts';
import type { Channel } from '../../client/runtime.ts';
import { Auth, Cluster, KV, Maintenance } from '../../codec/gen/methods.ts';
import { decode, encode } from '../../codec/wire.ts';
import { defaultDraft, type Settings } from '../../config/flags.ts';
import { silentLog } from '../../log/log.ts';
import { MemoryDisk } from '../../platform/memory-disk.ts';
import { seededRandom } from '../../platform/random.ts';
import type { Member } from '../../replica/apply/members.ts';
import { makeMemberDirs } from '../../replica/bootstrap/bootstrap.ts';
import type { Replica } from '../../replica/replica.ts';
import { Wal } from '../../wal/wal.ts';
import type { JoinerParts } from '../ports.ts';
import { JoinFiles } from './files.ts';
import { Joiner } from './joiner.ts';
import type { Occupant } from './membership.ts';

const CLUSTER = 0xc1n as ClusterId;
const OLD = 3n as MemberId;
/** An endpoint of another cluster. */
const FOREIGN = 'https://10.0.1.1:2379';
const WAL_DIR = 'data/member/wal';
const SEGMENT = '0000000000000000-0000000000000000.wal';
const STOPS_AFTER_MS = 60_000;
const SCHEMAS = Object.values({ ...Auth, ...Cluster, ...KV, ...Maintenance });
const CHANGES = /Member(Add|Remove|Promote)/;

function memberAt(number: number, more: Partial<Member> = {}): Member {
  return {
    id: BigInt(number) as MemberId,
    name: `m${number}`,
    peerUrls: [`https://10.0.0.${number}:2380`],
    clientUrls: [`https://10.0.0.${number}:2379`],
    isLearner: false,
    ...more,
  };
}

/** Skips to the next timer whenever nothing else can run. */
class SkippingClock implements Clock {
  #nowMs = 0;
  readonly #timers = new Set<{ dueMs: number; readonly ms: number; readonly fn: () => void }>();
  readonly now = (): number => this.#nowMs;
  readonly monotonic = this.now;
  readonly defer = (fn: () => void): void => void setImmediate(fn);

  readonly every = (ms: number, fn: () => void): (() => void) => {
    const timer = { dueMs: this.#nowMs + ms, ms, fn };
    this.#timers.add(timer);
    return () => this.#timers.delete(timer);
  };

  async run<T>(work: Promise<T>): Promise<T> {
    let isSettled = false;
    void Promise.allSettled([work]).then(() => {
      isSettled = true;
    });
    for (;;) {
      await new Promise((resolve) => setImmediate(resolve));
      const [next] = [...this.#timers].sort((a, b) => a.dueMs - b.dueMs);
      if (isSettled || next === undefined) return work;
      this.#nowMs = next.dueMs;
      next.dueMs += next.ms;
      next.fn();
    }
  }
}

/** Member 3 with its disk, and the cluster as its endpoints show it. */
class World {
  readonly disk = new MemoryDisk();
  members = [1, 2, 3].map((number) => memberAt(number));
  version = '3.7.5';
  clusterVersion = '3.7.0';
  clusterId = CLUSTER;
  readonly calls: string[] = [];
  readonly reasons: unknown[] = [];
  config: Settings = {
    ...defaultDraft(),
    name: 'm3',
    dataDir: 'data',
    initialAdvertisePeerUrls: ['https://10.0.0.3:2380'],
    advertiseClientUrls: ['https://10.0.0.3:2379'],
    extJoin: ['https://10.0.0.2:2379', 'https://10.0.0.3:2379'],
  };
  probe = (url: string): Occupant =>
    this.config.initialAdvertisePeerUrls.includes(url) ? 'self' : 'nobody';
  /** Whether a member finds this process at its peer URL. */
  reaches = (_caller: Member): boolean => true;
  /** What the peer at `url` lists. It throws if that peer is down. */
  listAt = (_url: string): readonly Member[] => this.members;
  addresses = (host: string): readonly string[] => [host];
  readonly warnings: string[] = [];
  /** Called before and after a call takes effect. What it throws fails the call. */
  onCall: (method: string, isApplied: boolean, url: string) => void = () => {};
  stopping = new AbortController();
  #nextId = 100;

  /** Gives the member a backend and a WAL under the ID `OLD`, which count as beyond repair. */
  async damaged(): Promise<this> {
    await makeMemberDirs(this.disk, this.config);
    await this.disk.makeDir('data/member/snap/db');
    await this.#createWal(OLD);
    for (const dir of ['', 'data/member/snap']) await this.disk.syncDir(dir);
    return this;
  }

  get changes(): readonly string[] {
    return this.calls.filter((call) => CHANGES.test(call));
  }

  /** Starts the member as `assembleMember` does. It is stopped if it waits for a minute. */
  async start(thenRunMs = 0): Promise<void> {
    const { disk, config } = this;
    const clock = new SkippingClock();
    const stopping = new AbortController();
    this.stopping = stopping;
    const { signal } = stopping;
    clock.every(STOPS_AFTER_MS + thenRunMs, () => stopping.abort(errors.stopped));
    const version = async () => ({ server: this.version, cluster: this.clusterVersion });
    const members = async (url: string) => ({
      clusterId: this.clusterId,
      members: this.listAt(url),
    });
    const network = {
      suspendClients() {},
      openPeerClient: () => ({ version, members, downgradeEnabled: async () => false, close() {} }),
    };
    const warn = (message: string, { reason = '', error = '' }): void => {
      this.reasons.push(reason);
      if (message.includes('could not replace')) this.warnings.push(error);
      if (message.includes('second cluster')) this.warnings.push(message);
    };
    const log = { ...silentLog(), warn };
    const boundary = { run: (_: string, work: () => unknown) => work() };
    const directory = { disk, backends: null };
    const parts = { config, clock, random: seededRandom(1n), log, signal, directory, network };
    const joiner = new Joiner({ ...parts, boundary } as unknown as JoinerParts, {
      openChannel: (url, { address }) => this.#channel(address ? `https://${address}:2379` : url),
      addresses: async (host) => this.addresses(host),
      listen: () => () => {},
      greetingAt: () => Promise.reject(new Error('refused')),
      credentials: () => ({}),
      probe: async (url) => this.probe(url),
    });
    const stopDialing = clock.every(100, () => this.#dial(joiner));
    const identity = () => new JoinFiles(disk, config).walIdentity();
    const steps = async (): Promise<void> => {
      await makeMemberDirs(disk, config);
      await disk.syncDir('');
      await joiner.resume();
      const hasOldBackend = (await disk.list('data/member/snap')).includes('db');
      if (hasOldBackend || (await identity())?.memberId === OLD) {
        await joiner.replace(new Error('the WAL is corrupt'));
      }
      if (!(await Wal.exists(disk, WAL_DIR))) {
        const start = await joiner.start();
        if (start.kind === 'existing') await this.#createWal(start.memberId);
      }
      const memberId = (await identity())?.memberId;
      const members = {
        list: () => this.members,
        get: (id: MemberId) => this.members.find((one) => one.id === id) ?? null,
      };
      const replica = {
        memberId,
        clusterId: CLUSTER,
        lead: 1n,
        stopping: signal,
        view: () => ({ members }),
        flush: async () => this.calls.push('flush'),
      };
      await joiner.opened(replica as unknown as Replica);
      await joiner.whenReached(replica as unknown as Replica);
      this.#change(memberId, { name: config.name });
      await joiner.finish(replica as unknown as Replica);
      stopDialing();
      await pause(clock, thenRunMs, signal);
    };
    await clock.run(steps()).finally(() => joiner.close());
  }

  async expectJoined(): Promise<void> {
    const { memberId } = (await new JoinFiles(this.disk, this.config).walIdentity()) ?? {};
    expect(memberId).toBeGreaterThanOrEqual(100n);
    expect(this.members.map(({ id, isLearner }) => [id, isLearner])).toEqual(
      [1n, 2n, memberId].map((id) => [id, false]),
    );
    expect(await this.disk.list('data/member')).not.toContain('joining');
    expect(this.calls).toContain('flush');
  }

  async expectUnchanged(): Promise<void> {
    expect(this.changes).toEqual([]);
    expect(await this.disk.list('data')).toEqual(['member']);
    expect(await this.disk.list('data/member')).not.toContain('joining');
  }

  #dial(joiner: Joiner): void {
    const [own = ''] = this.config.initialAdvertisePeerUrls;
    const to = this.members.find(({ peerUrls }) => peerUrls.includes(own))?.id;
    if (to === undefined) return;
    for (const { id: from } of this.members.filter((one) => one.id !== to && this.reaches(one))) {
      joiner.called({ clusterId: this.clusterId, from, to, peerUrls: [] });
    }
  }

  async #createWal(memberId: MemberId): Promise<void> {
    const options = { clock: { monotonic: () => 0 } };
    await (await Wal.create(this.disk, WAL_DIR, { memberId, clusterId: CLUSTER }, options)).close();
  }

  #change(id: unknown, change: Partial<Member>): void {
    this.members = this.members.map((one) => (one.id === id ? { ...one, ...change } : one));
  }

  #apply(method: string, url: string, { id, peerUrls = [] }: Partial<Member>): object {
    if (method === 'MemberRemove') this.members = this.members.filter((one) => one.id !== id);
    if (method === 'MemberPromote') this.#change(id, { isLearner: false });
    if (method === 'MemberAdd') {
      if (this.members.some((one) => one.peerUrls[0] === peerUrls[0])) throw errors.peerUrlExist;
      this.members.push(
        memberAt(this.#nextId++, { name: '', peerUrls, clientUrls: [], isLearner: true }),
      );
    }
    const { members, version } = this;
    const clusterId = url === FOREIGN ? 0xffn : this.clusterId;
    const memberId = members.find(({ clientUrls }) => clientUrls.includes(url))?.id ?? 0n;
    const header = { clusterId, memberId, revision: 0, raftTerm: 0 };
    return { header, members, version, member: members.at(-1) };
  }

  #channel(url: string): Channel {
    const respond = async (path: string, bytes: Uint8Array): Promise<Uint8Array> => {
      await null;
      const schema = SCHEMAS.find((one) => one.path === `/${path}`);
      if (schema === undefined) throw new Error(`unexpected call of ${path}`);
      const { name, request, response } = schema;
      this.onCall(name, false, url);
      const fields = this.#apply(name, url, decode<object>(request.decode, bytes));
      this.calls.push(`${name} ${url}`);
      this.onCall(name, true, url);
      const defaults = decode<object>(response.decode, new Uint8Array(0));
      return encode(response.encode as never, { ...defaults, ...fields });
    };
    return {
      isConnected: true,
      connect: async () => {},
      unary(path, request, _metadata, resolve, reject) {
        respond(path, request).then(resolve, ({ message: text }: Error) => {
          const code = text === errors.timeout.message ? 'UNAVAILABLE' : 'FAILED_PRECONDITION';
          reject(new ClientError({ code, text }));
        });
        return () => {};
      },
      stream() {
        throw new Error('a join needs no stream');
      },
      close() {},
    };
  }
}

describe.each([
  ['a new member', async () => Object.assign(new World(), { members: [memberAt(1), memberAt(2)] })],
  ['an emptied member', async () => new World()],
  ['a damaged member', () => new World().damaged()],
])('with --ext-join, %s', (kind, create) => {
  it.each(['a kill', 'a power loss'])('finishes joining after %s at any step', async (how) => {
    let steps = 0;
    for (let isInterrupted = true; isInterrupted; steps++) {
      const world = await create();
      let left = steps;
      const step = (): void => {
        if (left-- > 0) return;
        world.stopping.abort(errors.stopped);
        throw errors.stopped;
      };
      world.disk.setFault(step);
      world.onCall = step;
      isInterrupted = await world.start().then(
        () => false,
        (error) => error === errors.stopped || Promise.reject(error),
      );
      world.disk.setFault(null);
      world.onCall = () => {};
      if (how === 'a kill') world.disk.abandon();
      else world.disk.crash(() => false);

      await world.start();
      await world.expectJoined();
      if (kind !== 'a damaged member') continue;
      expect(await world.disk.list('data')).toEqual(['member', 'set-aside-1']);
      expect(await world.disk.list('data/set-aside-1/member/wal')).toContain(SEGMENT);
      expect(await world.disk.list('data/set-aside-1/member/snap')).toContain('db');
    }
    expect(steps).toBeGreaterThan(30);
  });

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

  it.each([
    ['3.7.5', 'MemberList'],
    ['3.4.23', 'Range'],
  ])('changes nothing while the etcd %s cluster has no quorum', async (version, needsQuorum) => {
    const world = Object.assign(await create(), { version });
    world.onCall = (method) => {
      if (method === needsQuorum) throw errors.timeout;
    };
    await expect(world.start()).rejects.toBe(errors.stopped);
    await world.expectUnchanged();
    expect(world.reasons).toEqual(Array(2).fill('no endpoint responds with a quorum'));
  });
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
    expect(world.reasons).toContain('its peer URL does not lead to it');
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

describe('a member with intact data and --ext-join', () => {
  async function warnings(second: string, onCall: World['onCall'], ms = 30_000) {
    const world = new World();
    await world.start();
    world.calls.length = 0;
    world.config = { ...world.config, extJoin: ['https://10.0.0.1:2379', second] };
    world.onCall = onCall;
    await world.start(ms);
    expect(world.changes).toEqual([]);
    return world.warnings.join('\n');
  }
  const SECOND = 'https://10.0.0.2:2379';

  it.each([
    [[3], 1],
    [[2, 3], 0],
  ])(
    'warns that it could bootstrap a second cluster if it is the only initial member (initial members: %j, warnings: %d)',
    async (numbers, count) => {
      const world = new World();
      await world.start();
      const initialCluster = numbers.map((n) => `m${n}=https://10.0.0.${n}:2380`).join();
      world.config = { ...world.config, extJoinMayFound: true, initialCluster };
      await world.start(30_000);
      expect(world.warnings).toHaveLength(count);
    },
  );

  it('warns of an endpoint in another cluster', async () => {
    expect(await warnings(FOREIGN, () => {})).toMatch(/^https:..10.0.1.1:2379 is in cluster ff/);
  });

  it('warns within about an hour after its user has lost the root role', async () => {
    let left = 2;
    const onCall: World['onCall'] = (method, isApplied) => {
      if (method === 'RoleList' && !isApplied && left-- <= 0) throw errors.permissionDenied;
    };
    expect(await warnings(SECOND, onCall, 3_610_000)).toContain('needs the root role');
  });

  it('warns if no endpoint responds, but not if one does', async () => {
    const downAt =
      (text: string): World['onCall'] =>
      (_method, _isApplied, url) => {
        if (url.includes(text)) throw errors.timeout;
      };
    expect(await warnings(SECOND, downAt('10.0.0.'))).toContain('no endpoint responds');
    expect(await warnings(SECOND, downAt(SECOND))).toBe('');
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
