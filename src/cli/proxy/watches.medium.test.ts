/** The proxy keeps a watch whose token has expired, and one whose client reads but lags. */

import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { startCluster, startEtcd } from '../../../test/support/kit.ts';
import { startProxy } from '../../../test/support/proxies.ts';
import { startRelay } from '../../../test/support/relay.ts';
import { eventually, until } from '../../../test/support/until.ts';
import { type SeenWatch, watchOverGrpc } from '../../../test/support/watch-streams.ts';
import { ConnectionAccount } from '../../base/flow/response-memory.ts';
import { limits } from '../../base/limits.ts';
import type { EtcdClient } from '../../index.ts';
import { WatchHub } from '../../mvcc/watch-hub.ts';
import { Backlog } from './backlog.ts';
import { Downstream } from './downstream.ts';
import { Upstream } from './upstream.ts';

const KIB = 1024;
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

describe.each([true, false])('with authentication %s, a watch of a slow client', (auth) => {
  it.each([
    ['its client stalls', { watchStallMs: 100 }],
    ['its backlog is full', { watchStallMs: 60_000, proxyBacklogBytesMax: 100 * KIB }],
    ['all backlogs are full', { watchStallMs: 60_000, proxyBacklogsBytesMax: 100 * KIB }],
  ])('is detached when %s, and later gets each event once', async (_, changes) => {
    const { client, watch, upstream } = await setUp(auth);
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
  it('ends with an error after its client has stalled, and delays no other client', async () => {
    const { client, url, watch, upstream } = await setUp(true);
    withLimits({ watchStallMs: 100 });
    const { token } = await client.rpc.authenticate(APP);
    const [paused, prompt] = [await watch(), await watchOverGrpc(url, { ...KEYS, token })];
    await expireToken(client);
    expect((await watch()).ended).toBe('cancelled');
    paused.pause();
    const count = await putUntil(client, () => upstream().includes('ended'));
    await expectEvents(prompt, count);
    paused.resume();
    await eventually(() => paused.ended !== null);
    expect(paused.ended).toEqual(INVALID_TOKEN);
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

it('paused clients with a token do not delay the events of a bystander', async () => {
  const { client, url, token } = await setUp(true);
  const watch = () => watchOverGrpc(url, { ...KEYS, prevKv: false, token });
  for (const paused of await Promise.all(Array.from({ length: 140 }, watch))) paused.pause();
  const bystander = await watch();
  await put(client, 10, 20 * KIB);
  await expectEvents(bystander, 10);
});

it('a watch with a token leaves a frozen member together with the reads', async () => {
  const { client, clientUrls } = kept(await startEtcd({ auth: true, bcryptCost: 4 }));
  const relays = await Promise.all([0, 1].map(() => startRelay(clientUrls[0] ?? '')));
  for (const relay of relays) onTestFinished(() => relay[Symbol.dispose]());
  const { url } = kept(await startProxy('grpc-proxy', `--endpoints=${relays.map((r) => r.url)}`));
  const token = await logIn(client);
  const seen = await watchOverGrpc(url, { ...KEYS, token });
  onTestFinished(() => void vi.restoreAllMocks());
  const checks = vi.spyOn(Upstream.prototype, 'problem').mock.settledResults;
  relays[0]?.freeze();
  await put(client, 1);
  await expectEvents(seen, 1);
  expect(checks.filter(({ value }) => value).length).toBeLessThan(2);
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

  it('ends with an error if the token expires during its creation', async () => {
    const { client, watch } = await setUp(true);
    afterCheck(() => expireToken(client));
    const seen = await watch();
    await eventually(() => seen.ended !== null);
    expect(seen.ended).toEqual(INVALID_TOKEN);
  });

  it('gets a write at its start revision that comes during its creation', async () => {
    const { client, url, token, upstream } = await setUp(true);
    const { revision } = await client.put('k/0', 'before');
    afterCheck(() => put(client, 1));
    const seen = await watchOverGrpc(url, { ...KEYS, token, startRevision: revision + 1 });
    await put(client, 1);
    await expectEvents(seen, 2);
    expect(upstream()).toEqual(['live']);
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

  it.each([
    ['survives a long time without a leader', false],
    ['that has expired ends with an error after a long time without a leader', true],
  ])('%s', async (_, isExpired) => {
    const { cluster, seen } = await setUpCluster();
    if (isExpired) await expireToken(cluster.client);
    onTestFinished(() => void vi.restoreAllMocks());
    const checks = vi.spyOn(Upstream.prototype, 'problem').mock.settledResults;
    cluster.partition(...cluster.names.map((name) => [name]));
    await until('three checks fail', () => checks.filter(({ value }) => value).length >= 3, 30_000);
    cluster.heal();
    await cluster.leader();
    await put(cluster.client, 1);
    await eventually(() => seen.events.length > 0 || seen.ended !== null);
    expect([seen.events.length, seen.ended]).toEqual(isExpired ? [0, INVALID_TOKEN] : [1, null]);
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
