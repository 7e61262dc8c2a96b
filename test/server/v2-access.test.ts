// Every route and method of the v2 API meets every kind of caller, and an isolated follower.
import { Agent } from 'node:http';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import type { Etcd, EtcdCluster } from '../../src/index.ts';
import { routesOf } from '../../src/v2/http/api.ts';
import { startCluster } from '../support/kit.ts';
import { v2 } from '../support/v2.ts';

/** Each role has a user of the same name. */
const ROLES = {
  reader: { read: ['/app*'] },
  writer: { write: ['/app*'] },
  exact: { read: ['/app', '/app/k'], write: ['/app', '/app/k'] },
  neighbor: { read: ['/app/k2*', '/k*', '/ap'] },
};
const CALLERS = {
  guest: undefined,
  impostor: 'root:wrong',
  reader: 'reader:pass:word',
  writer: 'writer:pass:word',
  exact: 'exact:pass:word',
  root: 'root:pass:word',
};
type Caller = keyof typeof CALLERS;
/** Outside /keys, one user stands for all who are not root. */
const ANYBODY: readonly Caller[] = ['guest', 'impostor', 'reader'];
const ON_KEYS: readonly Caller[] = [...ANYBODY, 'writer', 'exact'];
const PEER = { peerURLs: ['http://127.0.0.1:1'] };

/** The request, who may send it besides root, the status that they get, and its body. */
type Row = readonly [line: string, allowed: readonly Caller[], status: number, body?: object];

const ROWS: readonly Row[] = [
  ['GET /keys/app/k', ['reader', 'exact'], 200],
  ['HEAD /keys/app/k', ['reader', 'exact'], 200],
  ['GET /keys/%61pp/k?quorum=true', ['reader', 'exact'], 200],
  ['GET /keys/app/k?wait=true&waitIndex=1', ['reader', 'exact'], 200],
  ['GET /keys/app?recursive=true', ['reader'], 200],
  ['GET /keys/app?recursive=true&wait=true&waitIndex=1', ['reader'], 200],
  ['GET /keys?recursive=true', [], 200],
  ['GET /keys/public', ['guest'], 404],
  ['PUT /keys/public?prevExist=true', [], 404],
  ['PUT /keys/app/k?value=v', ['writer', 'exact'], 200],
  ['PUT /keys/app/k?refresh=true&ttl=1000', ['writer', 'exact'], 200],
  ['POST /keys/app?value=v', ['writer', 'exact'], 201],
  ['DELETE /keys/app/k', ['writer', 'exact'], 200],
  ['DELETE /keys/app?recursive=true', ['writer'], 200],
  ['GET /members', ANYBODY, 200],
  ['POST /members', [], 400, { peerURLs: ['no URL'] }],
  ['PUT /members/1', [], 404, PEER],
  ['DELETE /members/1', [], 404],
  ['GET /machines', ANYBODY, 200],
  ['HEAD /machines', ANYBODY, 200],
  ['GET /stats/self', ANYBODY, 200],
  ['GET /stats/leader', ANYBODY, 200],
  ['GET /stats/store', ANYBODY, 200],
  ['GET /auth/enable', ANYBODY, 200],
  ['PUT /auth/enable', [], 409],
  ['DELETE /auth/enable', [], 200],
  ['GET /auth/users', [], 200],
  ['GET /auth/users/reader', [], 200],
  ['PUT /auth/users/reader', [], 200, { user: 'reader', password: 'pass:word' }],
  ['DELETE /auth/users/root', [], 403],
  ['GET /auth/roles', [], 200],
  ['GET /auth/roles/reader', [], 200],
  ['PUT /auth/roles/new', [], 201, { role: 'new' }],
  ['DELETE /auth/roles/absent', [], 404],
];
const PASSWORD_HASH = /\$2[aby]\$/;

const agent = new Agent({ keepAlive: true });
let cluster: EtcdCluster;
let leader: Etcd;

function send(auth: string | undefined, line: string, body?: object, to = leader) {
  return v2(to.clientUrls[0] ?? '', line, { auth, body, agent });
}

async function asRoot(line: string, body?: object) {
  const response = await send(CALLERS.root, line, body);
  expect(response.status, `${line}: ${response.text}`).toBeLessThan(300);
  return response;
}

async function addUser(name: string, kv: object): Promise<void> {
  await asRoot(`PUT /auth/roles/${name}`, { role: name, permissions: { kv } });
  await asRoot(`PUT /auth/users/${name}`, { user: name, password: 'pass:word', roles: [name] });
}

const putSecret = () => asRoot('PUT /keys/app/k?value=secret');

beforeAll(async () => {
  cluster = await startCluster(3, {
    enableV2: true,
    time: 'manual',
    bcryptCost: 4,
    strictReconfigCheck: false,
  });
  leader = await cluster.leader();
  await asRoot('PUT /auth/users/root', { user: 'root', password: 'pass:word' });
  await asRoot('PUT /auth/roles/guest', {
    role: 'guest',
    permissions: { kv: { read: ['/public*'] } },
  });
  for (const [name, kv] of Object.entries(ROLES)) await addUser(name, kv);
});

afterAll(async () => {
  agent.destroy();
  await cluster.close();
});

// One row disables authentication.
beforeEach(() => send(undefined, 'PUT /auth/enable'));

it("this file's table has every route and method of the v2 API", () => {
  const routes = routesOf({} as never, {} as never);
  const listed = ROWS.map(([line]) => {
    const [method, path] = line.split(/[ ?]/);
    return `${method} ${routes.find(([prefix]) => prefix.test(`/v2${path}`))?.[0]}`;
  });
  const served = routes.flatMap(([prefix, methods]) =>
    methods.map((method) => `${method} ${prefix}`),
  );
  expect(new Set(listed)).toEqual(new Set(served));
});

it.for(ROWS)('%s is served only to root and %j', async ([line, others, status, body]) => {
  const allowed = new Set<Caller>([...others, 'root']);
  const { index } = await putSecret();
  const callers = line.includes('/keys') ? ON_KEYS : ANYBODY;
  for (const caller of callers.filter((one) => !allowed.has(one))) {
    const refusal = { status: 401, text: expect.not.stringContaining('secret') };
    expect(await send(CALLERS[caller], line, body), caller).toMatchObject(refusal);
  }
  expect((await asRoot('GET /keys/app/k?quorum=true')).index, 'the v2 index').toBe(index);
  for (const caller of allowed) {
    const response = await send(CALLERS[caller], line, body);
    expect(response, caller).toMatchObject({
      status,
      text: expect.not.stringMatching(PASSWORD_HASH),
    });
    if (line.startsWith('DELETE /keys')) await putSecret();
  }
});

it.each(['nobody:', 'root', 'root:', 'neighbor:pass:word'])(
  "the credentials %j get neither a user's key nor a guest's",
  async (auth) => {
    for (const path of ['/keys/app/k', '/keys/public', '/auth/users']) {
      expect((await send(auth, `GET ${path}`)).status, path).toBe(401);
    }
  },
);

it.each([
  '/keys/public/../app/k',
  '/keys/public/%2e%2e/app/k',
  '/keys/public%2f..%2fapp/k',
  '/keys/public/../../2/users/root',
])('the path %s is redirected, so it cannot leave a permitted prefix', async (path) => {
  expect(await send(undefined, `GET ${path}`)).toMatchObject({ status: 301, text: '' });
});

it.each([
  ['a', 'PUT /auth/roles/a', { role: 'a', revoke: { kv: ROLES.reader } }],
  ['b', 'DELETE /auth/roles/b', undefined],
  ['c', 'PUT /auth/users/c', { user: 'c', revoke: ['c'] }],
  ['d', 'PUT /auth/users/d', { user: 'd', password: 'other' }],
  ['e', 'DELETE /auth/users/e', undefined],
])('the user %s loses its access after %s with %j', async (name, line, body) => {
  await putSecret();
  await addUser(name, ROLES.reader);
  const read = () => send(`${name}:pass:word`, 'GET /keys/app/k');
  expect((await read()).text).toContain('secret');
  await asRoot(line, body);
  expect((await read()).status).toBe(401);
});

describe('an isolated follower', () => {
  it('drops a write whose client leaves while there is no leader, and keeps the others', async () => {
    const follower = cluster.member(leader.name === 'm1' ? 'm2' : 'm1');
    const ask = (line: string) => send(CALLERS.root, line, undefined, follower);
    // A password check would notice the disconnect first.
    await ask('DELETE /auth/enable');
    const fault = cluster.isolate(follower.name);
    await cluster.advance('3s');
    const writeAs = (name: string, agent: Agent) => {
      const put = (path: string, body?: object) =>
        v2(follower.clientUrls[0] ?? '', `PUT ${path}/${name}`, { body, agent });
      return Promise.allSettled([put('/keys'), put('/auth/roles', { role: name })]);
    };
    const leaving = new Agent();
    const writes = [writeAs('left', leaving), writeAs('stayed', agent)];
    // Each round trip has a new connection, so the member has seen what was sent before it.
    const settle = () => v2(follower.clientUrls[0] ?? '', 'GET /stats/store');
    await settle().then(settle);
    leaving.destroy();
    await settle();
    await cluster.advance('1s');
    fault.clear();
    await cluster.advance('1s');
    await Promise.all(writes);
    for (const line of ['GET /keys?quorum=true', 'GET /auth/roles']) {
      expect((await ask(line)).text.match(/left|stayed/g)).toEqual(['stayed']);
    }
  });

  it('serves plain reads, but no quorum read, no write and no decision about an account', async () => {
    const follower = cluster.member(leader.name === 'm1' ? 'm2' : 'm1');
    const statusOf = async (line: string) =>
      (await send(CALLERS.root, line, undefined, follower)).status;
    await putSecret();
    expect(await statusOf('GET /keys/app/k?quorum=true')).toBe(200);
    const fault = cluster.isolate(follower.name);
    const expected = {
      'GET /keys/app/k': 200,
      'GET /keys/app/k?quorum=true': 500,
      'HEAD /keys/app/k?quorum=true': 500,
      'GET /keys/app/k?quorum=true&wait=true&waitIndex=1': 500,
      'PUT /keys/lost': 500,
      'PUT /auth/enable': 500,
    };
    const lines = Object.keys(expected);
    const statuses = new Map<string, number>();
    for (const line of lines) void statusOf(line).then((status) => statuses.set(line, status));
    while (statuses.size < lines.length) await cluster.advance('1s');
    fault.clear();
    expect(Object.fromEntries(statuses)).toEqual(expected);
  });
});
