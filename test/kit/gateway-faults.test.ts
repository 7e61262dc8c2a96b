// A client of the JSON gateway, as Patroni is, meets each fault that a gRPC client meets.
import { describe, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import type { Etcd } from '../../src/index.ts';
import { gatewayPut, post } from '../support/post.ts';
import { startCluster, startEtcd } from '../support/probed-kit.ts';

const MANUAL = { time: 'manual' } as const;
const WATCH = { create_request: { key: btoa('a') } };

/** The lines of a watch after its first one. */
async function watch(to: Pick<Etcd, 'clientUrls'>): Promise<() => Promise<string>> {
  const { body } = await post(to, 'watch', WATCH);
  const reader = must(body, 'a body').getReader();
  const next = async () => Buffer.from((await reader.read()).value ?? []).toString();
  expect(await next()).toContain('"created":true');
  return next;
}

function tracked<T>(promise: Promise<T>) {
  const state = { promise, isSettled: false };
  const settle = (): void => void Object.assign(state, { isSettled: true });
  promise.then(settle, settle);
  return state;
}

describe('fail()', () => {
  it.each([
    ['UNAVAILABLE', 14, 503],
    ['DEADLINE_EXCEEDED', 4, 504],
    ['UNAUTHENTICATED', 16, 401],
  ] as const)(
    'rejects a gateway call with the injected code %s and the matching HTTP status',
    async (name, code, status) => {
      await using etcd = await startEtcd(MANUAL);
      const fault = etcd.fail({ method: 'put', code: name, message: 'no' });
      const response = await gatewayPut(etcd, 'a');
      expect([response.status, await response.json()]).toMatchObject([
        status,
        { code, message: 'no' },
      ]);
      await gatewayPut(etcd, 'b');
      expect([fault.hits, await etcd.dump()]).toEqual([1, { b: '1' }]);
    },
  );

  it('with isCarriedOut applies a gateway write but responds with HTTP 503', async () => {
    await using etcd = await startEtcd(MANUAL);
    const fault = etcd.fail({ isCarriedOut: true });
    expect((await gatewayPut(etcd, 'a')).status).toBe(503);
    expect([fault.hits, await etcd.dump()]).toEqual([1, { a: '1' }]);
  });

  it.each([
    [false, {}],
    [true, { a: '1' }],
  ])(
    'makes a gateway lease renewal respond with HTTP 503 (isCarriedOut: %s)',
    async (isCarriedOut, keys) => {
      await using etcd = await startEtcd(MANUAL);
      await post(etcd, 'lease/grant', { ID: 7, TTL: 10 });
      await gatewayPut(etcd, 'a', { lease: 7 });
      await etcd.advance('6s');
      const fault = etcd.fail({ method: 'leaseKeepAlive', isCarriedOut });
      expect((await post(etcd, 'lease/keepalive', { ID: 7 })).status).toBe(503);
      await etcd.advance('6s');
      expect([fault.hits, await etcd.dump()]).toEqual([1, keys]);
    },
  );

  it('ends an open watch, and refuses a new one', async () => {
    await using etcd = await startEtcd(MANUAL);
    const next = await watch(etcd);
    const fault = etcd.fail({ method: 'watch', times: 2 });
    expect(await next()).toContain('made to fail');
    expect([(await post(etcd, 'watch', WATCH)).status, fault.hits]).toEqual([503, 2]);
  });

  it('with isCarriedOut sends a gateway watch an error instead of its next event', async () => {
    await using etcd = await startEtcd(MANUAL);
    const next = await watch(etcd);
    const fault = etcd.fail({ method: 'watch', isCarriedOut: true });
    await gatewayPut(etcd, 'a');
    expect([await next(), fault.hits]).toEqual([expect.stringContaining('made to fail'), 1]);
  });
});

it.each([
  ['a slow disk', (etcd: Etcd) => etcd.disturbDisk({ delay: '1h' })],
  ['a pause', (etcd: Etcd) => etcd.pause()],
])('%s blocks a gateway write until the fault is cleared', async (_, inject) => {
  await using etcd = await startEtcd(MANUAL);
  const fault = inject(etcd);
  const put = tracked(gatewayPut(etcd, 'a'));
  await expect.poll(() => fault.hits).toBeGreaterThan(0);
  await etcd.advance('1s');
  expect(put.isSettled).toBe(false);
  fault.clear();
  expect((await put.promise).status).toBe(200);
});

it('a paused member does not respond on /version, /health or the v2 API until it resumes', async () => {
  await using etcd = await startEtcd({ ...MANUAL, enableV2: true });
  await using other = await startEtcd(MANUAL);
  const fault = etcd.pause();
  const paths = ['/version', '/health', '/v2/keys/'];
  const held = paths.map((path) => tracked(fetch(etcd.clientUrls[0] + path)));
  // The same event loop serves these, each later than the requests above.
  for (const key of 'abc') await gatewayPut(other, key);
  expect(held.filter(({ isSettled }) => isSettled)).toEqual([]);
  fault.clear();
  for (const { promise } of held) expect((await promise).status).toBe(200);
});

it.each(['ENOSPC', 'EIO'] as const)(
  'a gateway write is not acknowledged if the disk fails with %s',
  async (error) => {
    await using etcd = await startEtcd(MANUAL);
    const fault = etcd.disturbDisk({ error });
    const response = await gatewayPut(etcd, 'a').catch(() => null);
    expect(response?.status).not.toBe(200);
    expect(fault.hits).toBeGreaterThan(0);
  },
);

describe('a client link', () => {
  it('shows its own URLs in the member list, only to its clients', async () => {
    await using cluster = await startCluster(2, MANUAL);
    const [another, link] = [await cluster.link(), await cluster.link()];
    const discovered = async (to: Pick<Etcd, 'clientUrls'>) =>
      (await (await post(to, 'cluster/member/list', {})).text()).match(
        /(?<="clientURLs":\[")[^"]+/g,
      );
    expect((await discovered(link))?.sort()).toEqual(link.clientUrls.toSorted());
    const { members } = await link.client.rpc.memberList({});
    expect(members.flatMap(({ clientUrls }) => clientUrls)).toEqual(await discovered(link));
    for (const other of [another, cluster]) {
      expect((await discovered(other))?.sort()).toEqual(other.clientUrls.toSorted());
    }
  });

  it('fails open gateway watches and new writes after cut()', async () => {
    await using etcd = await startEtcd(MANUAL);
    const link = await etcd.link();
    const next = await watch(link);
    const fault = link.cut();
    await expect(next()).rejects.toThrow();
    await expect(gatewayPut(link, 'a')).rejects.toThrow();
    expect(fault.hits).toBeGreaterThan(1);
    expect(await etcd.dump()).toEqual({});
  });

  it.each(['blackHole', 'delay'] as const)(
    'blocks a gateway write after %s() until the fault is cleared',
    async (kind) => {
      await using etcd = await startEtcd(MANUAL);
      const link = await etcd.link();
      const fault = link[kind]('1h');
      const put = gatewayPut(link, 'a');
      await expect.poll(() => fault.hits).toBeGreaterThan(0);
      await etcd.advance('1s');
      expect(await etcd.dump()).toEqual({});
      fault.clear();
      expect((await put).status).toBe(200);
    },
  );
});

describe('in a cluster', () => {
  it.each(['partition', 'disturb'])(
    'a member that %s() cuts off responds "no leader" to a gateway read that requires a leader',
    async (kind) => {
      await using cluster = await startCluster(2, MANUAL);
      const fault =
        kind === 'disturb' ? cluster.disturb('m1', 'm2', { loss: 1 }) : cluster.partition();
      await cluster.advance('5s');
      const headers = { 'grpc-metadata-hasleader': 'true' };
      const response = await post(
        cluster.member('m2'),
        'kv/range',
        { key: btoa('a') },
        { headers },
      );
      expect(await response.json()).toMatchObject({ message: 'etcdserver: no leader' });
      expect(fault.hits).toBeGreaterThan(0);
    },
  );

  it.each(['isolate', 'crash', 'stop'] as const)(
    '%s() on a member fails its open gateway watches and new writes',
    async (kind) => {
      await using cluster = await startCluster(2, MANUAL);
      const member = cluster.member('m1');
      const next = (await watch(member))().catch(() => 'error');
      await cluster[kind]('m1', { clients: true });
      expect(await next).toContain('error');
      await expect(gatewayPut(member, 'a')).rejects.toThrow();
    },
  );
});
