// --ext-gateway-cert-auth on a real member: who the user is, and which web pages are refused.
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { connect as connectHttp2 } from 'node:http2';
import { request } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { WebSocket } from 'ws';
import { Authority } from '../../../test/support/certificates.ts';
import { startEtcd } from '../../../test/support/kit.ts';
import { errors } from '../../base/errors.ts';
import { connect, type EtcdClient } from '../../client/client.ts';
import type { Etcd } from '../../kit/embed/member.ts';
import type { EtcdOptions } from '../../kit/embed/options.ts';
import { type Caller, LOCAL_CALLER } from '../calls/access.ts';
import type { UnaryMethod } from '../calls/rpc.ts';
import type { RpcGate } from '../calls/rpc-gate.ts';
import { outlastingAuthChanges } from './cert-auth.ts';
import { pageRefusal, pageRulesOf } from './web-pages.ts';

type Headers = Record<string, string>;

interface Sent {
  readonly user?: string;
  readonly method?: string;
  readonly headers?: Headers;
  readonly body?: object;
}

const folder = mkdtempSync(join(tmpdir(), 'etcd-cert-auth-'));
const AUDIT = join(folder, 'audit.log');
const authority = new Authority('authority', { folder });
const server = authority.issue();
const base64 = (value: string): string => Buffer.from(value).toString('base64');
const pairs = new Map(
  ['root', 'app', 'idle', 'unknown', '', 'jürgen 陳'].map((commonName) => {
    const { cert, key } = authority.issue({ commonName });
    return [commonName, { ca: authority.cert, cert, key }];
  }),
);
const tlsOf = (user: string) => pairs.get(user) ?? expect.fail(`no certificate for ${user}`);

/** A member with certificates and users, and its clients. Only `app` may use `/app/`. */
class Secured {
  readonly url: string;
  readonly root: EtcdClient;
  readonly etcd: Etcd;

  constructor(etcd: Etcd) {
    this.etcd = etcd;
    this.url = etcd.clientUrls.find((url) => url.startsWith('https')) ?? '';
    this.root = connect(this.url, { tls: tlsOf('root') });
  }

  static async start(options: EtcdOptions): Promise<Secured> {
    const { certFile, keyFile } = server;
    const tls = { certFile, keyFile, trustedCaFile: authority.certFile, clientCertAuth: true };
    const member = new Secured(
      await startEtcd({ memory: true, bcryptCost: 4, ...tls, ...options }),
    );
    const post = async (path: string, body: object): Promise<void> => {
      expect(await member.http1(`/v3/auth/${path}`, { body })).toMatchObject({ status: 200 });
    };
    await post('user/add', { name: 'root', password: 'secret' });
    await post('user/grant', { user: 'root', role: 'root' });
    await post('role/add', { name: 'app' });
    const perm = { permType: 'READWRITE', key: base64('/app/'), range_end: base64('/app0') };
    await post('role/grant', { name: 'app', perm });
    await post('user/add', { name: 'app', options: { no_password: true } });
    await post('user/grant', { user: 'app', role: 'app' });
    await post('user/add', { name: 'idle', password: 'secret' });
    await post('enable', {});
    return member;
  }

  async http1(path: string, { user = 'app', method = 'POST', headers = {}, body }: Sent = {}) {
    const options = { ...tlsOf(user), method, headers, agent: false, servername: 'localhost' };
    const sent = request(this.url + path, options).end(body && JSON.stringify(body));
    const [response] = (await once(sent, 'response')) as [IncomingMessage];
    return { status: response.statusCode, headers: response.headers, body: await text(response) };
  }

  async http2(path: string, { user = 'app', method = 'POST', headers = {}, body }: Sent = {}) {
    const session = connectHttp2(this.url, tlsOf(user));
    try {
      const { host = new URL(this.url).host, ...rest } = headers;
      const head = { ':method': method, ':path': path, ':authority': host, ...rest };
      const stream = session.request(head, { endStream: false });
      stream.end(body instanceof Buffer ? body : body && JSON.stringify(body));
      const [fields] = await once(stream, 'response');
      return { status: fields[':status'], headers: fields, body: await text(stream) };
    } finally {
      session.destroy();
    }
  }

  /** The first response to a watch over WebSocket, or the error of the upgrade. */
  async webSocket(key: string, { user = 'app', headers = {} }: Sent = {}): Promise<string> {
    const options = { ...tlsOf(user), headers, servername: 'localhost' };
    const socket = new WebSocket(`${this.url.replace('https', 'wss')}/v3/watch`, options);
    socket.on('open', () => socket.send(JSON.stringify({ create_request: { key: base64(key) } })));
    try {
      return String(await once(socket, 'message').then(([message]) => message, String));
    } finally {
      socket.terminate();
    }
  }

  async login(name: string): Promise<string> {
    const body = { name, password: 'secret' };
    return JSON.parse((await this.http1('/v3/auth/authenticate', { user: '', body })).body).token;
  }

  async close(): Promise<void> {
    await this.root.close();
    await this.etcd.close();
  }
}

const put = (key: string) => ({ key: base64(key), value: base64('v') });
const PROTOCOLS = ['http1', 'http2'] as const;
const WATCHING = /^(?!.*"canceled").*"created":true/;
let member: Secured;

beforeAll(async () => {
  member = await Secured.start({
    extGatewayCertAuth: true,
    extAuditLogPath: AUDIT,
    enableV2: true,
    listenClientUrls: ['https://127.0.0.1:0', 'http://localhost:0'],
  });
});

afterAll(async () => {
  await member.close();
  rmSync(folder, { recursive: true, force: true });
});

/** The last line of the audit log, without the fields that differ between calls. */
async function lastAudited(key: string): Promise<unknown> {
  const last = () => readFileSync(AUDIT, 'utf8').trimEnd().split('\n').at(-1) ?? '';
  await expect.poll(last, { interval: 5 }).toContain(base64(key));
  const { user, method, code, error } = JSON.parse(last());
  return { user, method, code, error };
}

describe('on the gateway, the common name of a client certificate', () => {
  it.each([
    ['app', '/app/', 'OK'],
    ['app', '/other/', 'PERMISSION_DENIED'],
    ['root', '/other/', 'OK'],
    ['idle', '/app/', 'PERMISSION_DENIED'],
    ['unknown', '/app/', 'PERMISSION_DENIED'],
    ['', '/app/', 'INVALID_ARGUMENT'],
  ])(
    '"%s" gets the same result and audit line as over gRPC for a put under %s',
    async (user, prefix, code) => {
      const client = connect(member.url, { tls: tlsOf(user) });
      const failure = await client.put(`${prefix}grpc-${user}`, 'v').then(() => null, String);
      await client.close();
      const expected = await lastAudited(`${prefix}grpc-${user}`);
      expect(expected).toMatchObject({ user, code });
      for (const protocol of PROTOCOLS) {
        const key = `${prefix}${protocol}-${user}`;
        const { status, body } = await member[protocol]('/v3/kv/put', { user, body: put(key) });
        expect(await lastAudited(key)).toEqual(expected);
        if (failure === null) expect(status).toBe(200);
        else expect(failure).toContain(JSON.parse(body).message);
        expect((await member.root.get(key)) !== null).toBe(code === 'OK');
      }
    },
  );

  it('authenticates streaming calls and WebSockets', async () => {
    expect(await member.webSocket('/app/k')).toMatch(WATCHING);
    expect(await member.webSocket('/other/k')).toContain('permission denied');
    expect(await member.webSocket('/app/k', { user: 'idle' })).toContain('permission denied');
    await member.http1('/v3/lease/grant', { body: { ID: '7', TTL: '60' } });
    await member.http1('/v3/kv/put', { body: { ...put('/app/leased'), lease: '7' } });
    for (const protocol of PROTOCOLS) {
      const renew = (user: string) =>
        member[protocol]('/v3/lease/keepalive', { user, body: { ID: '7' } });
      expect((await renew('app')).body).toContain('"TTL":"60"');
      expect((await renew('idle')).body).toContain('permission denied');
      const snapshot = (user: string) => member[protocol]('/v3/maintenance/snapshot', { user });
      expect((await snapshot('root')).body).toContain('"blob"');
      expect((await snapshot('app')).body).toContain('permission denied');
    }
  });

  it('authenticates a MemberList call', async () => {
    const list = (user: string) => member.http1('/v3beta/cluster/member/list', { user });
    expect((await list('app')).body).toContain('clientURLs');
    expect((await list('')).body).toContain('user name is empty');
  });

  it('is overridden by a token, even an invalid one', async () => {
    const putWith = (user: string, authorization: string) =>
      member.http1('/v3/kv/put', { user, headers: { authorization }, body: put('/other/token') });
    const idle = await member.login('idle');
    expect((await putWith('app', await member.login('root'))).status).toBe(200);
    expect((await putWith('root', idle)).body).toContain('permission denied');
    expect((await putWith('root', 'wrong.1')).body).toContain('invalid auth token');
    const headers = { cookie: `token=${idle}` };
    expect(await member.webSocket('/app/k', { headers })).toContain('permission denied');
  });

  it.each(['authorization', 'grpc-metadata-authorization', 'grpc-metadata-token'])(
    'is overridden on a WebSocket by a token in the header %s',
    async (name) => {
      const watch = (user: string, token: string) =>
        member.webSocket('/other/k', { user, headers: { [name]: token } });
      const root = await member.login('root');
      expect(await watch('root', 'wrong.1')).toContain('invalid auth token');
      expect(await watch('root', await member.login('idle'))).toContain('permission denied');
      expect(await watch('app', root)).toMatch(WATCHING);
      // Without a certificate's user, the header is ignored as in etcd.
      expect(await watch('', root)).toContain('user name is empty');
    },
  );

  it('cannot be forged with a request header, over TLS or plain HTTP', async () => {
    const headers = { 'etcd-certificate-user': 'root' };
    const body = put('/other/header');
    expect((await member.http1('/v3/kv/put', { headers, body })).status).toBe(403);
    const plain = member.etcd.clientUrls.find((url) => url.startsWith('http:'));
    const response = await fetch(`${plain}/v3/kv/put`, {
      method: 'POST',
      headers: { ...headers, origin: 'http://localhost' },
      body: JSON.stringify(body),
    });
    expect(await response.text()).toContain('user name is empty');
    expect(response.headers.get('access-control-allow-origin')).toBe('http://localhost');
  });

  it("is returned in a response header only to requests from the member's own origin", async () => {
    const userFor = async (headers: Headers) =>
      (await member.http1('/v3/auth/status', { user: 'jürgen 陳', headers })).headers[
        'etcd-certificate-user'
      ];
    expect(await userFor({ origin: member.url })).toBe(encodeURIComponent('jürgen 陳'));
    expect(await userFor({})).toBeUndefined();
  });
});

describe('a call during which users or roles change', () => {
  /** Sends both calls at once, so that the second is proposed before the first is applied. */
  async function afterChange(path: string, change: object, key: string): Promise<string> {
    const authorization = await member.login('root');
    const session = connectHttp2(member.url, tlsOf('app'));
    const send = (head: Headers, body: object): Promise<string> =>
      text(session.request({ ':method': 'POST', ...head }).end(JSON.stringify(body)));
    try {
      await once(session, 'connect');
      const [changed, response] = await Promise.all([
        send({ ':path': `/v3/auth/${path}`, authorization }, change),
        send({ ':path': '/v3/kv/put' }, put(key)),
      ]);
      expect(changed).not.toContain('error');
      return response;
    } finally {
      session.destroy();
    }
  }

  it('is executed once, if the user still has the permission', async () => {
    expect(await afterChange('role/add', { name: 'new' }, '/app/overtaken')).not.toContain('error');
    const stored = await member.http1('/v3/kv/range', { body: { key: base64('/app/overtaken') } });
    expect(stored.body).toContain('"version":"1"');
    const refused = await afterChange('user/revoke', { name: 'app', role: 'app' }, '/app/revoked');
    await member.http1('/v3/auth/user/grant', { user: 'root', body: { user: 'app', role: 'app' } });
    expect(refused).toContain('permission denied');
    expect(await member.root.get('/app/revoked')).toBeNull();
  });

  it('is retried a limited number of times, and only for a certificate user on the gateway', async () => {
    const attemptsOf = async (differs: Partial<Caller>, error = errors.authOldRevision) => {
      const unary = vi.fn(() => Promise.reject(error));
      const gate = outlastingAuthChanges({ unary } as unknown as RpcGate);
      const caller = { ...LOCAL_CALLER, overGateway: true, commonName: 'app', ...differs };
      await expect(gate.unary({} as UnaryMethod, Buffer.alloc(0), caller)).rejects.toBe(error);
      return unary.mock.calls.length;
    };
    expect(await attemptsOf({})).toBe(32);
    expect(await attemptsOf({}, errors.timeout)).toBe(1);
    expect(await attemptsOf({ cancelled: true })).toBe(1);
    expect(await attemptsOf({ overGateway: false })).toBe(1);
    expect(await attemptsOf({ metadata: () => 'token' })).toBe(1);
  });
});

describe('with certificate auth on the gateway, a web page', () => {
  const port = (): string => new URL(member.url).port;
  const FOREIGN: [string, () => Headers][] = [
    ['another site', () => ({ origin: 'https://example.org' })],
    ['a sandbox or a file', () => ({ origin: 'null' })],
    ['another port', () => ({ origin: 'https://127.0.0.1:1' })],
    ['the same port without TLS', () => ({ origin: `http://127.0.0.1:${port()}` })],
    ['another site, without Origin', () => ({ 'sec-fetch-site': 'cross-site' })],
    ['a sibling domain, without Origin', () => ({ 'sec-fetch-site': 'same-site' })],
    [
      'a name that was rebound',
      () => ({ host: `example.org:${port()}`, origin: `https://example.org:${port()}` }),
    ],
    [
      'a name that was rebound, without Origin',
      () => ({ host: `example.org:${port()}`, 'sec-fetch-site': 'same-origin' }),
    ],
  ];

  it.each(FOREIGN)('of %s is refused on every route', async (_name, headersOf) => {
    const headers = { ...headersOf(), 'content-type': 'text/plain' };
    for (const protocol of PROTOCOLS) {
      for (const [method, path, body] of [
        ['POST', '/v3/kv/put', put('/app/forged')],
        ['OPTIONS', '/etcdserverpb.KV/Put'],
        ['POST', '/v2/keys/forged?value=v'],
        ['GET', '/metrics'],
      ] as const) {
        const response = await member[protocol](path, { method, headers, ...(body && { body }) });
        expect(response.status).toBe(403);
        expect(response.body).toContain('with --ext-gateway-cert-auth');
        expect(response.headers).not.toHaveProperty('access-control-allow-origin');
      }
    }
    expect(await member.root.get('/app/forged')).toBeNull();
    expect((await member.http1('/v2/keys/forged', { method: 'GET' })).status).toBe(404);
    expect(await member.webSocket('/app/k', { headers })).toContain('403');
  });

  it('of the member itself is served', async () => {
    for (const host of [`127.0.0.1:${port()}`, `localhost:${port()}`, `[::1]:${port()}`]) {
      const headers = { host, origin: `https://${host}`, 'sec-fetch-site': 'same-origin' };
      for (const protocol of PROTOCOLS) {
        const response = await member[protocol]('/v3/kv/put', { headers, body: put('/app/own') });
        expect(response.status).toBe(200);
      }
      expect(await member.webSocket('/app/k', { headers })).toMatch(WATCHING);
    }
  });

  it('cannot make a gRPC call after DNS rebinding', async () => {
    const key = Buffer.from('/app/rebound');
    const body = Buffer.concat([Buffer.from([0, 0, 0, 0, key.length + 2, 10, key.length]), key]);
    const headers = { host: 'example.org', 'content-type': 'application/grpc' };
    const fromPage = { ...headers, origin: 'https://example.org' };
    const refused = await member.http2('/etcdserverpb.KV/Put', { headers: fromPage, body });
    expect(refused.headers['grpc-status']).toBe('7');
    expect(await member.root.get('/app/rebound')).toBeNull();
    await member.http2('/etcdserverpb.KV/Put', { headers, body });
    expect(await member.root.get('/app/rebound')).not.toBeNull();
  });

  it('of another origin is refused even if --cors lists it, it has a token, or auth is disabled', async () => {
    const origin = 'https://example.org:8443';
    const listed = await Secured.start({ extGatewayCertAuth: true, cors: [origin] });
    try {
      const send = async (user: string, headers: Headers) =>
        (await listed.http1('/v3/kv/put', { user, headers, body: put('/app/k') })).status;
      const authorization = await listed.login('root');
      expect(await send('', { authorization })).toBe(200);
      expect(await send('', { authorization, origin })).toBe(403);
      expect((await listed.http1('/v3/auth/disable', { user: 'root' })).status).toBe(200);
      expect(await send('app', { origin })).toBe(403);
    } finally {
      await listed.close();
    }
  });

  const settings = {
    extGatewayCertAuth: true,
    advertiseClientUrls: ['https://Etcd-1.example.org:2379'],
    hostWhitelist: ['*', 'etcd.example.org'],
  };
  const refusalOf = (url: string, headers: Headers, method = 'GET') =>
    pageRefusal(pageRulesOf(settings), { method, url, headers }, true);

  it('can reach the member only by advertised or allow-listed host names', () => {
    const at = (host: string) => refusalOf('/ui/', { host, 'sec-fetch-site': 'none' });
    expect(at('etcd-1.example.org:2379')).toBeNull();
    expect(at('etcd.example.org')).toBeNull();
    for (const host of ['other.example.org', '127.0.0.1.example.org', '*', '']) {
      expect(at(host)).toContain('DNS rebinding');
    }
    const origin = 'https://etcd.example.org';
    expect(refusalOf('/', { host: 'etcd.example.org:443', origin })).toBeNull();
    // Programs other than browsers may use any name that the certificate has.
    expect(refusalOf('/', { host: 'other.example.org' })).toBeNull();
  });

  it('of another site may link to the web UI, but may not embed it or link to other routes', () => {
    const link = { host: '10.0.0.1', 'sec-fetch-site': 'cross-site', 'sec-fetch-dest': 'document' };
    expect([refusalOf('/ui/', link), refusalOf('/ui', link)]).toEqual([null, null]);
    expect(refusalOf('/ui/', { ...link, 'sec-fetch-dest': 'iframe' })).toContain('other origins');
    expect(refusalOf('/ui/', link, 'POST')).toContain('other origins');
    expect(refusalOf('/ui/../v2/keys', link)).toContain('other origins');
    expect(refusalOf('/ui/', { ...link, host: 'example.org' })).toContain('DNS rebinding');
  });
});

it('without --ext-gateway-cert-auth, the gateway takes no user from a certificate and follows --cors', async () => {
  const usual = await Secured.start({ cors: ['*'] });
  try {
    const body = put('/app/k');
    for (const protocol of PROTOCOLS) {
      expect((await usual[protocol]('/v3/kv/put', { body })).body).toContain(
        'CommonName of client',
      );
      const escaped = await usual[protocol]('/%763/kv/put', { body });
      expect(escaped.body).toContain('user name is empty');
    }
    expect(await usual.webSocket('/app/k')).toContain('user name is empty');
    const headers = { origin: 'https://example.org', authorization: await usual.login('root') };
    expect(await usual.http1('/v3/kv/put', { user: '', headers, body })).toMatchObject({
      status: 200,
      headers: { 'access-control-allow-origin': '*' },
    });
  } finally {
    await usual.close();
  }
});
