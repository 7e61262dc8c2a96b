// The v2 API of embedded members: time, limits, bad input, and how it relates to v3 auth.
// test/cluster/v2.cluster.test.ts compares its responses with etcd 3.4.
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { Agent } from 'node:http';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text as readText } from 'node:stream/consumers';
import { expect, it, onTestFinished } from 'vitest';
import { execute } from '../../src/cli/commands/command-line.ts';
import { etcdutl } from '../../src/cli/etcdutl/commands.ts';
import type { Etcd } from '../../src/index.ts';
import { Prng } from '../compat/random.ts';
import { startCluster, startEtcd } from '../support/kit.ts';
import { post } from '../support/post.ts';
import { openV2, readV2, type V2Options, v2 } from '../support/v2.ts';

const V2 = { enableV2: true, time: 'manual', bcryptCost: 4 } as const;
const MIB = 1024 * 1024;

const urlOf = (etcd: Etcd): string => etcd.clientUrls[0] ?? '';
const send = (etcd: Etcd, line: string, options?: V2Options) => v2(urlOf(etcd), line, options);
const json = async (etcd: Etcd, line: string, options?: V2Options) =>
  JSON.parse((await send(etcd, line, options)).text);

it('while the v2 API is off, a v2 request gets a 404 that suggests --enable-v2 or "etcd3:"', async () => {
  await using etcd = await startEtcd();
  const { status, text } = await send(etcd, 'GET /machines');
  expect(status).toBe(404);
  expect(text).toMatch(/--enable-v2.*etcd3:/);
});

it('v2 keys and v3 keys are stored separately', async () => {
  await using etcd = await startEtcd(V2);
  await send(etcd, 'PUT /keys/two?value=2');
  expect((await etcd.client.put('/three', '3')).revision).toBe(2);
  expect(await etcd.client.count({ prefix: '/' })).toBe(1);
  expect((await json(etcd, 'GET /keys')).node.nodes).toMatchObject([{ key: '/two' }]);
});

it('the v2 API replaces invalid UTF-8 in a value', async () => {
  await using etcd = await startEtcd(V2);
  await send(etcd, 'PUT /keys/a?value=%ffx');
  expect((await json(etcd, 'GET /keys/a')).node.value).toBe('\ufffdx');
  expect((await send(etcd, 'PUT /keys/a?prevValue=%fex')).status).toBe(200);
});

it('v2 keys survive --force-new-cluster, and snapshot restore --skip-v2 drops them', async () => {
  const root = await mkdtemp(join(tmpdir(), 'etcd-v2-'));
  onTestFinished(() => rm(root, { recursive: true }));
  const [file, original, restored] = [join(root, 'a.db'), join(root, 'a'), join(root, 'b')];
  {
    await using etcd = await startEtcd({ enableV2: true, dataDir: original });
    await send(etcd, 'PUT /keys/two?value=2');
    await etcd.client.put('three', '3');
    await writeFile(file, etcd.client.maintenance.snapshot());
  }
  const silent = { out() {}, err() {} };
  const words = ['snapshot', 'restore', file, '--data-dir', restored, '--skip-v2'];
  expect(await execute(etcdutl, words, silent)).toBe(0);

  await using forced = await startEtcd({
    enableV2: true,
    dataDir: original,
    forceNewCluster: true,
  });
  expect((await json(forced, 'GET /keys/two')).node.value).toBe('2');
  await using etcd = await startEtcd({ enableV2: true, dataDir: restored });
  expect(await etcd.client.get('three')).toBe('3');
  expect((await json(etcd, 'GET /keys/two')).errorCode).toBe(100);
  expect((await send(etcd, 'PUT /keys/two')).status).toBe(201);
});

it('v2 TTLs count down and keys expire on time after random refreshes and deletes', async () => {
  await using etcd = await startEtcd(V2);
  const random = new Prng(1);
  const ttls = new Map<string, number>();
  for (let i = 0; i < 150; i++) {
    const [key, ttl] = [`/${random.below(50)}`, 1 + random.below(10)];
    await send(etcd, `PUT /keys${key}?ttl=${ttl}&refresh=${ttls.has(key)}`);
    ttls.set(key, ttl);
    if (random.chance(20) && ttls.delete(key)) await send(etcd, `DELETE /keys${key}`);
  }
  await etcd.advance('500ms');
  for (let second = 0; second <= 10; second++) {
    const nodes: { key: string; ttl: number }[] = (await json(etcd, 'GET /keys')).node.nodes ?? [];
    const found = new Map(nodes.map(({ key, ttl }) => [key, ttl + second]));
    expect(found).toEqual(new Map([...ttls].filter(([, ttl]) => ttl > second)));
    await etcd.advance('1s');
  }
});

it('a member drops v2 long polls whose clients disconnect, and ends the remaining ones at shutdown', async () => {
  await using etcd = await startEtcd(V2);
  const open = () => openV2(urlOf(etcd), 'GET /keys/a?wait=true');
  const watchers = async () => (await json(etcd, 'GET /stats/store')).watchers;
  const kept = readV2(await open());
  const abandoned = await Promise.all(Array.from({ length: 50 }, open));
  expect(await watchers()).toBe(51);
  for (const poll of abandoned) poll.destroy();
  await expect.poll(watchers).toBe(1);
  await etcd.close();
  expect((await kept).text).toBe('');
});

it('the v2 API refuses a request that exceeds a limit with a 400 that names the limit', async () => {
  await using etcd = await startEtcd({ ...V2, maxRequestBytes: 1000 });
  // As in etcd, the first request line of a connection must be shorter than the longest key.
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  for (const [line, body, cause] of [
    [`PUT /keys${'/a'.repeat(65)}`, '', '64 levels'],
    [`PUT /keys/${'a'.repeat(4096)}`, '', '4096 bytes'],
    ['PUT /keys/a', 'a&'.repeat(100), '100 fields'],
    ['PUT /keys/a', `value=${'x'.repeat(1001)}`, '--max-request-bytes'],
    ['PUT /keys/a', 'x'.repeat(4 * MIB), '--max-request-bytes'],
    ['PUT /keys/a', 'ttl=99999999999', 'year 2262'],
    ['PUT /keys/%ff', '', 'UTF-8'],
    ['PUT /auth/roles/r', '{"role":"r","grant":{"kv":{"read":[1]}}}', 'Invalid JSON'],
  ] as const) {
    expect(await send(etcd, line, { body, agent })).toMatchObject({
      status: 400,
      text: expect.stringContaining(cause),
    });
  }
  expect((await json(etcd, 'GET /keys')).node).toEqual({ dir: true });
  expect((await send(etcd, `PUT /keys${'/a'.repeat(64)}`)).status).toBe(201);
});

it('a full v2 store refuses new keys, but allows reads, overwrites, deletes and v3 writes', async () => {
  await using etcd = await startEtcd(V2);
  const put = (i: number) =>
    send(etcd, `PUT /keys/big/${i}?noValueOnSuccess=true`, { body: `value=${'x'.repeat(MIB)}` });
  const { index } = await put(0);
  for (let i = 1; i < 29; i++) await put(i);
  const last = await Promise.all([29, 30, 31, 32].map(put));
  expect(last.filter(({ status }) => status === 201)).toHaveLength(2);
  expect((await put(33)).text).toContain('limited to 33554432 bytes');
  expect((await put(0)).status).toBe(200);
  await etcd.client.put('k', 'v');
  expect((await json(etcd, 'GET /keys/big?sorted=true')).node.nodes).toHaveLength(31);
  expect((await json(etcd, `GET /keys/big/0?wait=true&waitIndex=${index}`)).errorCode).toBe(401);
  await send(etcd, 'DELETE /keys/big?recursive=true');
  expect((await put(33)).status).toBe(201);
}, 120_000);

it('the v2 members API enforces v3 authentication, whether or not v2 authentication is enabled', async () => {
  await using etcd = await startEtcd(V2);
  for (const [path, body] of [
    ['user/add', { name: 'root', password: 'r' }],
    ['user/add', { name: 'user', password: 'u' }],
    ['user/grant', { user: 'root', role: 'root' }],
    ['enable', {}],
  ] as const) {
    await post(urlOf(etcd), `auth/${path}`, body);
  }
  for (const line of ['GET /members', 'GET /members/leader', 'GET /stats/self']) {
    expect((await send(etcd, line)).status, line).toBe(401);
    expect((await send(etcd, line, { auth: 'user:u' })).status, line).toBe(200);
  }
  const { id } = await json(etcd, 'GET /members/leader', { auth: 'user:u' });
  const body = { peerURLs: ['http://127.0.0.1:1'] };
  const expectRefused = async (auth?: string): Promise<void> => {
    for (const line of ['POST /members', `PUT /members/${id}`, `DELETE /members/${id}`]) {
      const options = line.startsWith('P') ? { auth, body } : { auth };
      expect((await send(etcd, line, options)).status, `${line} as ${auth}`).toBe(401);
    }
  };
  for (const auth of [undefined, 'user:u', 'root:wrong', 'nobody:']) await expectRefused(auth);
  expect((await send(etcd, `PUT /members/${id}`, { auth: 'root:r', body })).status).toBe(204);
  expect((await send(etcd, 'PUT /keys/%2e%2e/0/version?value=9.9.0')).status).toBe(301);
  await send(etcd, 'PUT /auth/users/root', { body: { user: 'root', password: 'v2' } });
  expect((await send(etcd, 'PUT /auth/enable')).status).toBe(200);
  await expectRefused('root:v2');
});

it('an isolated follower times out v2 requests, and completes a long poll once it catches up by snapshot', async () => {
  await using cluster = await startCluster(3, { ...V2, snapshotCatchupEntries: 1 });
  await cluster.advance('5s');
  const leader = await cluster.leader();
  const [cut = '', other = ''] = cluster.names.filter((name) => name !== leader.name);
  const follower = cluster.member(cut);
  await send(follower, 'PUT /keys/old');
  const { followers } = await json(leader, 'GET /stats/leader');
  expect(followers[(await json(follower, 'GET /stats/self')).id].counts.success).toBeGreaterThan(0);
  const poll = await openV2(urlOf(follower), 'GET /keys/new?wait=true');
  cluster.partition([cut], [leader.name, other]);
  const failed: unknown[] = [];
  for (const line of ['PUT /keys/lost', 'GET /keys/old?quorum=true']) {
    void json(follower, line).then((error) => failed.push(error));
  }
  while (failed.length < 2) await cluster.advance('1s');
  expect(failed).toMatchObject([{ errorCode: 300 }, { errorCode: 300 }]);
  expect((await send(follower, 'GET /keys/old')).status).toBe(200);
  const written = await send(leader, 'PUT /keys/new?value=v&ttl=600');
  await Promise.all(Array.from({ length: 200 }, () => leader.client.put('k', 'v')));
  cluster.heal();
  await cluster.advance('2s');
  expect((await readV2(poll)).text).toBe(written.text);
  const metrics = async () => (await fetch(`${urlOf(follower)}/metrics`)).text();
  await expect.poll(metrics).toMatch(/^etcd_network_snapshot_receive_success\{.*\} [1-9]/m);
  const all = 'GET /keys?sorted=true&quorum=true';
  expect(await json(follower, all)).toEqual(await json(leader, all));
});

it.each([
  ['PUT /keys/late?value=v&ttl=60', undefined, 'GET /keys/late'],
  ['PUT /auth/roles/late', { role: 'late' }, 'GET /auth/roles/late'],
  ['POST /members', { peerURLs: ['http://127.0.0.1:1'] }, 'GET /members'],
])(
  'the v2 request %s is dropped if its client disconnects while it waits for a leader',
  async (line, body, read) => {
    async function hasEffect(isAbandoned: boolean): Promise<boolean> {
      await using cluster = await startCluster(3, { ...V2, strictReconfigCheck: false });
      const leader = await cluster.leader();
      const [cut = '', other = ''] = cluster.names.filter((name) => name !== leader.name);
      const follower = cluster.member(cut);
      await send(follower, 'PUT /keys/first?value=v');
      const before = (await send(leader, read)).text;
      cluster.partition([cut], [leader.name, other]);
      await cluster.advance('3s');
      const agent = new Agent();
      const response = send(follower, line, { body, agent }).catch(() => null);
      // Each of these round trips begins after the step before it, and so lets the member see that.
      const roundTrip = () => send(follower, 'GET /keys/first');
      for (const _ of [1, 2]) await roundTrip();
      if (isAbandoned) agent.destroy();
      await roundTrip();
      await cluster.advance('1s');
      cluster.heal();
      await cluster.advance('3s');
      await response;
      await send(follower, 'GET /keys/first?quorum=true');
      const after = await send(leader, read);
      return after.status === 200 && after.text !== before;
    }
    expect([await hasEffect(false), await hasEffect(true)]).toEqual([true, false]);
  },
);

it('a v2 write succeeds if the client half-closes the connection right after sending it', async () => {
  await using etcd = await startEtcd(V2);
  const { hostname, port } = new URL(urlOf(etcd));
  const socket = connect(Number(port), hostname);
  socket.end('PUT /v2/keys/k?value=v HTTP/1.1\r\nHost: localhost\r\n\r\n');
  expect(await readText(socket)).toContain('201 Created');
});
