// Every HTTP route meets every port, on a member with authentication whose clients and peers have
// different CAs. `reads.test.ts` and `v2-access.test.ts` cover what lies below /v3/ and /v2/.
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { connect as connectH2 } from 'node:http2';
import { Agent, request } from 'node:https';
import { join } from 'node:path';
import { text as readText } from 'node:stream/consumers';
import { createSecureContext } from 'node:tls';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import type { Etcd } from '../../src/index.ts';
import { Authority } from '../support/certificates.ts';
import { startEtcd } from '../support/kit.ts';
import { freePort } from '../support/ports.ts';
import { startProxy } from '../support/proxies.ts';
import { grpcFrame } from './raw-http2.ts';

const PORTS = ['client', 'metrics', 'peer', 'proxy'] as const;
type Port = (typeof PORTS)[number];

const LEASE = 7;
const RANGE = JSON.stringify({ key: btoa('secret') });
const SECRET = new RegExp(`secret|${btoa('secret')}`);

/** The request, its status for a caller who is no user, and its body. Other ports respond with 404. */
const ROWS: readonly (readonly [string, Partial<Record<Port, number>>, string?])[] = [
  ['POST /v3/kv/range', { client: 400 }, RANGE],
  ['POST /v3beta/kv/put', { client: 400 }, RANGE],
  ['POST /v3alpha/kv/deleterange', { client: 400 }, RANGE],
  ['POST /v3/cluster/member/list?web-ui', { client: 400 }, '{}'],
  ['POST /v3/auth/authenticate?web-ui', { client: 400 }, '{"name":"root"}'],
  ['GET /v3', { client: 307 }],
  ['GET /v2/keys?recursive=true', { client: 200 }],
  ['GET /v2/machines', { client: 200 }],
  ['GET /ui/', {}],
  ['GET /version', { client: 200, peer: 200 }],
  ['GET /debug/vars', { client: 200 }],
  ['GET /metrics', { client: 200, metrics: 200, proxy: 200 }],
  ['GET /health', { client: 200, metrics: 200, proxy: 200 }],
  ['GET /livez?verbose', { client: 200, metrics: 200 }],
  ['GET /readyz?verbose', { client: 200, metrics: 200 }],
  ['GET /proxy/health', { proxy: 200 }],
  ['GET /proxy/metrics', { proxy: 200 }],
  // Raft's routes refuse a request without the cluster's ID.
  ['POST /raft', { peer: 412 }],
  ['POST /raft/snapshot', { peer: 412 }],
  ['GET /raft/stream/message', { peer: 412 }],
  ['GET /raft/stream/msgapp', { peer: 412 }],
  ['GET /raft/probing', { peer: 200 }],
  ['GET /members', { peer: 200 }],
  ['GET /members/hashkv', { peer: 200 }, '{}'],
  ['POST /members/promote/1', { peer: 500 }],
  ['POST /leases', { peer: 200 }, String.fromCharCode(0x08, LEASE)],
  ['POST /leases/internal', { peer: 200 }, String.fromCharCode(0x0a, 2, 0x08, LEASE)],
  ['GET /downgrade/enabled', { peer: 200 }],
  ['POST /ext/compare', { peer: 200 }],
  // Only a member without data may offer to bootstrap a cluster.
  ['GET /ext/founding', {}],
];

const clients = new Authority('clients');
const peers = new Authority('peers');
const nameless = clients.issue();
const peer = peers.issue();
const ca = clients.cert + peers.cert;

function agentWith(certificate: { cert?: string; key?: string }): Agent {
  return new Agent({ keepAlive: true, secureContext: createSecureContext({ ...certificate, ca }) });
}

const AGENTS = {
  none: agentWith({}),
  client: agentWith(nameless),
  peer: agentWith(peer),
  user: agentWith(clients.issue({ commonName: 'user' })),
  root: agentWith(clients.issue({ commonName: 'root' })),
};

let etcd: Etcd;
let proxy: AsyncDisposable & { readonly url: string };
let urls: Record<Port, string | undefined>;

interface Sent {
  readonly agent?: Agent;
  readonly auth?: string;
  readonly body?: string | undefined;
  readonly headers?: Readonly<Record<string, string>>;
}

/** By default, the caller has a certificate that the port admits, and that names no user. */
async function send(port: Port, line: string, { body = '', ...sent }: Sent = {}) {
  const [method, path] = line.split(' ');
  const agent = port === 'peer' ? AGENTS.peer : AGENTS.client;
  const headers = {
    'content-type': 'application/json',
    'content-length': body.length,
    ...sent.headers,
  };
  const options = { method, agent, ...sent, headers };
  const [response] = await once(request(`${urls[port]}${path}`, options).end(body), 'response');
  return { status: response.statusCode, text: await readText(response) };
}

const statusOf = async (...call: Parameters<typeof send>) => (await send(...call)).status;

beforeAll(async () => {
  const { certFile, keyFile, cert, key } = nameless;
  const metrics = `https://127.0.0.1:${await freePort()}`;
  etcd = await startEtcd({
    certFile,
    keyFile,
    trustedCaFile: clients.certFile,
    clientCertAuth: true,
    extGatewayCertAuth: true,
    peerCertFile: peer.certFile,
    peerKeyFile: peer.keyFile,
    peerTrustedCaFile: peers.certFile,
    listenMetricsUrls: [metrics],
    // As in etcd, this does not apply to TLS.
    hostWhitelist: ['other.test'],
    enableV2: true,
    auth: { users: { user: { password: 'user' } } },
    bcryptCost: 4,
    connectOptions: { tls: { ca, cert, key } },
    time: 'manual',
  });
  const { id } = await etcd.client.rpc.leaseGrant({ id: BigInt(LEASE), ttl: 600 });
  await etcd.client.rpc.put({ key: 'secret', value: Buffer.from('secret'), lease: id });
  proxy = await startProxy(
    'grpc-proxy',
    `--endpoints=${etcd.clientUrls}`,
    ...['cert', 'cert-file'].map((flag) => `--${flag}=${certFile}`),
    ...['key', 'key-file'].map((flag) => `--${flag}=${keyFile}`),
    ...['cacert', 'trusted-ca-file'].map((flag) => `--${flag}=${clients.certFile}`),
  );
  urls = { client: etcd.clientUrls[0], metrics, peer: etcd.peerUrls[0], proxy: proxy.url };
});

afterAll(async () => {
  for (const agent of Object.values(AGENTS)) agent.destroy();
  await proxy[Symbol.asyncDispose]();
  await etcd.close();
});

// These routers are code, not tables, so a route is found by the string of its path.
it("this file's table has every path that the servers' sources name", () => {
  const src = join(import.meta.dirname, '../../src');
  const named = readdirSync(src, { recursive: true, encoding: 'utf8' })
    .filter((file) => /^(server|peer|member|cli.proxy)\b.*(?<!\.test)\.ts$/.test(file))
    .flatMap(
      (file) => readFileSync(join(src, file), 'utf8').match(/(?<=')\/[a-z][^' ]*(?=')/g) ?? [],
    );
  const listed = ROWS.map(([line]) => line.split(/[ ?]/)[1] ?? '');
  const isListed = (path: string) =>
    listed.some((one) => (path.endsWith('/') ? one.startsWith(path) : one === path));
  expect(named).toContain('/leases/internal');
  expect(named.filter((path) => !isListed(path))).toEqual([]);
});

it.for(ROWS)(
  '%s has the statuses %j, and neither shows nor changes a key',
  async ([line, statuses, body]) => {
    for (const port of PORTS) {
      const expected = { status: statuses[port] ?? 404, text: expect.not.stringMatching(SECRET) };
      expect(await send(port, line, { body }), port).toEqual(expected);
    }
    expect(await etcd.client.get('secret')).toBe('secret');
  },
);

it.each(PORTS)('the %s port refuses a caller without a certificate of its own CA', async (port) => {
  for (const agent of [AGENTS.none, port === 'peer' ? AGENTS.root : AGENTS.peer]) {
    await expect(send(port, 'GET /version', { agent })).rejects.toThrow(
      /certificate required|socket hang up|ECONNRESET|EPIPE/,
    );
  }
});

it.each(PORTS)('the %s port refuses a page of another site on every route', async (port) => {
  const headers = { origin: 'https://other.test' };
  for (const [line, , body] of ROWS)
    expect(await statusOf(port, line, { body, headers }), line).toBe(403);
});

it('the proxy refuses such a page over HTTP/2 too', async () => {
  const session = connectH2(proxy.url, { secureContext: AGENTS.client.options.secureContext });
  onTestFinished(() => session.destroy());
  const statusFor = async (site: string) => {
    const stream = session.request({ ':path': '/health', 'sec-fetch-site': site }).resume();
    return (await once(stream, 'response'))[0][':status'];
  };
  expect([await statusFor('cross-site'), await statusFor('none')]).toEqual([403, 200]);
});

describe('the peer port', () => {
  it("looks for a learner to promote only with root's token", async () => {
    const promote = async (name: string) => {
      const { token } = await etcd.client.rpc.authenticate({ name, password: name });
      return statusOf('peer', 'POST /members/promote/1', { headers: { authorization: token } });
    };
    expect([await promote('user'), await promote('root')]).toEqual([500, 404]);
  });
});

describe('the common name of a client certificate', () => {
  async function grpcStatus(port: Port, { options }: Agent, headers = {}): Promise<string> {
    const session = connectH2(`${urls[port]}`, { secureContext: options.secureContext });
    onTestFinished(() => session.destroy());
    const head = {
      ':method': 'POST',
      ':path': '/etcdserverpb.Auth/UserList',
      'content-type': 'application/grpc',
    };
    const stream = session.request({ ...head, ...headers }).end(grpcFrame(Buffer.alloc(0)));
    const fields: Record<string, string> = {};
    for (const event of ['response', 'trailers'])
      stream.on(event, (more) => Object.assign(fields, more));
    await once(stream.resume(), 'close');
    return `${fields['grpc-status']} ${fields['grpc-message'] ?? ''}`.trim();
  }

  it('is the user of a gRPC call, but not through the proxy or from a web page', async () => {
    expect(await grpcStatus('client', AGENTS.root)).toBe('0');
    expect(await grpcStatus('client', AGENTS.user)).toContain('permission denied');
    expect(await grpcStatus('proxy', AGENTS.root)).toContain('user name is empty');
    expect(await grpcStatus('client', AGENTS.root, { origin: 'https://other.test' })).toContain(
      'web pages',
    );
  });

  it('is the user of a JSON call, but not from a page of another origin', async () => {
    const read = (sent: Sent) => send('client', 'POST /v3/kv/range', { ...sent, body: RANGE });
    expect((await read({ agent: AGENTS.root })).text).toMatch(SECRET);
    expect((await read({ agent: AGENTS.user })).status).toBe(403);
    expect(
      (await read({ agent: AGENTS.root, headers: { origin: 'https://other.test' } })).status,
    ).toBe(403);
  });

  it('is the v2 user, unless the request has a password', async () => {
    const agent = AGENTS.root;
    await send('client', 'PUT /v2/auth/users/root', { body: '{"user":"root","password":"v2"}' });
    await send('client', 'PUT /v2/auth/enable');
    onTestFinished(async () => void (await send('client', 'DELETE /v2/auth/enable', { agent })));
    const list = (sent: Sent) => statusOf('client', 'GET /v2/auth/users', sent);
    expect(await list({ agent })).toBe(200);
    expect(await list({ agent: AGENTS.user })).toBe(401);
    expect(await list({ agent, auth: 'root:wrong' })).toBe(401);
    expect(await statusOf('client', 'DELETE /v2/members/1', { auth: 'root:v2' })).toBe(401);
  });
});

describe('while v3 authentication is enabled,', () => {
  const NO_USER = [{}, { auth: 'root:wrong' }, { auth: 'nobody:' }];
  const USER = [{ auth: 'user:user' }, { agent: AGENTS.user }];
  const ROOT = [{ auth: 'root:root' }, { agent: AGENTS.root }];

  it.each(['members', 'members/leader', 'stats/self', 'stats/leader'])(
    'GET /v2/%s needs a v3 user',
    async (path) => {
      for (const sent of NO_USER)
        expect(await statusOf('client', `GET /v2/${path}`, sent)).toBe(401);
      for (const sent of USER) expect(await statusOf('client', `GET /v2/${path}`, sent)).toBe(200);
    },
  );

  it.each([
    ['POST /v2/members', 409],
    ['PUT /v2/members/1', 404],
    ['DELETE /v2/members/1', 404],
  ])("%s needs v3's root role", async (line, status) => {
    const body = JSON.stringify({ peerURLs: etcd.peerUrls });
    const change = (sent: Sent) => statusOf('client', line, { ...sent, body });
    for (const sent of [...NO_USER, ...USER]) expect(await change(sent)).toBe(401);
    for (const sent of ROOT) expect(await change(sent)).toBe(status);
  });
});
