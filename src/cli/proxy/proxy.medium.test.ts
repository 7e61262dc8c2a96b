import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { connect as connectHttp2 } from 'node:http2';
import { dirname } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect as connectTls } from 'node:tls';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { Authority } from '../../../test/support/certificates.ts';
import { startEtcd } from '../../../test/support/kit.ts';
import { freePort } from '../../../test/support/ports.ts';
import { startProxy } from '../../../test/support/proxies.ts';
import { startRelay } from '../../../test/support/relay.ts';
import { limits } from '../../base/limits.ts';
import { encodeLeaseKeepAliveRequest } from '../../codec/gen/etcdserverpb.ts';
import { encode } from '../../codec/wire.ts';
import { CompactedError, type ConnectOptions, connect, type EtcdClient, op } from '../../index.ts';
import { nameLookup } from '../../platform/name-lookup.ts';
import { Batcher } from './batcher.ts';

const ALL = { prefix: '' };
const CACHED = { serializable: true };
/** A WatchRequest that creates a watch on the key `a`. */
const WATCH_A = Buffer.from('0a030a0161', 'hex');

function kept<T extends AsyncDisposable>(resource: T): T {
  onTestFinished(async () => resource[Symbol.asyncDispose]());
  return resource;
}

async function setUp(command: string, ...flags: string[]) {
  const [url = ''] = kept(await startEtcd({ bcryptCost: 4 })).clientUrls;
  const relay = await startRelay(url);
  onTestFinished(() => relay[Symbol.dispose]());
  const proxy = kept(await startProxy(command, `--endpoints=${relay.url}`, ...flags));
  const open = (options?: ConnectOptions) => kept(connect(proxy.url, options));
  const direct = kept(connect(url, { username: 'root', password: 'secret' }));
  const metric = async (path: string, name: string): Promise<number> => {
    const text = await (await fetch(proxy.url + path)).text();
    return Number(new RegExp(`^etcd_\\w+_${name} (\\d+)`, 'm').exec(text)?.[1]);
  };
  const upstreamWatches = () => metric('/metrics', 'mvcc_watcher_total');
  return { url, relay, proxy, open, direct, client: open(), metric, upstreamWatches };
}

const createRequest = <T>(value: T) =>
  ({ requestUnion: { case: 'createRequest', value } }) as const;

/** A gRPC call without our client, which would retry and set its own headers. */
function rawCall(url: string, method: string, messages: readonly Uint8Array[], headers = {}) {
  const session = connectHttp2(url);
  onTestFinished(() => session.destroy());
  const frames = messages.flatMap((message) => [Buffer.of(0, 0, 0, 0, message.length), message]);
  return session
    .request({
      ':method': 'POST',
      ':path': `/etcdserverpb.${method}`,
      'content-type': 'application/grpc',
      ...headers,
    })
    .end(Buffer.concat(frames));
}

describe('grpc-proxy', () => {
  it('serves 1000 watchers from one upstream watch', async () => {
    const { open, direct, upstreamWatches } = await setUp('grpc-proxy');
    const clients = Array.from({ length: 10 }, () => open());
    const watchers = clients.flatMap((client) =>
      Array.from({ length: 100 }, () => client.watch('a')),
    );
    await Promise.all(watchers.map((watcher) => watcher.ready()));
    await direct.put('a', '1');
    for (const watcher of watchers) expect((await watcher.next()).value?.value).toBe('1');
    expect(await upstreamWatches()).toBe(1);
    await Promise.all(clients.map((client) => client.close()));
    await expect.poll(upstreamWatches).toBe(0);
  });

  it('starts each watcher at its own revision and merges them once they catch up', async () => {
    const { client, direct, upstreamWatches } = await setUp('grpc-proxy');
    for (let i = 0; i < 4; i++) await direct.put('a', '');
    await direct.compact(3);
    const starts = [7, 0, 5, 3, 4];
    const compacted = client.watch('a', { from: 2 });
    const watchers = starts.map((from) => client.watch('a', { from }));
    await Promise.all(watchers.map((watcher) => watcher.ready()));
    for (let i = 0; i < 3; i++) await direct.put('a', '');
    await expect(compacted.next()).rejects.toBeInstanceOf(CompactedError);
    for (const [i, watcher] of watchers.entries()) {
      for (let at = starts[i] || 6; at <= 8; at++)
        expect((await watcher.next()).value?.modRevision).toBe(at);
    }
    await expect.poll(upstreamWatches).toBe(1);
  });

  it('responds to watch progress requests, keeps client-chosen watch IDs and fragments large responses', async () => {
    const { client } = await setUp('grpc-proxy');
    const big = Buffer.alloc(600_000);
    await client.txn().do(op.put('a', big), op.put('b', big)).commit();
    await client.delete('a');
    expect(await client.history('a')).toMatchObject([{ type: 'put' }, { type: 'delete' }]);
    const stream = client.rpc.watch([
      createRequest({ key: 'a', rangeEnd: 'c', startRevision: 1, watchId: 7, fragment: true }),
    ]);
    for (const expected of [{ created: true }, { fragment: true }, { fragment: false }]) {
      expect((await stream.next()).value).toMatchObject({ watchId: 7, ...expected });
    }
  });

  it('delays a progress response until a watch that starts at a future revision is cancelled', async () => {
    const { client, direct } = await setUp('grpc-proxy');
    const later = async function* () {
      yield createRequest({ key: 'a', watchId: 1 });
      yield createRequest({ key: 'a', watchId: 2, startRevision: 99 });
      yield { requestUnion: { case: 'progressRequest', value: {} } } as const;
      // Its own progress request has the proxy report to every watcher.
      await client.history('none');
      yield { requestUnion: { case: 'cancelRequest', value: { watchId: 2 } } } as const;
    };
    await direct.put('a', '');
    const stream = client.rpc.watch(later());
    for (const expected of [{ watchId: 1 }, { watchId: 2 }, { canceled: true }, { watchId: -1 }])
      expect((await stream.next()).value).toMatchObject(expected);
  });

  it("responds to a progress request while another client's watch starts at a future revision", async () => {
    const { client, direct } = await setUp('grpc-proxy');
    await direct.put('a', '');
    await client.rpc.watch([createRequest({ key: 'b', startRevision: 99 })]).next();
    const stream = client.rpc.watch([
      createRequest({ key: 'a' }),
      { requestUnion: { case: 'progressRequest', value: {} } },
    ]);
    for (const expected of [{ created: true }, { watchId: -1, header: { revision: 2 } }])
      expect((await stream.next()).value).toMatchObject(expected);
  });

  it('detaches a client that stops reading from the shared watch, and lets it catch up later', async () => {
    const { client, direct, upstreamWatches } = await setUp('grpc-proxy');
    const slow = client.rpc.watch([createRequest({ key: 'a' })]);
    await slow.next();
    for (let i = 0; i < 16; i++) await direct.put('a', Buffer.alloc(1 << 20));
    await expect.poll(upstreamWatches).toBe(0);
    let count = 0;
    while (count < 16) count += (await slow.next()).value?.events.length ?? Number.NaN;
    expect(count).toBe(16);
  });

  it('shares upstream renewals among concurrent keep-alives, and responds to each', async () => {
    const { proxy, direct, metric } = await setUp('grpc-proxy');
    const { id } = await direct.rpc.leaseGrant({ ttl: 600 });
    const requests = Array(100).fill(encode(encodeLeaseKeepAliveRequest, { id }));
    const responses = await buffer(rawCall(proxy.url, 'Lease/LeaseKeepAlive', requests));
    expect(responses.length).toBe(100 * (5 + responses.readUInt32BE(1)));
    const renewals = await metric('/metrics', 'lease_renewed_total');
    expect(renewals).toBeGreaterThan(0);
    expect(renewals).toBeLessThan(50);
  });

  it('renews a lease while the renewal of an earlier request waits, and responds in order', async () => {
    await using etcd = await startEtcd();
    const proxy = kept(await startProxy('grpc-proxy', `--endpoints=${etcd.clientUrls}`));
    const { rpc } = etcd.client;
    const [first, second] = [await rpc.leaseGrant({ ttl: 60 }), await rpc.leaseGrant({ ttl: 90 })];
    const held = etcd.hold({ method: 'leaseKeepAlive' });
    async function* requests() {
      yield { id: first.id };
      await held.reached();
      yield { id: second.id };
      await etcd.waitForCall({ method: 'leaseKeepAlive', outcome: 'OK' });
      held.release();
    }
    const ids: bigint[] = [];
    for await (const { id } of kept(connect(proxy.url)).rpc.leaseKeepAlives(requests()))
      ids.push(id);
    expect(ids).toEqual([first.id, second.id]);
  });

  it('slows a client down whose keep-alives would overfill the queue', async () => {
    const { proxy, direct } = await setUp('grpc-proxy');
    const { id } = await direct.rpc.leaseGrant({ ttl: 600 });
    const count = 3 * limits.keepAlivesQueuedMax;
    const requests = Array(count).fill(encode(encodeLeaseKeepAliveRequest, { id }));
    const responses = await buffer(rawCall(proxy.url, 'Lease/LeaseKeepAlive', requests));
    expect(responses.length).toBe(count * (5 + responses.readUInt32BE(1)));
  });

  it('caches serializable ranges until the store changes', async () => {
    const { client, direct, metric } = await setUp('grpc-proxy');
    for (const value of '12') {
      await direct.put('a', value);
      for (let i = 0; i < 3; i++) expect(await client.get('a', CACHED)).toBe(value);
    }
    expect(await metric('/proxy/metrics', 'cache_hits_total')).toBe(4);
  });

  it('never lets the cache or a shared watch bypass authentication', async () => {
    const { open, client, direct } = await setUp('grpc-proxy');
    const { auth } = direct;
    const warm = async (user: EtcdClient) => {
      expect(await user.getAll(ALL, CACHED)).toEqual({ a: 'secret' });
      const watcher = user.watch(ALL);
      await watcher.ready();
      return watcher;
    };
    const expectRefused = async (user: EtcdClient, text: string) => {
      await expect(user.getAll(ALL, CACHED)).rejects.toThrow(text);
      await expect(user.watch(ALL).ready()).rejects.toThrow(text);
    };
    await direct.put('a', 'secret');
    for (const name of ['root', 'reader', 'other']) {
      await auth.addUser(name, 'secret');
      await auth.addRole(name);
      await auth.grantRole(name, name);
    }
    await auth.grantPermission('reader', 'read', ALL);
    await auth.grantPermission('other', 'read', { from: '', to: 'a' });
    await warm(client);
    await auth.enable();
    await expectRefused(client, 'user name is empty');
    const reader = open({ username: 'reader', password: 'secret' });
    const rootWatcher = await warm(open({ username: 'root', password: 'secret' }));
    const watcher = await warm(reader);
    await expectRefused(open({ username: 'other', password: 'secret' }), 'permission denied');
    await expectRefused(open({ token: 'unknown.1' }), 'invalid auth token');
    await auth.revokeRole('reader', 'reader');
    await expectRefused(reader, 'permission denied');
    await direct.put('a', 'new');
    expect((await rootWatcher.next()).value?.value).toBe('new');
    await expect(watcher.next()).rejects.toThrow('permission denied');
  });

  it('confines keys, leases, locks and elections to --namespace', async () => {
    const { client, direct } = await setUp('grpc-proxy', '--namespace=n/');
    const { rpc } = client;
    const { id: lease } = await client.lease(60);
    await direct.put('outside', '', { lease });
    const watcher = client.watch(ALL);
    await watcher.ready();
    await client.put('a', '1', { lease });
    expect((await watcher.next()).value?.key).toBe('a');
    expect(await client.getAll(ALL, CACHED)).toEqual({ a: '1' });
    expect((await rpc.leaseTimeToLive({ id: lease, keys: true })).keys).toEqual(['a']);
    const { key } = await rpc.lock({ name: 'l', lease });
    const { leader } = await rpc.campaign({ name: 'e', lease, value: 'x' });
    await rpc.proclaim({ leader, value: 'y' });
    expect(await direct.get(`n/${leader?.key}`)).toBe('y');
    expect((await rpc.observe([{ name: 'e' }]).next()).value?.kv).toEqual(
      (await rpc.leader({ name: 'e' })).kv,
    );
    await rpc.resign({ leader });
    await rpc.unlock({ key });
    await rpc.unlock({ key: 'outside' });
    expect(await direct.keys(ALL)).toEqual(['n/a', 'outside']);
  });

  it('returns errors while all members are down, and serves calls again once they are back', async () => {
    const { url, relay, proxy, client, direct } = await setUp('grpc-proxy');
    const watcher = client.watch('a');
    await watcher.ready();
    const needsLeader = rawCall(proxy.url, 'Watch/Watch', [WATCH_A], { hasleader: 'true' });
    await once(needsLeader, 'data');
    const ended = once(needsLeader, 'trailers');
    relay.redirect(null);
    expect((await fetch(`${proxy.url}/health`)).status).toBe(503);
    await expect(client.put('a', '0')).rejects.toThrow('no etcd member is reachable');
    expect(decodeURIComponent((await ended)[0]['grpc-message'])).toBe('etcdserver: no leader');
    await direct.put('a', '1');
    relay.redirect(url);
    expect((await watcher.next()).value?.value).toBe('1');
    expect(await (await fetch(`${proxy.url}/health`)).json()).toMatchObject({ health: 'true' });
  });

  it('lists the registered proxies as members', async () => {
    const flags = ['--resolver-prefix=p', '--resolver-ttl=60'];
    const { url, client } = await setUp('grpc-proxy', ...flags, '--advertise-client-url=a:1');
    kept(
      await startProxy('grpc-proxy', `--endpoints=${url}`, ...flags, '--advertise-client-url=b:1'),
    );
    await client.put('p/unrelated', 'text');
    await expect
      .poll(() => client.cluster.members())
      .toMatchObject([{ clientUrls: ['a:1'] }, { clientUrls: ['b:1'] }]);
  });

  it('uses TLS on both sides, and refuses a certificate that names a user', async () => {
    const ca = new Authority();
    onTestFinished(() => rmSync(dirname(ca.certFile), { recursive: true }));
    const { certFile, keyFile, cert, key } = ca.issue({ commonName: 'root', names: ['127.0.0.1'] });
    const etcd = kept(
      await startEtcd({ listenClientUrls: ['https://127.0.0.1:0'], certFile, keyFile }),
    );
    const flags = [
      `--endpoints=${etcd.clientUrls}`,
      `--cacert=${ca.certFile}`,
      `--cert-file=${certFile}`,
      `--key-file=${keyFile}`,
      `--trusted-ca-file=${ca.certFile}`,
    ];
    const { url } = kept(await startProxy('grpc-proxy', ...flags));
    const tls = { ca: ca.cert, cert, key };
    expect(await kept(connect(url, { tls })).get('a')).toBeNull();
    await expect(
      kept(connect(url, { tls: { ca: ca.cert }, timeoutMs: 300 })).get('a'),
    ).rejects.toThrow();
    const session = connectHttp2(url, tls);
    const [head] = await once(session.request({ ':path': '/metrics' }).resume(), 'response');
    session.destroy();
    expect(head[':status']).toBe(200);
    await expect(
      startProxy('grpc-proxy', ...flags, `--cert=${certFile}`, `--key=${keyFile}`),
    ).rejects.toThrow('non empty Common Name');
    const saved = ca.file('renewed', `#${ca.issue().cert}${cert}`);
    await expect(
      startProxy('grpc-proxy', ...flags, `--cert=${saved}`, `--key=${keyFile}`),
    ).rejects.toThrow('non empty Common Name (root)');
  });

  it('accepts only the cipher suites in --listen-cipher-suites', async () => {
    const ca = new Authority();
    onTestFinished(() => rmSync(dirname(ca.certFile), { recursive: true }));
    const { certFile, keyFile } = ca.issue();
    const { url } = kept(
      await startProxy(
        'grpc-proxy',
        '--endpoints=127.0.0.1:1',
        `--cert-file=${certFile}`,
        `--key-file=${keyFile}`,
        '--listen-cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384',
      ),
    );
    const handshake = (ciphers: string) => {
      const options = { ca: ca.cert, ciphers, maxVersion: 'TLSv1.2' } as const;
      const socket = connectTls(Number(new URL(url).port), '127.0.0.1', options);
      return once(socket, 'secureConnect').finally(() => socket.destroy());
    };
    await handshake('ECDHE-ECDSA-AES256-GCM-SHA384');
    await expect(handshake('ECDHE-ECDSA-AES128-GCM-SHA256')).rejects.toThrow('handshake failure');
  });

  it('fails only the call whose request is malformed', async () => {
    const { proxy, client } = await setUp('grpc-proxy', '--experimental-serializable-ordering');
    const statuses = [];
    for (const name of [
      'KV/Range',
      'KV/Txn',
      'KV/Put',
      'Watch/Watch',
      'Lease/LeaseKeepAlive',
      'KV/None',
    ]) {
      const [head] = await once(rawCall(proxy.url, name, [Buffer.of(0xff)]), 'response');
      statuses.push(head['grpc-status']);
    }
    expect(statuses).toEqual(['13', '13', '13', '13', '13', '12']);
    expect(await client.get('a', CACHED)).toBeNull();
  });

  it('shares an upstream call only among equal requests that arrived before the call was sent', async () => {
    const batcher = new Batcher<number>();
    let calls = 0;
    const run = (key: string) => batcher.run(key, async () => ++calls);
    expect(await Promise.all([...'aaaba'].map(run))).toEqual([1, 3, 3, 2, 3]);
    expect(await run('a')).toBe(4);
  });
});

describe('gateway', () => {
  it('forwards connections to its endpoints round-robin, and skips an endpoint that is down', async () => {
    const members = await Promise.all([...'ab'].map((id) => startEtcd({ seed: { id } })));
    const urls = members.flatMap((member) => kept(member).clientUrls);
    const { url } = kept(await startProxy('gateway', `--endpoints=127.0.0.1:1,${urls}`));
    for (const id of 'abab') expect(await kept(connect(url)).get('id')).toBe(id);
  });

  it('waits for a slow connection to its last endpoint', async () => {
    const { port } = new URL(kept(await startEtcd()).clientUrls[0] ?? '');
    const { url } = kept(await startProxy('gateway', `--endpoints=localhost:${port}`));
    const addresses = nameLookup.addresses.bind(nameLookup);
    using _slow = vi
      .spyOn(nameLookup, 'addresses')
      .mockImplementation((name) => sleep(2100).then(() => addresses(name)));
    expect((await fetch(`${url}/version`)).status).toBe(200);
  });

  it('recovers before --retry-delay when every endpoint was down', async () => {
    const member = `http://127.0.0.1:${await freePort()}`;
    const client = kept(connect(kept(await startProxy('gateway', `--endpoints=${member}`)).url));
    await expect(client.put('a', '1', { timeoutMs: 300 })).rejects.toMatchObject({
      isUnsent: true,
    });
    kept(await startEtcd({ listenClientUrls: [member] }));
    expect(await client.get('a')).toBeNull();
  });
});

it.each([
  ['gateway', '--listen-addr=nonsense', 'must be host:port'],
  ['gateway', '--listen-addr=127.0.0.1:1', 'own --listen-addr'],
  ['grpc-proxy', '--resolver-prefix=p', 'invalid resolver-ttl 0'],
  ['grpc-proxy', '--tls-min-version=SSL3', 'SSL3'],
  ['grpc-proxy', '--experimental-leasing-prefix=p', 'not supported'],
])('%s fails to start with the invalid flag %s', async (command, flag, message) => {
  await expect(startProxy(command, '--endpoints=127.0.0.1:1', flag)).rejects.toThrow(message);
});
