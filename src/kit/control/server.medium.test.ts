import { afterAll, describe, expect, it } from 'vitest';
import { controlCaller } from '../../../test/support/control.ts';
import { post as gateway, gatewayPut } from '../../../test/support/post.ts';
import { PROBED } from '../../../test/support/probed-kit.ts';
import { connect } from '../../client/client.ts';
import { type ControlOptions, startControl } from './server.ts';

async function open(options: ControlOptions = {}) {
  const control = await startControl({ defaults: { ...PROBED, time: 'manual' }, ...options });
  return { ...control, ...controlCaller(control) };
}

const api = await open();
const { get, post, close, send } = api;
afterAll(() => api[Symbol.asyncDispose]());

const refusal = (status: number, text: string) => ({
  status,
  body: { error: expect.stringContaining(text) },
});

describe('stores created through the control API', () => {
  it('are isolated between parallel callers, each with its own clock', async () => {
    const stores = await Promise.all([0, 1, 2].map(() => post('/stores')));
    for (const [i, store] of stores.entries()) {
      await gateway(store, 'lease/grant', { ID: 7, TTL: 60 });
      await gatewayPut(store, `k${i}`, { lease: 7 });
    }
    const dumps = await Promise.all(
      stores.map(async ({ path }, i) => {
        await post(`${path}/advance`, { duration: ['59s', '61s', 1][i] });
        return (await post(`${path}/dump`)).keys;
      }),
    );
    expect(dumps).toEqual([{ k0: '1' }, {}, { k2: '1' }]);
  });

  it('can be seeded, forked, reset and closed', async () => {
    const seed = { a: 'x', b: { base64: '/w==' } };
    const store = await post('/stores', { seed });
    await gatewayPut(store, 'c');
    const fork = await post(`${store.path}/fork`);
    await post(`${store.path}/reset`);
    expect((await post(`${store.path}/dump`)).keys).toEqual(seed);
    const link = await post(`${store.path}/link`);
    const fault = await post(`${link.path}/cut`);
    await close(store.path);
    for (const { path } of [store, link, fault]) {
      expect(await send('GET', path)).toEqual(refusal(404, `${path} is closed`));
    }
    for (const each of [store, link]) await expect(gatewayPut(each, 'a')).rejects.toThrow();
    expect((await post(`${fork.path}/dump`)).keys).toEqual({ ...seed, c: '1' });
  });

  it('serve key history, revision diffs and the server log, and treat null request fields as omitted', async () => {
    const store = await post('/stores', { seed: { a: { base64: '/w==' } }, tls: null });
    await gatewayPut(store, 'a');
    expect(await post(`${store.path}/history`, { key: 'a' })).toMatchObject({
      events: [{ value: { base64: '/w==' } }, { value: '1', modRevision: 3, lease: '0' }],
    });
    expect(await post(`${store.path}/diff`, { from: 1, to: null })).toEqual({
      changes: { a: { from: null, to: '1' } },
    });
    expect(await send('POST', `${store.path}/diff`, { from: null })).toEqual(refusal(400, 'from'));
    expect(JSON.stringify(await post(`${store.path}/serverLog`))).toContain('ready to serve');
    expect(JSON.stringify(await get('/openapi.json'))).toContain('deleteRange, txn');
  });

  it('report a /hold fault in unhitFaults on close if no call matched it', async () => {
    const { path } = await post('/stores');
    const hold = await post(`${path}/hold`, { method: 'txn', prefix: null });
    const late = await send('POST', `${hold.path}/reached`, { timeout: 1 });
    expect(late).toEqual(refusal(409, 'was not reached'));
    expect((await close(path)).unhitFaults).toMatchObject([{ path: hold.path }]);
  });

  it('are returned with their CA certificate and credentials', async () => {
    const store = await post('/stores', { tls: true, auth: { rootPassword: 'secret' } });
    const login = { username: 'root', password: 'secret' };
    expect(store).toMatchObject(login);
    await using client = connect(store.clientUrls, { tls: { ca: store.ca }, ...login });
    expect(await client.auth.isEnabled()).toBe(true);
  });

  it('are limited by --max-stores, which counts forks, clusters and stores that are starting', async () => {
    await using own = await open({ storesMax: 2 });
    expect((await own.send('POST', '/stores', { seed: { '': 'x' } })).status).toBe(400);
    const started = await Promise.all([1, 2, 3].map(() => own.send('POST', '/stores')));
    expect(started.map(({ status }) => status).sort()).toEqual([200, 200, 429]);
    const path = started.find(({ status }) => status === 200)?.body.path ?? '';
    expect(await own.send('POST', `${path}/fork`)).toEqual(refusal(429, '--max-stores'));
    expect((await own.send('POST', '/clusters', { size: 1 })).status).toBe(429);
    await own.close(path);
    await own.post('/clusters', { size: 1 });
  });

  it('respond with 404 to a clock advance if they are closed while it runs', async () => {
    const store = await post('/stores');
    await gateway(store, 'lease/grant', { ID: 7, TTL: 5 });
    await gatewayPut(store, 'a', { lease: 7 });
    const { body } = await gateway(store, 'watch', { create_request: { key: btoa('a') } });
    const advance = send('POST', `${store.path}/advance`, { duration: '48h' });
    // The advance has begun when the key is deleted, and has thousands of turns to go.
    for await (const line of body ?? []) if (Buffer.from(line).includes('DELETE')) break;
    await close(store.path);
    expect(await advance).toEqual(refusal(404, 'is closed'));
  });

  it("list a link's URLs as their client URLs", async () => {
    const store = await post('/stores');
    const link = await post(`${store.path}/link`);
    const list = await gateway(link, 'cluster/member/list', {});
    expect(await list.json()).toMatchObject({ members: [{ clientURLs: link.clientUrls }] });
  });

  it('are closed when the control API closes', async () => {
    const own = await open();
    const store = await own.post('/stores');
    await own[Symbol.asyncDispose]();
    await expect(gatewayPut(store, 'a')).rejects.toThrow();
    await expect(own.get(store.path)).rejects.toThrow('fetch failed');
  });

  it('listen on loopback by default', async () => {
    const { clientUrls } = await post('/stores');
    for (const url of [api.url, ...clientUrls]) expect(new URL(url).hostname).toBe('127.0.0.1');
  });

  // Only Linux has all of 127.0.0.0/8.
  it.runIf(process.platform === 'linux')('listen on the given host, as do links', async () => {
    await using own = await open({ defaults: { host: '127.0.0.2', tls: true } });
    const store = await own.post('/stores', { seed: { a: '1' } });
    const fork = await own.post(`${store.path}/fork`);
    for (const { clientUrls, ca } of [store, fork, await own.post(`${fork.path}/link`)]) {
      expect(clientUrls).toEqual([expect.stringContaining('https://127.0.0.2:')]);
      await using client = connect(clientUrls, { tls: { ca } });
      expect(await client.get('a')).toBe('1');
    }
    expect(own.url).toContain('//127.0.0.2:');
  });
});

it('the control API can crash, partition and restart the members of a cluster', async () => {
  const { path, names } = await post('/clusters', {
    size: 3,
    electionTimeout: '500ms',
    heartbeatInterval: 20,
  });
  const first = await post(`${path}/leader`);
  await gatewayPut(first, 'a');
  expect((await post(`${path}/crash`, { name: first.name })).clientUrls).toHaveLength(2);
  const second = await post(`${path}/leader`);
  expect((await post(`${second.path}/dump`)).keys).toEqual({ a: '1' });
  await post(`${path}/restart`, { name: first.name });
  const groups = [[second.name], names.filter((name) => name !== second.name)];
  const partition = await post(`${path}/partition`, { groups });
  expect(groups[1]).toContain((await post(`${path}/leader`)).name);
  expect((await get(partition.path)).hits).toBeGreaterThan(0);
  await post(`${path}/stop`, { name: first.name });
  expect(await send('POST', `${path}/leader`)).toEqual(refusal(409, 'no leader'));
});

describe('faults injected through the control API', () => {
  it('stay in unhitFaults until a call triggers them, even if they are cleared', async () => {
    const store = await post('/stores');
    const hit = await post(`${store.path}/fail`, { method: 'put' });
    const missed = await post(`${store.path}/fail`, { method: 'txn' });
    expect((await get(store.path)).unhitFaults).toEqual([hit, missed]);
    await gatewayPut(store, 'a');
    expect(await get(hit.path)).toMatchObject({ hits: 1, isActive: false });
    await post(`${missed.path}/clear`);
    const cause = `${store.path}/fail {"method":"txn"}`;
    const message = expect.stringContaining('was never hit');
    const unhit = { path: missed.path, cause, hits: 0, isActive: false, message };
    expect((await close(store.path)).unhitFaults).toEqual([unhit]);
  });

  it('are refused by a store that a disk error has stopped', async () => {
    const store = await post('/stores');
    await post(`${store.path}/disturbDisk`, { error: 'EIO' });
    await gatewayPut(store, 'a').catch(String);
    await expect.poll(() => send('POST', `${store.path}/dump`)).toEqual(refusal(400, 'is stopped'));
    const again = await send('POST', `${store.path}/disturbDisk`, { error: 'EIO' });
    expect(again).toEqual(refusal(400, 'is stopped'));
  });

  it('are limited in number, and only those that a call has triggered are evicted', async () => {
    await using own = await open({ faultsMax: 2 });
    const store = await own.post('/stores');
    const missed = await own.post(`${store.path}/fail`, { method: 'txn' });
    const hit = await own.post(`${store.path}/fail`, { method: 'put' });
    expect(await own.send('POST', `${store.path}/pause`)).toEqual(refusal(429, '2 faults'));
    await gatewayPut(store, 'a');
    const next = await own.post(`${store.path}/fail`);
    expect((await own.send('GET', hit.path)).status).toBe(404);
    expect((await own.get(store.path)).unhitFaults).toMatchObject(
      [missed, next].map(({ path }) => ({ path })),
    );
  });
});

describe('the control API refuses', async () => {
  const store = (await post('/stores', { time: 'real' })).path;
  const link = (await post(`${store}/link`)).path;
  const cleared = (await post(`${(await post(`${store}/fail`)).path}/clear`)).path;
  const stopped = (await post(`${(await post('/stores')).path}/stop`)).path;
  const alone = (await post('/clusters', { size: 1 })).path;
  const cluster = (await post('/clusters', { size: 3 })).path;
  await post(`${cluster}/stop`, { name: 'm3' });

  it.each([
    ['/stores', { sed: {} }, 'unknown field sed'],
    ['/stores', { auth: { users: { a: { pasword: 'x' } } } }, 'field auth/users/a/pasword'],
    ['/stores', { time: 'manuel' }, 'allowed values (real, manual)'],
    ['/stores', '{"__proto__": {}}', 'unknown field __proto__'],
    ['/stores', { maxRequestBytes: 0 }, 'maxRequestBytes must be >= 1024'],
    ['/stores', '{', 'not JSON'],
    ['/stores', [], 'the body must be object'],
    ['/stores?time=manual', {}, 'time=manual has a query'],
    ['/store', {}, 'unknown path /store'],
    ['/clusters', {}, "required property 'size'"],
    ['/clusters', { size: 10 }, 'size must be <= 9'],
    ['/clusters', { size: 1.5 }, 'size must be integer'],
    [`${store}/advanse`, {}, 'a store has no operation advanse, only advance'],
    [`${store}/fail`, { method: 'putt' }, 'unknown method putt'],
    [`${store}/fail`, { code: 'GONE' }, 'code must be equal to one of'],
    [`${store}/fail`, { times: 0 }, 'times must be >= 1'],
    [`${store}/reset`, { hard: true }, 'unknown field hard'],
    [`${link}/delay`, { duration: '1 sec' }, '1 sec'],
    [`${cluster}/crash`, { name: 'n1' }, 'unknown member n1'],
    [`${cluster}/members/n1/fail`, {}, 'unknown member n1'],
    [`${cluster}/partition`, { groups: [['m1'], ['n2']] }, 'unknown member n2'],
    [`${cluster}/partition`, { groups: ['m1'] }, 'groups/0 must be array'],
    [`${cluster}/advance`, { duration: 1e300 }, 'at most 48h'],
  ])('an invalid request to %s with the body %j', async (path, body, text) => {
    expect(await send('POST', path, body)).toEqual(refusal(400, text));
  });

  it.each(['seed', 'dataDir', 'walDir', 'certFile', 'listenClientUrls', 'host', 'program'])(
    'a request that sets a file path or network address through the field %s',
    async (field) => {
      const body = { [field]: 'package.json' };
      expect(await send('POST', '/stores', body)).toEqual(refusal(400, field));
      expect(await send('POST', '/clusters', { size: 1, ...body })).toEqual(refusal(400, field));
    },
  );

  it.each([
    [`${store}/advance`, { duration: '1s' }, 400, 'requires manual time'],
    [`${cluster}/advance`, { duration: 0 }, 400, 'above 0'],
    [`${link}/delay`, { duration: '0s' }, 400, 'above 0'],
    [`${store}/disturbDisk`, { delay: 0 }, 400, 'a delay or an error'],
    [`${cluster}/disturb`, { from: 'm1', to: 'm2' }, 400, 'a delay or a loss'],
    [`${cluster}/disturb`, { from: 'm1', to: 'm1', delay: 5 }, 400, 'different members'],
    [`${cluster}/partition`, { groups: [['m1', 'm2', 'm3']] }, 400, 'separate'],
    [`${alone}/isolate`, { name: 'm1' }, 400, 'several members'],
    [`${cluster}/stop`, { name: 'm3' }, 400, 'm3 is stopped'],
    [`${cluster}/crash`, { name: 'm3' }, 400, 'm3 is stopped'],
    [`${cluster}/members/m3/disturbDisk`, { error: 'EIO' }, 400, 'm3 is stopped'],
    [`${cluster}/disturbDisk`, { name: 'm3', error: 'EIO' }, 400, 'm3 is stopped'],
    [`${cluster}/disturbDisk`, { name: 'm1' }, 400, 'a delay or an error'],
    [`${stopped}/stop`, {}, 400, 'is stopped: restart it first'],
    [`${stopped}/crash`, {}, 400, 'is stopped: restart it first'],
  ])(
    'a request to %s with the body %j, which would have no effect',
    async (path, body, status, text) => {
      expect(await send('POST', path, body)).toEqual(refusal(status, text));
    },
  );

  it('no heal or clear, even if no fault is active', async () => {
    for (const path of [`${store}/heal`, `${link}/heal`, `${cleared}/clear`]) {
      expect((await send('POST', path)).status).toBe(200);
    }
  });

  it('a body that is too large', async () => {
    const message = 'x'.repeat(1_000_000);
    expect(await send('POST', `${store}/fail`, { message })).toEqual(refusal(413, 'limit'));
  });

  it.each([
    [{ authorization: '' }, 401],
    [{ authorization: `Bearer ${'0'.repeat(api.token.length)}` }, 401],
    [{ origin: 'null' }, 403],
    [{ origin: api.url }, 403],
    [{ referer: api.url }, 403],
    [{ 'sec-fetch-site': 'same-origin' }, 403],
  ])('a caller with the headers %j', async (headers, status) => {
    expect((await send('DELETE', store, undefined, headers)).status).toBe(status);
    expect((await send('GET', '/openapi.json', undefined, headers)).status).toBe(status);
    await get(store);
  });

  it('the token of another control API instance', async () => {
    await using other = await open();
    const headers = { authorization: `Bearer ${other.token}` };
    expect((await send('GET', store, undefined, headers)).status).toBe(401);
  });
});
