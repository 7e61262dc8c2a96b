/** The proxy keeps a watch whose token has expired, and one whose client reads but lags. */

import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { startProxy } from '../../../test/support/proxies.ts';
import { startRelay } from '../../../test/support/relay.ts';
import { eventually, until } from '../../../test/support/until.ts';
import { type SeenWatch, watchOverGrpc } from '../../../test/support/watch-streams.ts';
import { ConnectionAccount } from '../../base/flow/response-memory.ts';
import { limits } from '../../base/limits.ts';
import { connect, type EtcdClient, startCluster, startEtcd } from '../../index.ts';
import { WatchHub } from '../../mvcc/watch-hub.ts';
import { Backlog, BacklogMemory } from './backlog.ts';
import { Downstream } from './downstream.ts';
import { Upstream } from './upstream.ts';

const KIB = 1024;
const MIB = 1024 * KIB;
const KEYS = { from: 'k/', to: 'k0', prevKv: true };
const APP = { name: 'app', password: 'secret' };
const INVALID_TOKEN = expect.stringMatching(/gRPC status 14.*invalid.+auth.+token/);

function kept<T extends AsyncDisposable>(resource: T): T {
  onTestFinished(async () => resource[Symbol.asyncDispose]());
  return resource;
}

function withLimits(changes: Partial<Record<keyof typeof limits, number>>): void {
  const before = { ...limits };
  Object.assign(limits, changes);
  onTestFinished(() => void Object.assign(limits, before));
}

async function setUp(auth: boolean) {
  withLimits({ txnEventsMax: 1000, streamBufferedBytesMax: 16 * KIB });
  onTestFinished(() => void vi.restoreAllMocks());
  const seed = Object.fromEntries(Array.from({ length: 2000 }, (_, i) => [`k/${i}`, 'value']));
  const { client, clientUrls } = kept(await startEtcd({ seed, auth, bcryptCost: 4 }));
  const relay = await startRelay(clientUrls[0] ?? '');
  onTestFinished(() => relay[Symbol.dispose]());
  const { url } = kept(await startProxy('grpc-proxy', `--endpoints=${relay.url}`));
  const token = auth ? await logIn(client) : undefined;
  const { results } = vi.spyOn(WatchHub.prototype, 'watch').mock;
  return {
    client,
    url,
    token,
    watch: () => watchOverGrpc(url, { ...KEYS, token }),
    /** The states of all watchers that the member has had. */
    upstream: (): string[] => results.map(({ value }) => value.state).sort(),
    disconnect: () => relay.redirect(clientUrls[0] ?? ''),
  };
}

async function logIn({ auth, rpc }: EtcdClient): Promise<string> {
  await auth.addUser(APP.name, APP.password);
  await auth.grantRole(APP.name, 'root');
  return (await rpc.authenticate(APP)).token;
}

/** A change of the password invalidates the user's tokens, as their expiry would. */
const expireToken = ({ rpc }: EtcdClient) => rpc.userChangePassword(APP);

async function put(client: EtcdClient, count: number, bytes = 1): Promise<void> {
  for (let i = 0; i < count; i++) await client.put('k/0', 'v'.repeat(bytes));
}

/** Writes values of 10 KiB until `holds`, and returns their number. */
async function putUntil(client: EtcdClient, holds: () => boolean): Promise<number> {
  let count = 0;
  await until(String(holds), async () => {
    await put(client, 1, 10 * KIB);
    count++;
    return holds();
  });
  return count;
}

/** Writes twice, and compacts to the current revision. */
async function compact(client: EtcdClient): Promise<void> {
  await put(client, 1);
  const { revision } = await client.put('k/0', 'last');
  await client.rpc.compact({ revision, physical: true });
}

async function expectEvents(watch: SeenWatch, count: number): Promise<void> {
  await eventually(() => watch.events.length >= count || watch.ended !== null);
  expect([watch.events.length, watch.ended]).toEqual([count, null]);
}

/** Uses up the proxy's memory for responses of 100 KiB, from the next call on. */
function memoryOfProxy() {
  const { contexts } = vi.spyOn(Downstream.prototype, 'read').mock;
  return () => {
    const { memory } = (contexts[0] as Downstream).account.connection;
    const other = new ConnectionAccount(memory, { peer: '', destroy: () => undefined });
    const sizeClass = memory.classOf(100 * KIB, 'read');
    sizeClass.charge(other, sizeClass.bytesMax);
    return {
      isAwaited: () => memory.waiting > 0,
      free: () => sizeClass.charge(other, -sizeClass.bytesMax),
    };
  };
}

describe.each([true, false])('with authentication %s, a watch', (auth) => {
  it('survives a wait for memory and a compaction', async () => {
    const { client, watch } = await setUp(auth);
    const useUp = memoryOfProxy();
    const prompt = await watch();
    if (auth) await expireToken(client);
    const { isAwaited, free } = useUp();
    await put(client, 1, 100 * KIB);
    await eventually(isAwaited);
    await compact(client);
    free();
    await expectEvents(prompt, 3);
  });

  it('survives large responses in a row and a compaction', async () => {
    const { client, watch } = await setUp(auth);
    // A busy machine must not turn this short pause into a stall.
    withLimits({ watchStallMs: 60_000 });
    const [prompt, late] = [await watch(), await watch()];
    if (auth) await expireToken(client);
    late.pause();
    await put(client, 1);
    await expectEvents(late, 1);
    for (const prefix of ['k/1', 'k/']) await client.delete({ prefix });
    await put(client, 2, 40 * KIB);
    await expectEvents(prompt, 2003);
    await compact(client);
    await expectEvents(prompt, 2005);
    late.resume();
    await expectEvents(late, 2005);
    expect(late.events).toEqual(prompt.events);
  });

  it('resumes after a lost connection', async () => {
    const { client, watch, disconnect } = await setUp(auth);
    const seen = await watch();
    await put(client, 1);
    await expectEvents(seen, 1);
    disconnect();
    await put(client, 2);
    await expectEvents(seen, 3);
  });
});

describe('a watch without a token', () => {
  it.each([
    ['its client stalls', { watchStallMs: 100 }],
    ['its backlog is full', { watchStallMs: 60_000, proxyBacklogBytesMax: 100 * KIB }],
    ['all backlogs are full', { watchStallMs: 60_000, proxyBacklogsBytesMax: 100 * KIB }],
  ])('is detached when %s, and later gets each event once', async (_, changes) => {
    const { client, watch, upstream } = await setUp(false);
    withLimits(changes);
    const backlogs = vi.spyOn(Backlog.prototype, 'push').mock.contexts as Backlog<never>[];
    const slow = await watch();
    slow.pause();
    await put(client, 20, 20 * KIB);
    await eventually(() => upstream().join() === 'ended');
    expect(backlogs[0]?.bytes).toBeLessThan(150 * KIB);
    slow.resume();
    await expectEvents(slow, 20);
    const revisions = slow.events.map(({ revision }) => revision - slow.createdAt);
    expect(revisions).toEqual(Array.from({ length: 20 }, (_, i) => i + 1));
    await eventually(() => backlogs[0]?.bytes === 0);
  });
});

describe('a watch with an expired token', () => {
  it('leaves the events of a paused client at the member, and delays no other client', async () => {
    const { client, watch, upstream } = await setUp(true);
    const [paused, prompt] = [await watch(), await watch()];
    await expireToken(client);
    expect((await watch()).ended).toBe('cancelled');
    paused.pause();
    // These exceed the proxy's window for such watches, but not the usual one.
    await put(client, 30, 30 * KIB);
    await expectEvents(prompt, 30);
    expect(upstream()).toEqual(['blocked', 'live']);
    paused.resume();
    await expectEvents(paused, 30);
  });

  it('survives the pause of 140 clients', async () => {
    const { client, url, token, upstream } = await setUp(true);
    const watch = () => watchOverGrpc(url, { ...KEYS, prevKv: false, token });
    const watches = await Promise.all(Array.from({ length: 140 }, watch));
    await expireToken(client);
    for (const each of watches) each.pause();
    await put(client, 1);
    for (const each of watches) await expectEvents(each, 1);
    const sent = vi.spyOn(Downstream.prototype, 'send').mock.contexts;
    const queued = vi.spyOn(Backlog.prototype, 'push').mock.contexts;
    await put(client, 1, 100 * KIB);
    await eventually(() => sent.length === 140);
    await put(client, 3, 10 * KIB);
    await eventually(() => new Set(queued).size === 140 || upstream().includes('ended'));
    for (const each of watches) each.resume();
    for (const each of watches) await expectEvents(each, 5);
  });

  it('ends once too many clients have stalled, the oldest first, but not while it reads', async () => {
    const { client, watch, upstream } = await setUp(true);
    withLimits({ watchStallMs: 100, proxyBacklogsBytesMax: 3 * limits.proxyWatchWindowBytes });
    const [first, second, third] = [await watch(), await watch(), await watch()];
    const stalls = vi.spyOn(BacklogMemory.prototype, 'addStalled').mock.calls;
    let count = 0;
    for (const [i, each] of [first, second, third].entries()) {
      expect(upstream()).not.toContain('ended');
      each.pause();
      count += await putUntil(client, () => new Set(stalls.map(([end]) => end)).size > i);
    }
    for (const each of [first, second, third]) each.resume();
    for (const each of [second, third]) await expectEvents(each, count);
    await eventually(() => first.ended !== null);
    expect(first.ended).toMatch(/gRPC status 14.*too.+many.+clients/);
  });

  it('survives a compaction that cancels an older watch of its stream', async () => {
    const { client, url, token = '' } = await setUp(true);
    const { revision } = await client.put('k/0', 'first');
    const create = (watchId: number, startRevision: number) => ({
      requestUnion: {
        case: 'createRequest' as const,
        value: { key: 'k/0', watchId, startRevision },
      },
    });
    const requests = [create(1, revision + 1), create(2, revision + 32)];
    const stream = kept(connect(url, { token })).rpc.watch(requests);
    for (const watchId of [1, 2])
      expect((await stream.next()).value).toMatchObject({ watchId, created: true });
    await expireToken(client);
    await put(client, 30, MIB);
    await compact(client);
    await put(client, 1);
    const seen = { isCompacted: false, events: 0 };
    for await (const { watchId, compactRevision, events } of stream) {
      if (watchId === 1) seen.isCompacted ||= compactRevision > 0;
      else seen.events += events.length;
      if (seen.isCompacted && seen.events === 2) break;
    }
    expect(seen).toEqual({ isCompacted: true, events: 2 });
  });

  it('ends with an error after a lost connection, so that its client logs in', async () => {
    const { client, watch, disconnect } = await setUp(true);
    const seen = await watch();
    await expireToken(client);
    disconnect();
    await put(client, 1);
    await eventually(() => seen.ended !== null);
    expect([seen.events, seen.ended]).toEqual([[], INVALID_TOKEN]);
  });
});

describe('a new watch with a token', () => {
  /** Runs `action` between the proxy's next permission check and its request to the member. */
  function afterCheck(action: () => Promise<unknown>): void {
    const { authorize } = Upstream.prototype;
    vi.spyOn(Upstream.prototype, 'authorize').mockImplementationOnce(async function (
      this: Upstream,
      ...args
    ) {
      const header = await authorize.apply(this, args);
      await action();
      return header;
    });
  }

  it('is refused, and its stream stays open, if the token expires during its creation', async () => {
    const { client, watch } = await setUp(true);
    afterCheck(() => expireToken(client));
    expect((await watch()).ended).toBe('cancelled');
  });

  it('gets a write at its start revision that comes during its creation', async () => {
    const { client, url, token, upstream } = await setUp(true);
    const { revision } = await client.put('k/0', 'before');
    afterCheck(() => put(client, 1));
    const seen = await watchOverGrpc(url, { ...KEYS, token, startRevision: revision + 1 });
    await put(client, 1);
    await expectEvents(seen, 2);
    expect(upstream()).toEqual(['ended', 'live']);
  });
});

describe('in a cluster, a watch with a token', () => {
  async function setUpCluster() {
    const timing = { heartbeatInterval: 20, electionTimeout: 200 };
    const cluster = kept(await startCluster(3, { auth: true, bcryptCost: 4, ...timing }));
    const { url } = kept(await startProxy('grpc-proxy', `--endpoints=${cluster.clientUrls}`));
    const token = await logIn(cluster.client);
    return { cluster, seen: await watchOverGrpc(url, { ...KEYS, token }) };
  }

  it('survives a time without a leader after its token has expired', async () => {
    const { cluster, seen } = await setUpCluster();
    await expireToken(cluster.client);
    onTestFinished(() => void vi.restoreAllMocks());
    const checks = vi.spyOn(Upstream.prototype, 'problem').mock.settledResults;
    cluster.partition(...cluster.names.map((name) => [name]));
    await until('three checks fail', () => checks.filter(({ value }) => value).length >= 3, 30_000);
    cluster.heal();
    await cluster.leader();
    await put(cluster.client, 1);
    await expectEvents(seen, 1);
  });

  it('leaves a member that is cut off from the others', async () => {
    const { cluster, seen } = await setUpCluster();
    const [first = '', second = ''] = cluster.names;
    cluster.isolate(first);
    await cluster.leader();
    await put(cluster.member(second).client, 1);
    await expectEvents(seen, 1);
  });
});
