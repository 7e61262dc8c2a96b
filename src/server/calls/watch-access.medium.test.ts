import { once } from 'node:events';
import { request } from 'node:http';
import { createInterface } from 'node:readline';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { startEtcd } from '../../../test/support/kit.ts';
import { mustPost, post } from '../../../test/support/post.ts';
import type { Etcd } from '../../index.ts';

let etcd: Etcd;
let root: string;
let streams: AbortController[];

beforeEach(async () => {
  streams = [];
  etcd = await startEtcd({ memory: true });
  await mustPost(etcd, 'auth/user/add', { name: 'root', password: 'r' });
  await mustPost(etcd, 'auth/role/add', { name: 'root' });
  await mustPost(etcd, 'auth/user/grant', { user: 'root', role: 'root' });
  await mustPost(etcd, 'auth/user/add', { name: 'reader', password: 'r' });
  await mustPost(etcd, 'auth/role/add', { name: 'reads-a' });
  await mustPost(etcd, 'auth/role/grant', {
    name: 'reads-a',
    perm: { permType: 'READ', key: key('a') },
  });
  await mustPost(etcd, 'auth/user/grant', { user: 'reader', role: 'reads-a' });
});

afterEach(async () => {
  for (const stream of streams) stream.abort();
  await etcd.close();
});

const key = (text: string): string => Buffer.from(text).toString('base64');

async function login(name: string): Promise<string> {
  return String((await mustPost(etcd, 'auth/authenticate', { name, password: 'r' }))['token']);
}

async function enable(): Promise<void> {
  await mustPost(etcd, 'auth/enable', {});
  root = await login('root');
}

/** Reads the lines of a stream one by one, including its final error. */
async function stream(path: string, body: object, token: string) {
  const stream = new AbortController();
  streams.push(stream);
  const answer = await post(etcd, path, body, { token, signal: stream.signal });
  const lines = linesOf(answer);
  return async (): Promise<Record<string, unknown>> => {
    const { value } = await lines.next();
    const line = JSON.parse(String(value)) as Record<string, Record<string, unknown>>;
    return line['result'] ?? line;
  };
}

/** A watch on `a`. */
async function watch(token: string): Promise<() => Promise<Record<string, unknown>>> {
  const next = await stream('watch', { create_request: { key: key('a') } }, token);
  expect(await next()).toMatchObject({ created: true });
  return next;
}

async function* linesOf({ body }: Response): AsyncGenerator<string> {
  let rest = '';
  for await (const chunk of body ?? []) {
    const parts = (rest + Buffer.from(chunk).toString()).split('\n');
    rest = parts.pop() ?? '';
    yield* parts;
  }
}

const DENIED = {
  canceled: true,
  cancel_reason: 'rpc error: code = PermissionDenied desc = etcdserver: permission denied',
};

it('a watch is cancelled when its user loses read permission', async () => {
  await enable();
  const next = await watch(await login('reader'));
  await mustPost(etcd, 'kv/put', { key: key('a'), value: key('1') }, { token: root });
  expect(await next()).toMatchObject({ events: [{ kv: { value: key('1') } }] });
  await mustPost(etcd, 'auth/role/revoke', { role: 'reads-a', key: key('a') }, { token: root });
  await mustPost(etcd, 'kv/put', { key: key('a'), value: key('2') }, { token: root });
  expect(await next()).toMatchObject(DENIED);
});

it('a watch reports no progress past events that its user was not allowed to see', async () => {
  await using manual = await startEtcd({ time: 'manual' });
  const sent = request(`${manual.clientUrls[0]}/v3/watch`, { method: 'POST' });
  sent.on('error', String).write(JSON.stringify({ create_request: { key: key('a') } }));
  const [input] = await once(sent, 'response');
  const lines = createInterface({ input }).on('error', String)[Symbol.asyncIterator]();
  expect((await lines.next()).value).toContain('"created":true');
  const { rpc } = manual.client;
  await rpc.userAdd({ name: 'root', password: 'r' });
  await rpc.userGrantRole({ user: 'root', role: 'root' });
  await rpc.authEnable({});
  await (await manual.link({ username: 'root', password: 'r' })).client.put('a', '1');
  // Time stands still, so no tick has cancelled the watch yet.
  sent.write('{"progress_request":{}}{"cancel_request":{}}');
  expect((await lines.next()).value).toContain('"canceled":true');
});

it('a watch stays open across auth changes that preserve its read permission', async () => {
  await enable();
  const next = await watch(await login('reader'));
  await mustPost(etcd, 'auth/user/add', { name: 'other', password: 'r' }, { token: root });
  await mustPost(etcd, 'kv/put', { key: key('a'), value: key('1') }, { token: root });
  expect(await next()).toMatchObject({ events: [{ kv: { value: key('1') } }] });
});

it('anonymous watches are cancelled when auth is enabled', async () => {
  const next = await watch('');
  await enable();
  expect(await next()).toMatchObject(DENIED);
});

describe('an election Observe stream', () => {
  const perm = { permType: 'READ', key: key('e/'), range_end: key('e0') };
  const ended = { error: { message: 'etcdserver: permission denied' } };
  let next: () => Promise<Record<string, unknown>>;

  beforeEach(async () => {
    await mustPost(etcd, 'auth/role/grant', { name: 'reads-a', perm });
    await enable();
    const { ID: lease } = await mustPost(etcd, 'lease/grant', { TTL: 3600 }, { token: root });
    await mustPost(
      etcd,
      'election/campaign',
      { name: key('e'), lease, value: key('1') },
      { token: root },
    );
    next = await stream('election/observe', { name: key('e') }, await login('reader'));
    expect(await next()).toMatchObject({ kv: { value: key('1') } });
  });

  it('fails when read permission on the election is revoked', async () => {
    await mustPost(
      etcd,
      'auth/role/revoke',
      { role: 'reads-a', key: perm.key, range_end: perm.range_end },
      { token: root },
    );
    expect(await next()).toMatchObject(ended);
  });

  it('fails when its user is deleted', async () => {
    await mustPost(etcd, 'auth/user/delete', { name: 'reader' }, { token: root });
    expect(await next()).toMatchObject(ended);
  });
});
