// A `Joiner` with a scripted cluster and manual time.

import { expect } from 'vitest';
import { errors } from '../../src/base/errors.ts';
import { type Clock, pause } from '../../src/base/ports.ts';
import type { ClusterId, MemberId } from '../../src/base/types.ts';
import { ClientError } from '../../src/client/errors.ts';
import type { Channel } from '../../src/client/runtime.ts';
import { Auth, Cluster, KV, Maintenance } from '../../src/codec/gen/methods.ts';
import { decode, encode } from '../../src/codec/wire.ts';
import { defaultDraft, type Settings } from '../../src/config/flags.ts';
import { silentLog } from '../../src/log/log.ts';
import { JoinFiles } from '../../src/member/join/files.ts';
import { Joiner } from '../../src/member/join/joiner.ts';
import type { Occupant } from '../../src/member/join/membership.ts';
import type { JoinerParts } from '../../src/member/ports.ts';
import { MemoryDisk } from '../../src/platform/memory-disk.ts';
import { seededRandom } from '../../src/platform/random.ts';
import type { Member } from '../../src/replica/apply/members.ts';
import { makeMemberDirs } from '../../src/replica/bootstrap/bootstrap.ts';
import type { Replica } from '../../src/replica/replica.ts';
import { Wal } from '../../src/wal/wal.ts';

const CLUSTER = 0xc1n as ClusterId;
const OLD = 3n as MemberId;
/** An endpoint of another cluster. */
export const FOREIGN = 'https://10.0.1.1:2379';
export const WAL_DIR = 'data/member/wal';
export const SEGMENT = '0000000000000000-0000000000000000.wal';
const SCHEMAS = Object.values({ ...Auth, ...Cluster, ...KV, ...Maintenance });
export const CHANGES = /Member(Add|Remove|Promote)/;

export function memberAt(number: number, more: Partial<Member> = {}): Member {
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
export class SkippingClock implements Clock {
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
export class World {
  readonly disk = new MemoryDisk();
  members = [1, 2, 3].map((number) => memberAt(number));
  version = '3.7.5';
  clusterVersion = '3.7.0';
  clusterId = CLUSTER;
  /** Without a quorum, linearizable reads time out. */
  hasQuorum = true;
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
  /** The member is stopped if it waits this long. The default is two request timeouts. */
  stopsAfterMs = 14_000;
  /** What the member tells other initial members while it waits. */
  greeting = (): string | null => null;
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

  /** Starts the member as `assembleMember` does. */
  async start(thenRunMs = 0): Promise<void> {
    const { disk, config } = this;
    const clock = new SkippingClock();
    const stopping = new AbortController();
    this.stopping = stopping;
    const { signal } = stopping;
    clock.every(this.stopsAfterMs + thenRunMs, () => stopping.abort(errors.stopped));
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
      listen: ({ greeting }) => {
        this.greeting = greeting;
        return () => {};
      },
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

  #apply(
    method: string,
    url: string,
    { id, peerUrls = [], isLearner = false }: Partial<Member>,
  ): object {
    if (method === 'MemberRemove') this.members = this.members.filter((one) => one.id !== id);
    if (method === 'MemberUpdate') this.#change(id, { peerUrls });
    if (method === 'MemberPromote') this.#change(id, { isLearner: false });
    if (method === 'MemberAdd') {
      if (this.members.some((one) => one.peerUrls[0] === peerUrls[0])) throw errors.peerUrlExist;
      this.members.push(
        memberAt(this.#nextId++, { name: '', peerUrls, clientUrls: [], isLearner }),
      );
    }
    const { members, version } = this;
    const clusterId = url === FOREIGN ? 0xffn : this.clusterId;
    const memberId = members.find(({ clientUrls }) => clientUrls.includes(url))?.id ?? 0n;
    const header = { clusterId, memberId, revision: 0, raftTerm: 0 };
    return { header, members, version, member: members.at(-1) };
  }

  /** etcd 3.4 ignores the field `linearizable` of a MemberList request. */
  #isLinearizable(request: { serializable?: boolean; linearizable?: boolean }): boolean {
    return (
      request.serializable === false ||
      (request.linearizable === true && !this.version.startsWith('3.4'))
    );
  }

  #channel(url: string): Channel {
    const respond = async (path: string, bytes: Uint8Array): Promise<Uint8Array> => {
      await null;
      const schema = SCHEMAS.find((one) => one.path === `/${path}`);
      if (schema === undefined) throw new Error(`unexpected call of ${path}`);
      const { name, request, response } = schema;
      this.onCall(name, false, url);
      const given = decode<object>(request.decode, bytes);
      if (!this.hasQuorum && this.#isLinearizable(given)) throw errors.timeout;
      const fields = this.#apply(name, url, given);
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

export const KINDS = {
  'a new member': async () => Object.assign(new World(), { members: [memberAt(1), memberAt(2)] }),
  'an emptied member': async () => new World(),
  'a damaged member': () => new World().damaged(),
};

/** Interrupts a join at each of its calls and disk operations in turn, and starts it again. */
export async function expectJoinToResume(kind: keyof typeof KINDS, how: 'a kill' | 'a power loss') {
  let steps = 0;
  for (let isInterrupted = true; isInterrupted; steps++) {
    const world = await KINDS[kind]();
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
}
