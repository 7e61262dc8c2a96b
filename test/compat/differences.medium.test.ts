// Known differences from etcd that need no etcd to show: each case belongs to entries of
// docs/reference/compat.md. When one fails because the difference is gone, its entry goes as well.
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { methodSchemas } from '../../src/codec/gen/methods.ts';
import type { Etcd } from '../../src/index.ts';
import { startEtcd } from '../support/kit.ts';
import { post, postText } from '../support/post.ts';

let etcd: Etcd;
let url: string;

beforeAll(async () => {
  etcd = await startEtcd({ memory: true });
  url = etcd.clientUrls[0] ?? '';
});
afterAll(() => etcd.close());

const base64 = (text: string): string => Buffer.from(text).toString('base64');

it('the server has every RPC method of etcd', async () => {
  const found: string[] = [];
  for (const { service, name, post: routes, kind } of methodSchemas) {
    const [route] = routes;
    if (route === undefined || kind === 'bidi' || !service.startsWith('etcdserverpb.')) continue;
    const text = await postText(url, route.replace('/v3/', ''));
    if (text.includes('"code":12')) found.push(`${service.split('.')[1]}/${name}`);
  }
  expect(found).toEqual([]);
});

it('a gateway error response repeats its message in the `error` field', async () => {
  const response = await post(url, 'kv/put');
  const message = 'etcdserver: key is not provided';
  expect(response.status).toBe(400);
  expect(await response.json()).toMatchObject({ error: message, message, code: 3 });
});

it('the server clamps numbers that it echoes from a request to 53 bits', async () => {
  const text = await postText(url, 'maintenance/hashkv', '{"revision":"-9223372036854775808"}');
  expect(JSON.parse(text)).toMatchObject({ hash_revision: '-9007199254740991' });
  const body = '{"create_request":{"key":"YQ==","watch_id":"9007199254740995"}}';
  const response = await post(url, 'watch', body);
  const chunk = await response.body?.getReader().read();
  expect(Buffer.from(chunk?.value ?? []).toString()).toContain('"watch_id":"9007199254740991"');
  await response.body?.cancel().catch(() => undefined);
});

it('RangeStream splits a long range into several responses even if the request has a sort target', async () => {
  for (let i = 0; i < 30; i++) {
    const key = base64(`sorted/${String(i).padStart(2, '0')}`);
    await postText(url, 'kv/put', { key, value: base64(String(99 - i)) });
  }
  const request = { key: 'sorted/', rangeEnd: 'sorted0', sortTarget: 4, serializable: true };
  const found: number[] = [];
  for await (const { rangeResponse } of etcd.client.rpc.rangeStream([request])) {
    found.push(rangeResponse?.kvs.length ?? 0);
  }
  expect(found).toEqual([10, 20]);
});

it('a member keeps serving during a defragmentation', async () => {
  await Promise.all([
    postText(url, 'maintenance/defragment'),
    ...Array.from({ length: 50 }, (_, i) =>
      postText(url, 'kv/put', { key: base64(`k${i}`), value: base64('v') }),
    ),
  ]);
  const text = await postText(url, 'kv/range', `{"key":"${base64('k49')}"}`);
  expect(JSON.parse(text).count).toBe('1');
});

it('a member serves gateway calls beyond --max-concurrent-streams', async () => {
  const one = await startEtcd({ memory: true, maxConcurrentStreams: 1 });
  const ending = new AbortController();
  const key = base64('k');
  const watch = await post(one, 'watch', { create_request: { key } }, { signal: ending.signal });
  const range = await post(one, 'kv/range', { key });
  expect([watch.status, range.status]).toEqual([200, 200]);
  ending.abort();
  await one.close();
});

it('Status reports a dbSize that is a multiple of the page size and exceeds five pages', async () => {
  const text = await postText(url, 'maintenance/status', '{}');
  const { dbSize, dbSizeInUse } = JSON.parse(text) as { dbSize: string; dbSizeInUse: string };
  expect(Number(dbSize)).toBeGreaterThan(5 * 4096);
  expect(Number(dbSize) % 4096).toBe(0);
  expect(Number(dbSizeInUse)).toBeLessThanOrEqual(Number(dbSize));
});

it("a member reports Node's metrics under go_* names, and serves no Go-specific debug pages", async () => {
  const metrics = await (await fetch(`${url}/metrics`)).text();
  expect(metrics).toMatch(/^go_info\{version="v\d+\./m);
  expect(metrics).toMatch(/^go_goroutines \d+/m);
  for (const page of ['/debug/requests', '/debug/events', '/debug/pprof/']) {
    expect((await fetch(`${url}${page}`)).status).toBe(404);
  }
  const vars = JSON.parse(await (await fetch(`${url}/debug/vars`)).text());
  const names = ['cmdline', 'file_descriptor_limit', 'raft.status', 'memstats'];
  expect(Object.keys(vars)).toEqual(names);
  expect(vars.memstats).toHaveProperty('heapUsed');
});

it('a member keeps its backend in a LevelDB directory where etcd has one bbolt file', async () => {
  const dataDir = await mkdtemp(join(tmpdir(), 'etcd-differences-'));
  const other = await startEtcd({ dataDir });
  await other.close();
  expect(await readdir(join(dataDir, 'member/snap'))).toEqual(['db', 'db.digest']);
  expect(await readdir(join(dataDir, 'member/snap/db'))).toContain('CURRENT');
  await rm(dataDir, { recursive: true });
});
