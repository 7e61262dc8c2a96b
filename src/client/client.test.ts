import { EventEmitter, once } from 'node:events';
import { constants, createServer, type ServerHttp2Stream } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { setImmediate } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { clientStories, type Subject } from '../../test/support/client-stories.ts';
import { startCluster, startEtcd } from '../../test/support/kit.ts';
import { must } from '../base/assert.ts';
import { connect, type EtcdClient, key } from '../index.ts';

async function inMemory(): Promise<Subject> {
  const cluster = await startCluster(1, { memory: true });
  return {
    url: must(cluster.clientUrls[0], 'a URL'),
    stop: async () => {
      await cluster.stop('m1');
    },
    start: async () => {
      await cluster.restart('m1');
    },
    close: () => cluster.close(),
  };
}

clientStories('the client, with a member in memory', inMemory);

it('the client fails over from a dead endpoint, even for a write', async () => {
  const { url, close } = await inMemory();
  await using client = connect(['http://127.0.0.1:1', url]);
  await client.put('a', 'b');
  expect(await client.get('a')).toBe('b');
  await close();
});

it('a call fails with UNAVAILABLE and isUnsent if no endpoint is reachable', async () => {
  await using client = connect('http://127.0.0.1:1', { timeoutMs: 200 });
  const error = await client.put('a', 'b').catch((thrown: unknown) => thrown);
  expect(error).toMatchObject({ code: 'UNAVAILABLE', isUnsent: true, isOutcomeUnknown: false });
  expect(String(error)).toMatch(/connection refused.*Is etcd running/s);
  await expect(client.watch('a').ready()).rejects.toMatchObject({ code: 'UNAVAILABLE' });
});

it('a call reports the dial error even if the timeout expires before a retry', async () => {
  await using client = connect('http://127.0.0.1:1', { timeoutMs: 200 });
  await client.put('a', 'b').catch(() => undefined);
  const write = client.put('a', 'b').catch((thrown: unknown) => thrown);
  setTimeout(() => {
    for (const since = performance.now(); performance.now() - since < 300;);
  }, 30);
  expect(await write).toMatchObject({ code: 'UNAVAILABLE', isUnsent: true });
});

it('the client does not retry a write whose response was lost, and reports an unknown outcome', async () => {
  const { url, close } = await inMemory();
  const asked: string[] = [];
  const cut = createServer().on('stream', (stream, headers) => {
    asked.push(String(headers[':path']));
    stream.session?.destroy();
  });
  await new Promise<void>((resolve) => cut.listen(0, '127.0.0.1', resolve));
  const { port } = cut.address() as AddressInfo;
  const endpoints = [`http://127.0.0.1:${port}`, url];
  await using writer = connect(endpoints);
  const error = await writer.put('a', 'b').catch((thrown: unknown) => thrown);
  expect(error).toMatchObject({ code: 'UNAVAILABLE', isUnsent: false, isOutcomeUnknown: true });
  expect(String(error)).toContain('may or may not have been applied');
  expect(asked).toEqual(['/etcdserverpb.KV/Put']);
  // A read is retried, and so is a write that is marked as idempotent.
  await using reader = connect(endpoints);
  expect(await reader.get('a')).toBeNull();
  await using bold = connect(endpoints);
  await bold.put('a', 'c', { repeatable: true });
  expect(await bold.get('a')).toBe('c');
  expect(asked).toHaveLength(3);
  await new Promise((resolve) => cut.close(resolve));
  await close();
});

it('the client passes on a grpc-message whose percent-encoding is invalid', async () => {
  const server = createServer().on('stream', (stream: ServerHttp2Stream) => {
    const refusal = { 'grpc-status': '9', 'grpc-message': '100%' };
    stream.respond({ 'content-type': 'application/grpc', ...refusal }, { endStream: true });
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const { port } = server.address() as AddressInfo;
  await using client = connect(`http://127.0.0.1:${port}`);
  const told = { code: 'FAILED_PRECONDITION', text: '100%' };
  await expect(client.get('a')).rejects.toMatchObject(told);
  await client.close();
  await new Promise((resolve) => server.close(resolve));
});

it("the client reports an unknown outcome for a timeout whose code etcd's proxy has dropped", async () => {
  const server = createServer().on('stream', (stream: ServerHttp2Stream) => {
    const status = { 'grpc-status': '2', 'grpc-message': 'etcdserver: request timed out' };
    stream.respond({ 'content-type': 'application/grpc', ...status }, { endStream: true });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  await using client = connect(`127.0.0.1:${(server.address() as AddressInfo).port}`);
  await expect(client.put('a', 'b')).rejects.toMatchObject({ isOutcomeUnknown: true });
  server.close();
});

it('the client never treats a truncated response stream as complete', async () => {
  const reading = new EventEmitter();
  const server = createServer().on('stream', async (stream: ServerHttp2Stream) => {
    stream.respond({ 'content-type': 'application/grpc' }, { waitForTrailers: true });
    stream.once('wantTrailers', async () => {
      stream.sendTrailers({ 'grpc-status': '0' });
      await setImmediate();
      stream.close(constants.NGHTTP2_CANCEL);
    });
    stream.once('close', () => reading.emit('reset'));
    stream.on('error', () => undefined).write(Buffer.alloc(5));
    await once(reading, 'begun');
    stream.end(Buffer.alloc(5));
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const { port } = server.address() as AddressInfo;
  await using client = connect(`http://127.0.0.1:${port}`);
  async function* request() {
    yield {};
    await once(reading, 'reset');
  }
  const read = async (): Promise<number> => {
    let count = 0;
    for await (const _ of client.rpc.rangeStream(request())) {
      if (count++ > 0) continue;
      const reset = once(reading, 'reset');
      reading.emit('begun');
      await reset;
      for (let turn = 0; turn < 20; turn++) await setImmediate();
    }
    return count;
  };
  for (let i = 0; i < 20; i++) expect(await read().catch(() => 2)).toBe(2);
  await client.close();
  await new Promise((resolve) => server.close(resolve));
});

it.each([
  [
    'no text',
    () => connect(5 as never),
    'at least one endpoint, for example http://127.0.0.1:2379',
  ],
  ['an unknown scheme', () => connect('ftp://a:1'), 'cannot use ftp://a:1 as an endpoint'],
  ['an unknown option', () => connect('http://a:1', { timeOut: 1 } as never), 'no option timeOut'],
])('connect throws for %s', (_, make, message) => {
  expect(make).toThrow(message);
});

// Mistakes that plain JavaScript allows. They fail before any request, so no server is needed.
it.each<[string, (client: EtcdClient) => Promise<unknown>, string]>([
  ['a number', (client) => client.put('a', 1 as never), 'text or bytes, not number'],
  ['no value', (client) => client.put('a', undefined as never), 'text or bytes, not undefined'],
  ['no key', (client) => client.get(undefined as never), 'text or bytes, not undefined'],
  [
    'an unknown range',
    (client) => client.getAll({ prefx: 'a' } as never),
    'expected a key, { prefix }',
  ],
  ['a misspelt end', (client) => client.delete({ from: 'a', end: 'b' } as never), 'no field end'],
  ['a prefix with a start', (client) => client.delete({ prefix: 'a', from: 'ab' }), 'not both'],
  ['a bare callback', (client) => client.mirror('a', (() => {}) as never), 'timeoutMs, onChange }'],
  ['a lock on a lease id', (client) => client.lock('a', { lease: 5n as never }), 'not its id'],
  ['a boolean condition', async (client) => client.txn().if(true as never), 'takes conditions'],
  ['a list of operations', async (client) => client.txn().do([] as never), 'an array: spread it'],
  ['no operation', async (client) => client.txn().else(undefined as never), 'takes operations'],
  [
    'a time to live',
    (client) => client.put('a', 'b', { ttl: 5 } as never),
    'expires with its lease',
  ],
  [
    'a lease by number',
    (client) => client.put('a', 'b', { lease: -1 as never }),
    'option lease must be',
  ],
  [
    'a lease of text',
    (client) => client.lease('10s' as never),
    "whole seconds, such as 10, not '10s'",
  ],
  [
    'a lease of a bigint',
    (client) => client.lease(10n as never),
    'whole seconds, such as 10, not 10n',
  ],
  [
    'a lease of -1',
    (client) => client.lease(-1),
    'a lease needs whole seconds, such as 10, not -1',
  ],
])('the client rejects %s, with advice in the error', async (_, call, message) => {
  await using client = connect('http://127.0.0.1:1');
  await expect(call(client)).rejects.toThrow(message);
});

it("a transaction's lease comparison accepts either a lease object or a lease ID", async () => {
  await using etcd = await startEtcd();
  const lease = await etcd.client.lease(60);
  await etcd.client.put('a', '1', { lease });
  const holds = async (given: typeof lease | bigint) =>
    (await etcd.client.txn().if(key('a').lease('=', given)).commit()).succeeded;
  expect(await Promise.all([lease, lease.id, 0n].map(holds))).toEqual([true, true, false]);
});

it('closing the client fails its pending calls and watches', async () => {
  const client = connect('http://127.0.0.1:1');
  const call = client.get('a');
  const watcher = client.watch('a');
  const ready = watcher.ready();
  await client.close();
  await expect(call).rejects.toThrow('the client is closed');
  await expect(ready).rejects.toThrow('the client is closed');
  await expect(client.get('a')).rejects.toThrow('the client is closed');
});

it('the client keeps writing, watching and holding its lock after a leader failover', async () => {
  const cluster = await startCluster(3, { memory: true });
  await using client = connect(cluster.clientUrls);
  await using watcher = client.watch('a');
  await watcher.ready();
  const lock = await client.lock('l');
  const { name } = await cluster.leader();
  await cluster.stop(name);
  // A write during the failover may have an unknown outcome, so allow a retry.
  await client.put('a', 'b', { repeatable: true });
  expect((await watcher.next()).value).toMatchObject({ type: 'put', value: 'b' });
  expect(lock.signal.aborted).toBe(false);
  await lock.release();
  await cluster.close();
});
