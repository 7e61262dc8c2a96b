/**
 * Each difference that `behaveAs: '3.7'` turns off, with and without it. The loss of a leader is
 * compared with Go's etcd in `test/kit/leader-loss.slow.test.ts`.
 */

import { describe, expect, it } from 'vitest';
import type { Etcd, EtcdCluster } from '../../src/index.ts';
import { type PostOptions, post, postJson } from '../support/post.ts';
import { startCluster, startEtcd } from '../support/probed-kit.ts';

const BOTH = ['etcd-node', '3.7'] as const;
const KEY = btoa('k');

async function rolesOf(cluster: EtcdCluster) {
  const leader = await cluster.leader();
  const follower = cluster.member(cluster.names.find((name) => name !== leader.name) ?? '');
  return { leader, follower };
}

/** Starts a call, and resolves once the member has it. */
async function begin(member: Etcd, path: string, body: object, options?: PostOptions) {
  const pending = () => member.calls({ outcome: 'PENDING' }).length;
  const before = pending();
  const call = { response: postJson(member, path, body, options), hasEnded: false };
  const end = () => Object.assign(call, { hasEnded: true });
  call.response.then(end, end);
  await expect.poll(pending).toBeGreaterThan(before);
  return call;
}

/** One heartbeat at a time, because followers that time out in the same leap split their votes. */
async function advanceInTicks(cluster: EtcdCluster, seconds: number) {
  for (let ticks = 0; ticks < seconds * 10; ticks++) await cluster.advance('100ms');
}

it('startEtcd() rejects an unknown behaveAs value', async () => {
  await expect(startEtcd({ behaveAs: '3.5' as '3.7' })).rejects.toThrow(
    'option behaveAs must be one of etcd-node, 3.7, not 3.5',
  );
  await expect(startEtcd({ behaveAs: 3.7 as never })).rejects.toThrow('not the number 3.7');
});

it.each([
  ['extBehaveAs', '3.7', 'behaveAs'],
  ['extOrderSeed', 1, 'orderSeed'],
  ['logLevel', 'debug', 'log'],
])(
  "startEtcd() refuses the server's setting %s, and names its own option",
  async (name, value, own) => {
    await expect(startEtcd({ [name]: value })).rejects.toThrow(`did you mean ${own}?`);
  },
);

describe('with behaveAs 3.7 and a paused leader', () => {
  it('a follower times out a write and a lease renewal, and fails a read with "leader changed"', async () => {
    const timing = { heartbeatInterval: 100, electionTimeout: 1000 };
    await using cluster = await startCluster(3, { behaveAs: '3.7', time: 'manual', ...timing });
    const { leader, follower } = await rolesOf(cluster);
    await postJson(leader, 'lease/grant', { ID: '1', TTL: 60 });
    cluster.pause(leader.name);
    const write = await begin(follower, 'kv/put', { key: KEY });
    const read = await begin(follower, 'kv/range', { key: KEY });
    const renewal = await begin(follower, 'lease/keepalive', { ID: '1' });
    await advanceInTicks(cluster, 6.5);
    expect(await read.response).toEqual({ code: 14, message: 'etcdserver: leader changed' });
    await follower.client.put('other', 'works');
    expect([write.hasEnded, renewal.hasEnded]).toEqual([false, false]);
    await advanceInTicks(cluster, 1);
    const timedOut = { code: 14, message: expect.stringContaining('request timed out') };
    expect(await write.response).toEqual(timedOut);
    expect(await renewal.response).toEqual({ error: timedOut });
    expect(await follower.client.get('k')).toBeNull();
  });

  it('a lease renewal at a follower succeeds if the pause ends before the timeout', async () => {
    await using cluster = await startCluster(3, { behaveAs: '3.7', time: 'manual' });
    const { leader, follower } = await rolesOf(cluster);
    await postJson(leader, 'lease/grant', { ID: '1', TTL: 60 });
    const pause = cluster.pause(leader.name);
    const renewal = await begin(follower, 'lease/keepalive', { ID: '1' });
    pause.clear();
    await cluster.advance('100ms');
    expect(await renewal.response).toMatchObject({ result: { TTL: '60' } });
  });
});

describe("while only the leader's disk is slow", () => {
  const timing = { time: 'manual', heartbeatInterval: 100, electionTimeout: 1000 } as const;

  it.each(BOTH)(
    'a write at a follower waits for that disk only when emulating etcd 3.7 (behaveAs: %s)',
    async (behaveAs) => {
      await using cluster = await startCluster(3, { behaveAs, ...timing });
      const { leader, follower } = await rolesOf(cluster);
      const slow = leader.disturbDisk({ delay: '60s' });
      const write = postJson(follower, 'kv/put', { key: KEY });
      await expect.poll(() => slow.hits).toBeGreaterThan(0);
      await cluster.advance('500ms');
      const outcome = behaveAs === '3.7' ? 'PENDING' : 'OK';
      expect(follower.calls({ method: 'put' })).toMatchObject([{ outcome }]);
      slow.clear();
      await cluster.advance('500ms');
      expect(await write).toHaveProperty('header');
    },
  );

  it('with behaveAs 3.7, a new leader is elected, and the old one fails lease renewals', async () => {
    await using cluster = await startCluster(3, { behaveAs: '3.7', ...timing });
    const { leader, follower } = await rolesOf(cluster);
    await postJson(leader, 'lease/grant', { ID: '1', TTL: 60 });
    leader.disturbDisk({ delay: '60s' });
    const write = await begin(leader, 'kv/put', { key: KEY });
    await advanceInTicks(cluster, 6.5);
    const { leader: successor } = await follower.client.rpc.status();
    expect(['0', leader.memberId]).not.toContain(successor.toString(16));
    const renewal = await begin(leader, 'lease/keepalive', { ID: '1' });
    await cluster.advance('15s');
    expect(await renewal.response).toHaveProperty('error');
    expect((await write.response).message).toContain('request timed out');
  });
});

describe.each(BOTH)('with auth enabled and behaveAs %s', (behaveAs) => {
  const isEtcd = behaveAs === '3.7';
  const auth = { users: { app: { password: 'secret', readWrite: ['k'] } } };
  const login = async (etcd: Etcd) => {
    const { token } = await postJson(etcd, 'auth/authenticate', {
      name: 'app',
      password: 'secret',
    });
    return { Authorization: token };
  };

  it.each(['lock/lock', 'election/campaign'])(
    `a cancelled %s call ${isEtcd ? 'keeps' : 'deletes'} its key in the queue of waiters`,
    async (path) => {
      await using etcd = await startEtcd({ behaveAs, auth });
      const headers = await login(etcd);
      await postJson(etcd, path, { name: KEY }, { headers });
      const cancel = new AbortController();
      await begin(etcd, path, { name: KEY }, { headers, signal: cancel.signal });
      await expect.poll(async () => Object.keys(await etcd.dump())).toHaveLength(2);
      cancel.abort();
      await expect.poll(() => etcd.calls({ outcome: 'PENDING' })).toEqual([]);
      expect(Object.keys(await etcd.dump())).toHaveLength(isEtcd ? 2 : 1);
    },
  );

  it(`a watch ${isEtcd ? 'continues' : 'is cancelled'} when its user loses read permission`, async () => {
    await using etcd = await startEtcd({ behaveAs, auth });
    const headers = await login(etcd);
    const response = await post(etcd, 'watch', { create_request: { key: KEY } }, { headers });
    const reader = (response.body as ReadableStream)
      .pipeThrough(new TextDecoderStream())
      .getReader();
    expect((await reader.read()).value).toContain('"created":true');
    await etcd.client.rpc.userRevokeRole({ name: 'app', role: 'app' });
    await etcd.client.put('k', '1');
    expect((await reader.read()).value).toContain(isEtcd ? '"events"' : 'permission denied');
    await reader.cancel();
  });
});

it.each(BOTH)(
  'gateway errors omit the legacy `error` field only when emulating etcd 3.7 (behaveAs: %s)',
  async (behaveAs) => {
    await using etcd = await startEtcd({ behaveAs });
    const fields = behaveAs === '3.7' ? ['code', 'message'] : ['error', 'message', 'code'];
    expect(Object.keys(await postJson(etcd, 'kv/put', {}))).toEqual(fields);
  },
);

describe.each(['real', 'manual'] as const)('in %s time', (time) => {
  it.each(BOTH)(
    "a watch event can arrive after its write's response only when emulating etcd 3.7 (behaveAs: %s)",
    async (behaveAs) => {
      await using etcd = await startEtcd({ behaveAs, time, orderSeed: 1 });
      const watch = etcd.client.watch('k');
      await watch.ready();
      const events = watch[Symbol.asyncIterator]();
      const firsts = new Set<string>();
      for (let i = 0; i < 80; i++) {
        const event = events.next();
        const write = etcd.client.put('k', String(i));
        firsts.add(await Promise.race([event.then(() => 'event'), write.then(() => 'response')]));
        await write;
        expect((await event).value).toMatchObject({ value: String(i) });
      }
      expect([...firsts].sort()).toEqual(behaveAs === '3.7' ? ['event', 'response'] : ['event']);
    },
  );
});

it('a fork and a restarted member keep the behaveAs setting', async () => {
  await using cluster = await startCluster(1, { behaveAs: '3.7' });
  const restarted = await cluster.restart('m1');
  await using fork = await restarted.fork();
  for (const etcd of [restarted, fork])
    expect(await postJson(etcd, 'kv/put', {})).not.toHaveProperty('error');
});
