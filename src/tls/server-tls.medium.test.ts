import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { type ConnectionOptions, connect as connectTls, type TLSSocket } from 'node:tls';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import {
  Authority,
  type Certificate,
  extension,
  pem,
  Usage,
} from '../../test/support/certificates.ts';
import { SAVED_AS } from '../../test/support/saved-files.ts';
import { quietBoundary, takeUnexpected } from '../../test/support/unexpected.ts';
import { FairQueue } from '../base/flow/fair-queue.ts';
import { limits } from '../base/limits.ts';
import { createLog } from '../log/lines.ts';
import { silentLog } from '../log/log.ts';
import { sourceProblem } from './certificate.ts';
import { Material } from './material.ts';
import { thisNode } from './presented.ts';
import { type Protocols, ServerTls, type ServerTlsOptions } from './server-tls.ts';
import { NO_TLS, type TlsInfo } from './tls-info.ts';
import { der, Tag } from './x509.ts';

let authority: Authority;
let own: Certificate;
let server: Server;
let clients: Socket[];
let lines: Record<string, unknown>[];
let onLine: () => void;
let accepted: string[];

beforeEach(() => {
  authority = new Authority();
  own = authority.issue({ commonName: 'server' });
  clients = [];
  lines = [];
  accepted = [];
  onLine = () => undefined;
});

afterEach(async () => {
  for (const client of clients) client.destroy();
  await new Promise((resolve) => server.close(resolve));
});

const log = createLog({
  level: 'debug',
  format: 'json',
  outputs: ['default'],
  write(line) {
    lines.push(JSON.parse(line));
    onLine();
  },
});

const infoOf = (more: Partial<TlsInfo> = {}): TlsInfo => ({
  ...NO_TLS,
  certFile: own.certFile,
  keyFile: own.keyFile,
  trustedCaFile: authority.certFile,
  minVersion: 'TLS1.2',
  ...more,
});

interface Given extends Partial<Omit<ServerTlsOptions, 'info'>> {
  readonly info?: Partial<TlsInfo>;
  readonly protocols?: Protocols;
}

/** A server that sends "hello" and the common name to each accepted client. */
async function serve(given: Given = {}): Promise<ServerTls> {
  const { info, protocols = ['http/1.1', 'h2'], ...rest } = given;
  const tls = new ServerTls({
    info: infoOf(info),
    endpoint: 'client',
    checksSource: false,
    log,
    boundary: quietBoundary(),
    fairQueue: new FairQueue({ monotonic: () => performance.now(), defer: setImmediate }),
    now: Date.now,
    ...rest,
  });
  server = createServer({ pauseOnConnect: true }, (raw) => {
    clients.push(raw);
    raw.on('error', () => undefined);
    tls.accept(raw, protocols, (socket, commonName) => {
      accepted.push(commonName);
      socket.end(`hello ${commonName}`);
    });
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return tls;
}

const port = (): number => (server.address() as AddressInfo).port;

/** Returns the server's greeting for this client certificate, or an error code. */
async function answer(cert: Certificate | null, more: ConnectionOptions = {}): Promise<string> {
  const socket = connectTls({
    host: '127.0.0.1',
    port: port(),
    ca: authority.cert,
    ...(cert === null ? {} : { cert: cert.cert, key: cert.key }),
    ...more,
  });
  return heard(socket);
}

function heard(socket: Socket | TLSSocket): Promise<string> {
  clients.push(socket);
  let text = '';
  return new Promise((resolve) => {
    socket.on('data', (chunk: Buffer) => {
      text += chunk.toString();
    });
    socket.on('error', (error: NodeJS.ErrnoException) => resolve(error.code ?? error.message));
    socket.on('close', () => resolve(text));
  });
}

function plain(bytes: string | Buffer): Socket {
  const socket = connect(port(), '127.0.0.1');
  clients.push(socket);
  socket.on('error', () => undefined);
  socket.write(bytes);
  return socket;
}

/** Also when it was reset, since the client may have been writing. */
function closed(socket: Socket): Promise<void> {
  return new Promise((resolve) => socket.once('close', () => resolve()));
}

/** The next line that says that a connection was rejected. */
async function rejection(): Promise<Record<string, unknown>> {
  for (;;) {
    const found = lines.find(({ msg }) => String(msg).startsWith('rejected connection'));
    if (found !== undefined) return found;
    await new Promise<void>((resolve) => {
      onLine = resolve;
    });
  }
}

it('the TLS server closes only the affected connection if certificate verification throws', async () => {
  const now = vi.fn(Date.now).mockImplementationOnce(() => {
    throw new Error('nobody expected this');
  });
  await serve({ now });
  expect(await answer(new Authority().issue())).toMatch(/^(|ECONNRESET)$/);
  expect(takeUnexpected()).toEqual([new Error('nobody expected this')]);
  expect(await answer(authority.issue({ commonName: 'me' }))).toBe('hello ');
});

const VERSIONS = ['TLSv1.3', 'TLSv1.2'] as const;

it('the TLS server closes only the affected connection if handling its ClientHello throws', async () => {
  const boundary = quietBoundary();
  // An ALPN name cannot be this long, so Node throws.
  const impossible = ['x'.repeat(256)] as unknown as Protocols;
  await serve({ boundary, protocols: impossible });
  expect(await answer(null)).toBe('ECONNRESET');
  expect(boundary.counts.get('tls')).toBe(1);
  expect(takeUnexpected()).toHaveLength(1);
});

describe.each(VERSIONS)('a client that connects with %s', (version) => {
  const only = { minVersion: version, maxVersion: version };

  it('is accepted with a trusted certificate whose key usage allows client auth', async () => {
    await serve();
    for (const usages of [[], [Usage.client], [Usage.server, Usage.client], ['2.5.29.37.0']]) {
      expect(await answer(authority.issue({ commonName: 'me', usages }), only)).toBe('hello ');
    }
  });

  it('gets a TLS alert if it has no certificate', async () => {
    await serve();
    // The name of this alert depends on the version of OpenSSL.
    expect(await answer(null, only)).toMatch(
      version === 'TLSv1.3' ? /_ALERT_CERTIFICATE_REQUIRED$/ : /_ALERT_HANDSHAKE_FAILURE$/,
    );
    expect(await rejection()).toMatchObject({
      level: 'warn',
      msg: 'rejected connection on client endpoint',
      'remote-addr': expect.stringMatching(/^127\.0\.0\.1:\d+$/),
      error: "tls: client didn't provide a certificate",
    });
  });

  it.each([
    ['of another authority', () => new Authority('other').issue(), /signed by unknown authority$/],
    [
      'that has expired',
      () => authority.issue({ validDays: [-3, -1] }),
      /certificate has expired or is not yet valid: current time \S+Z is after \S+Z$/,
    ],
    [
      'that is not valid yet',
      () => authority.issue({ validDays: [1, 3] }),
      /certificate has expired or is not yet valid: current time \S+Z is before \S+Z$/,
    ],
    [
      'for servers only',
      () => authority.issue({ usages: [Usage.server] }),
      /certificate specifies an incompatible key usage$/,
    ],
    [
      'with a critical extension that nobody knows',
      () => authority.issue({ unknownCritical: true }),
      /unhandled critical extension$/,
    ],
  ])('is refused with a certificate %s', async (_what, make, error) => {
    await serve();
    expect(await answer(make(), only)).not.toContain('hello');
    const line = await rejection();
    expect(Object.keys(line).slice(3)).toEqual([
      'msg',
      'remote-addr',
      'server-name',
      'ip-addresses',
      'dns-names',
      'error',
    ]);
    expect(line).toMatchObject({ 'ip-addresses': ['127.0.0.1'], 'dns-names': ['localhost'] });
    expect(line['error']).toMatch(error);
    expect(String(line['error'])).toMatch(/^tls: failed to verify certificate: x509: /);
    expect(accepted).toEqual([]);
  });
});

describe("a client certificate's common name", () => {
  it('identifies a user only with --client-cert-auth', async () => {
    const cert = authority.issue({ commonName: 'alice' });
    await serve({ info: { clientCertAuth: true } });
    expect(await answer(cert)).toBe('hello alice');
    await new Promise((resolve) => server.close(resolve));
    await serve();
    expect(await answer(cert)).toBe('hello ');
  });

  it('must be in the list of allowed common names', async () => {
    await serve({ info: { allowedCns: ['alice', 'bob'] } });
    expect(await answer(authority.issue({ commonName: 'bob' }))).toBe('hello ');
    expect(await answer(authority.issue({ commonName: 'eve' }))).not.toContain('hello');
    expect(await rejection()).toMatchObject({ error: 'client certificate authentication failed' });
  });
});

it('the TLS server accepts a client certificate that has an allowed host name', async () => {
  await serve({ info: { allowedHostnames: ['a.example', '10.0.0.1'] } });
  expect(await answer(authority.issue({ names: ['*.example'] }))).toBe('hello ');
  expect(await answer(authority.issue({ names: ['10.0.0.1'] }))).toBe('hello ');
  expect(await answer(authority.issue({ names: ['b.a.example'] }))).not.toContain('hello');
});

it('a client certificate for the name "*" does not match an allowed host name', async () => {
  await serve({ info: { allowedHostnames: ['localhost'] } });
  expect(await answer(authority.issue({ names: ['LOCALHOST'] }))).toBe('hello ');
  expect(await answer(authority.issue({ names: ['*'] }))).not.toContain('hello');
});

describe('a revocation list (CRL)', () => {
  const serial = Buffer.from('00f1e2', 'hex');

  it.each(['DER', 'PEM'])(
    'in %s format rejects revoked certificates, and is reloaded when it changes',
    async (form) => {
      const cert = authority.issue({ serial });
      const encode = (list: Buffer): string | Buffer =>
        form === 'DER' ? list : pem('X509 CRL', list);
      const crlFile = authority.file('crl', encode(authority.revoke([Buffer.from([7])])));
      await serve({ info: { crlFile } });
      expect(await answer(cert)).toBe('hello ');
      writeFileSync(crlFile, encode(authority.revoke([Buffer.from([7]), serial])));
      expect(await answer(cert)).not.toContain('hello');
      expect(await rejection()).toMatchObject({
        error: 'transport: certificate serial f1e2 revoked',
      });
    },
  );

  it.each([
    ['is gone', null, /^open .*: no such file or directory$/],
    ['is garbage', 'garbage', /^x509: malformed crl$/],
    ['ends early', Buffer.from('3082010a300d', 'hex'), /^x509: malformed crl$/],
  ])('that %s rejects all clients', async (_what, content, error) => {
    const crlFile = content === null ? '/nowhere/crl' : authority.file('crl', content);
    await serve({ info: { crlFile } });
    expect(await answer(authority.issue())).not.toContain('hello');
    expect((await rejection())['error']).toMatch(error);
  });
});

describe("a connecting peer's IP address", () => {
  const resolver = {
    names: async () => ['known.example.'],
    addresses: async (name: string) => {
      if (name === 'here.example') return ['127.0.0.1'];
      throw new Error(`lookup ${name}: no such host`);
    },
  };

  it.each([
    [['127.0.0.1'], null],
    [[], null],
    [['10.0.0.1', '10.0.0.2'], 'x509: certificate is valid for 10.0.0.1, 10.0.0.2, not 127.0.0.1'],
    [['10.0.0.1', 'known.example'], null],
    [['*.example'], null],
    [['here.example'], null],
    [
      ['there.example'],
      'tls: "127.0.0.1" does not match any of DNSNames ["there.example"] ' +
        '(lookup there.example: no such host)',
    ],
  ])("is checked against the certificate's names %j", async (names, error) => {
    await serve({ checksSource: true, resolver, endpoint: 'peer' });
    const said = await answer(authority.issue({ names }));
    if (error === null) return expect(said).toBe('hello ');
    expect(said).not.toContain('hello');
    expect(await rejection()).toMatchObject({
      msg: 'rejected connection on peer endpoint',
      error,
    });
  });

  it("is checked against its certificate even if OpenSSL cannot read the certificate's names", async () => {
    await serve({ checksSource: true });
    const names = der(Tag.SEQUENCE, der(0x87, Buffer.from([10, 0, 0, 1])), der(0xa0));
    const cert = authority.issue({ extensions: () => [extension('2.5.29.17', names)] });
    const problem = await sourceProblem(new X509Certificate(cert.cert), '127.0.0.1', resolver);
    expect(problem).toBe('x509: certificate is valid for 10.0.0.1, not 127.0.0.1');
    expect(await answer(cert, { ciphers: 'DEFAULT:@SECLEVEL=0' })).not.toContain('hello');
  });

  it('is accepted on one matching certificate name without waiting for the DNS lookup of another', async () => {
    const never = new Promise<string[]>(() => undefined);
    const addresses = async (name: string) => (name === 'alive.example' ? ['127.0.0.1'] : never);
    await serve({ checksSource: true, resolver: { names: () => never, addresses } });
    const shared = authority.issue({ names: ['dead.example', 'alive.example'] });
    expect(await answer(shared)).toBe('hello ');
  });
});

describe('when certificates have no key identifiers,', () => {
  const commonName = 'test authority';

  it('a certificate with the same subject as its CA is accepted only if that CA signed it', async () => {
    await serve();
    expect(await answer(authority.issue({ commonName }))).toBe('hello ');
    for (const cert of [
      new Authority(),
      new Authority().issue({ commonName }),
      authority.issue({ commonName, validDays: [-3, -1] }),
      authority.issue({ commonName, usages: [Usage.server] }),
    ]) {
      expect(await answer(cert)).not.toContain('hello');
    }
  });

  it("trusted CAs may share a subject, and each CA's own validity period applies", async () => {
    const [next, expired] = [new Authority(), new Authority(commonName, { validDays: [-3, -1] })];
    writeFileSync(authority.certFile, expired.cert + authority.cert + next.cert);
    await serve();
    // The padding spreads the client's part of the handshake over several reads.
    const padding = extension('1.2.3.4', der(Tag.OCTET_STRING, Buffer.alloc(40_000)));
    const ask = (ca: Authority): Promise<string> => {
      const cert = ca.issue({ extensions: (usual) => [...usual, padding] });
      return answer({ ...cert, cert: cert.cert + ca.cert });
    };
    expect(await ask(authority)).toBe('hello ');
    expect(await ask(next)).toBe('hello ');
    expect(await ask(expired)).not.toContain('hello');
    expect(await ask(new Authority())).not.toContain('hello');
  });

  it('a client with the wrong same-subject CA is rejected with a logged hint', async () => {
    const next = new Authority();
    writeFileSync(authority.certFile, authority.cert + next.cert);
    await serve();
    const cert = next.issue();
    expect(await answer({ ...cert, cert: cert.cert + authority.cert })).not.toContain('hello');
    expect((await rejection())['error']).toMatch(/trust both and present only the issuer/);
  });

  it('a client of an untrusted same-subject CA is refused at varied certificate sizes if Node leaks chains', async () => {
    vi.spyOn(thisNode, 'leaksChains', 'get').mockReturnValue(true);
    onTestFinished(() => void vi.restoreAllMocks());
    await serve();
    const namesake = new Authority();
    // Some size puts the end of Node's input buffer between the certificate and the last message.
    for (let bytes = 0; bytes < 1200; bytes += 40) {
      const padding = extension('1.2.3.4', Buffer.alloc(bytes));
      const { cert, key } = namesake.issue({ extensions: (usual) => [...usual, padding] });
      const socket = connectTls({
        host: '127.0.0.1',
        port: port(),
        cert,
        key,
        rejectUnauthorized: false,
      });
      socket.write('request');
      expect(await heard(socket)).not.toContain('hello');
    }
  });

  it('a server that trusts same-subject CAs sends the intermediate certificate from its CA file', async () => {
    const team = (): Authority => new Authority('team', { issuer: authority });
    const [old, next] = [team(), team()];
    own = next.issue();
    writeFileSync(authority.certFile, old.cert + next.cert + authority.cert);
    await serve();
    expect(await answer(authority.issue())).toBe('hello ');
  });

  it('a client cannot issue certificates in the name of its CA', async () => {
    await serve();
    const client = new Authority(commonName, { issuer: authority, isAuthority: false });
    const forged = client.issue({ commonName: 'root' });
    expect(await answer({ ...forged, cert: forged.cert + client.cert })).not.toContain('hello');
    expect((await rejection())['error']).toMatch(/signed by unknown authority \(/);
  });
});

it('the TLS server rejects a client whose chain needs more than 16 candidate issuers to be tried', async () => {
  await serve();
  const team = () => new Authority('team', { issuer: authority, hasKeyIds: true });
  const issuer = team();
  const cert = issuer.issue({ hasKeyIds: true });
  const cas = [...Array.from({ length: 16 }, () => team().cert), issuer.cert];
  expect(await answer({ ...cert, cert: cert.cert + cas.slice(1).join('') })).toBe('hello ');
  expect(await answer({ ...cert, cert: cert.cert + cas.join('') })).not.toContain('hello');
  expect((await rejection())['error']).toMatch(/signature check attempts limit reached/);
});

describe('an invalid or incomplete handshake', () => {
  it.each(['GET / HTTP/1.1\r\n\r\n', 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n', 'x'.repeat(99)])(
    'closes the connection when the client sends %j',
    async (bytes) => {
      await serve();
      await closed(plain(bytes));
      expect(await rejection()).toMatchObject({
        level: 'warn',
        error: 'tls: first record does not look like a TLS handshake',
      });
    },
  );

  it('is logged at debug level for a port probe', async () => {
    await serve();
    plain('').end();
    expect(await rejection()).toMatchObject({ level: 'debug', error: 'EOF' });
  });

  it.each(['', '\x16\x03\x01'])('times out if the client sends only %j', async (bytes) => {
    await serve({ handshakeMsMax: 50 });
    await closed(plain(bytes));
    expect((await rejection())['error']).toMatch(
      /^read tcp 127\.0\.0\.1:\d+->127\.0\.0\.1:\d+: i\/o timeout$/,
    );
  });

  it('is rejected if the ClientHello is too large', async () => {
    await serve();
    const record = Buffer.concat([Buffer.from('1603014000', 'hex'), Buffer.alloc(0x4000, 0xff)]);
    await closed(plain(Buffer.concat(Array.from({ length: 5 }, () => record))).resume());
    expect((await rejection())['error']).toMatch(/^tls: handshake message of length \d+ bytes exc/);
  });

  it('times out even if bytes keep trickling in', async () => {
    await serve({ handshakeMsMax: 200 });
    const hello = Buffer.concat([Buffer.from('16030101fd010001f90303', 'hex'), Buffer.alloc(500)]);
    const socket = plain('');
    let sent = 0;
    const drip = setInterval(() => socket.write(hello.subarray(sent, ++sent)), 10);
    await closed(socket);
    clearInterval(drip);
    expect(sent).toBeLessThan(100);
  });

  it('times out if bytes trickle in after the ClientHello, on a Node version that leaks certificate chains', async () => {
    vi.spyOn(thisNode, 'leaksChains', 'get').mockReturnValueOnce(true);
    onTestFinished(() => void vi.restoreAllMocks());
    await serve({ handshakeMsMax: 500 });
    const socket = plain(Buffer.concat([await helloOf(), Buffer.from('1703034000', 'hex')]));
    const drip = setInterval(() => socket.write('x'), 10);
    await closed(socket.resume());
    clearInterval(drip);
    expect((await rejection())['error']).toMatch(/i\/o timeout$/);
  });
});

/** Starts a server, and returns the time slices that it asks for, which the test must run. */
async function serveByHand(given: Given = {}): Promise<(() => void)[]> {
  const turns: (() => void)[] = [];
  await serve({
    ...given,
    fairQueue: { waitForHandshake: (work) => turns.push(work), afterPoll: (fn) => fn() },
  });
  return turns;
}

it('the TLS server queues complete ClientHellos, and handles them in order', async () => {
  const turns = await serveByHand();
  const hello = await helloOf();
  const early = plain(hello);
  await expect.poll(() => turns.length).toBe(1);
  const late = plain(hello.subarray(0, -1));
  const answered = once(late, 'data');
  await once(late, 'connect');
  expect(turns).toHaveLength(1);
  late.write(hello.subarray(-1));
  // The server's ends of the connections are in `clients` too, and only they have read anything.
  await expect.poll(() => clients.filter((one) => one.bytesRead === hello.length).length).toBe(2);
  expect(late.bytesRead).toBe(0);
  turns[0]?.();
  await once(early, 'data');
  expect(late.bytesRead).toBe(0);
  turns[1]?.();
  await answered;
  for (const socket of [early, late]) socket.destroy();
  await expect.poll(() => lines.length).toBe(2);
});

it('the TLS server serves an established connection without first handling all queued ClientHellos', async () => {
  let nowMs = 0;
  const iterationEnds: (() => void)[] = [];
  const fairQueue = new FairQueue({
    monotonic: () => nowMs,
    defer: (fn) => iterationEnds.push(fn),
  });
  let handshakes = 0;
  const timed = (work: () => void) => () => {
    handshakes++;
    nowMs += 2;
    work();
  };
  await serve({
    fairQueue: {
      waitForHandshake: (work) => fairQueue.waitForHandshake(timed(work)),
      afterPoll: (fn) => fn(),
    },
  });
  // The open connection uses up this iteration's time, so everything that follows is queued.
  const open = fairQueue.createFlow();
  fairQueue.take(open, () => {
    nowMs += limits.receiveMsPerTurn;
  });
  const hello = await helloOf();
  const sockets = Array.from({ length: 50 }, () => plain(hello));
  const responses = Promise.all(sockets.map((socket) => once(socket, 'data')));
  // The server's ends of the connections are in `clients` too, and only they have read anything.
  await expect.poll(() => clients.filter((one) => one.bytesRead === hello.length).length).toBe(50);

  let handshakesBefore = Number.NaN;
  fairQueue.wait(open, () => {
    handshakesBefore = handshakes;
  });
  while (iterationEnds.length > 0) {
    iterationEnds.shift()?.();
    await new Promise(setImmediate);
  }
  expect(handshakesBefore).toBeLessThan(10);
  await responses;
  for (const socket of sockets) socket.destroy();
  await expect.poll(() => lines.length).toBe(50);
});

it('the TLS server starts no handshake for clients that disconnected before they were accepted', async () => {
  await serve({ log: silentLog() });
  const hello = await helloOf();
  const handshakes = vi.spyOn(Material.prototype, 'context');
  onTestFinished(() => handshakes.mockRestore());
  // This process accepts nothing until the clients have exited.
  const script = `const hello = fs.readFileSync(0);
    for (let i = 0; i < 100; i++) {
      const socket = net.connect(${port()}, '127.0.0.1').end(hello, () => socket.destroy());
    }`;
  execFileSync(process.execPath, ['-e', script], { input: hello, timeout: 60_000 });
  expect(await answer(authority.issue())).toBe('hello ');
  // Both ends of the last connection are in `clients`.
  await expect.poll(() => clients.filter((one) => one.closed).length).toBe(102);
  expect(handshakes).toHaveBeenCalledTimes(1);
});

describe('a connection whose ClientHello is queued', () => {
  async function waiting(given: Given = {}) {
    const turns = await serveByHand(given);
    const connected = once(server, 'connection');
    const client = plain(await helloOf());
    const [raw] = (await connected) as [Socket];
    await expect.poll(() => turns.length).toBe(1);
    return { client, raw, turns };
  }

  it('does not time out in the queue, but does if it is silent after the response', async () => {
    const { client, raw, turns } = await waiting({ handshakeMsMax: 500 });
    await closed(plain(''));
    expect(raw.destroyed).toBe(false);
    turns[0]?.();
    await closed(client.resume());
    expect(client.bytesRead).toBeGreaterThan(0);
    expect(lines.at(-1)?.['error']).toMatch(/i\/o timeout$/);
  });

  it('counts towards the limit of handshakes only if it sends much more', async () => {
    const { client, raw } = await waiting({ handshakesMax: 0 });
    expect(raw.destroyed).toBe(false);
    client.write(Buffer.alloc(4096));
    expect(await rejection()).toMatchObject({ error: 'too many handshakes' });
  });

  it('is released as soon as the client disconnects', async () => {
    const { client, raw } = await waiting();
    client.destroy();
    await expect.poll(() => raw.closed).toBe(true);
  });

  it('buffers only a limited amount of further input', async () => {
    const { client, raw } = await waiting();
    client.write(Buffer.alloc(2 ** 20));
    await expect.poll(() => raw.isPaused()).toBe(true);
    expect(raw.bytesRead).toBeLessThan(2 ** 19);
    await closed(raw.destroy());
  });
});

/** Captures a real ClientHello. */
async function helloOf(): Promise<Buffer> {
  const listener = createServer().listen(0, '127.0.0.1');
  await once(listener, 'listening');
  const client = connectTls({ port: (listener.address() as AddressInfo).port, host: '127.0.0.1' });
  client.on('error', () => undefined);
  const [socket] = (await once(listener, 'connection')) as [Socket];
  const [hello] = (await once(socket, 'data')) as [Buffer];
  client.destroy();
  socket.destroy();
  listener.close();
  return hello;
}

it('the TLS server aborts the oldest handshake when too many are in progress', async () => {
  await serve({ handshakesMax: 2 });
  const stalled = Array.from({ length: 2 }, () => plain('\x16\x03\x01'));
  const [first] = stalled;
  await Promise.all(stalled.map((socket) => once(socket, 'connect')));
  expect(await answer(authority.issue())).toBe('hello ');
  if (first !== undefined && !first.closed) await closed(first);
  expect(await rejection()).toMatchObject({ level: 'warn', error: 'too many handshakes' });
  // The aborted handshake has freed its slot.
  expect(await answer(authority.issue())).toBe('hello ');
});

it.each([
  { sent: 'nothing', bytes: 0, aborted: 0 },
  { sent: 'part of a ClientHello', bytes: 10, aborted: 19 },
  { sent: 'a ClientHello', bytes: undefined, aborted: 19 },
])('connections that fall silent after $sent lock no client out', async ({ bytes, aborted }) => {
  await serve({ handshakesMax: 2, handshakeMsMax: 600_000 });
  const head = (await helloOf()).subarray(0, bytes);
  const silent = Array.from({ length: 20 }, () => plain(head));
  await Promise.all(silent.map((socket) => once(socket, 'connect')));
  expect(await answer(authority.issue())).toBe('hello ');
  expect(lines.filter((line) => line['error'] === 'too many handshakes')).toHaveLength(aborted);
  for (const socket of silent) socket.destroy();
  await expect.poll(() => clients.every((one) => one.closed)).toBe(true);
});

describe('the TLS server', () => {
  it('negotiates the ALPN protocol in its own order of preference', async () => {
    await serve();
    const chosen = async (offered: string[]): Promise<string | false | null> => {
      const { cert, key } = authority.issue();
      const socket = connectTls({
        host: '127.0.0.1',
        port: port(),
        ca: authority.cert,
        cert,
        key,
        ALPNProtocols: offered,
      });
      await heard(socket);
      return socket.alpnProtocol;
    };
    expect(await chosen(['h2'])).toBe('h2');
    expect(await chosen(['h2', 'http/1.1'])).toBe('http/1.1');
    expect(await chosen([])).toBe(false);
  });

  it.each([
    ['TLS 1.2 when only 1.3 is spoken', { minVersion: 'TLS1.3' }, { maxVersion: 'TLSv1.2' }],
    ['TLS 1.3 when only 1.2 is spoken', { maxVersion: 'TLS1.2' }, { minVersion: 'TLSv1.3' }],
    [
      'a suite that was not chosen',
      { cipherSuites: ['TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384'] },
      { maxVersion: 'TLSv1.2', ciphers: 'ECDHE-ECDSA-AES128-GCM-SHA256' },
    ],
    [
      'a suite that Go leaves off',
      {},
      { maxVersion: 'TLSv1.2', ciphers: 'ECDHE-ECDSA-AES128-SHA256' },
    ],
    ['CCM, which Go lacks', {}, { minVersion: 'TLSv1.3', ciphers: 'TLS_AES_128_CCM_SHA256' }],
  ] as const)('refuses %s', async (_what, info, offered) => {
    await serve({ info });
    expect(await answer(authority.issue(), offered)).toMatch(/^ERR_SSL_/);
    expect((await rejection())['level']).toBe('warn');
  });

  it('accepts a configured cipher suite', async () => {
    await serve({ info: { cipherSuites: ['TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256'] } });
    const offered = { maxVersion: 'TLSv1.2', ciphers: 'ECDHE-ECDSA-AES128-SHA256' } as const;
    expect(await answer(authority.issue(), offered)).toBe('hello ');
  });

  it.each(VERSIONS)('does not resume %s sessions', async (version) => {
    await serve();
    const cert = authority.issue();
    const options = { maxVersion: version, cert: cert.cert, key: cert.key, ca: authority.cert };
    const first = connectTls({ host: '127.0.0.1', port: port(), ...options });
    let session: Buffer | undefined;
    first.on('session', (given: Buffer) => {
      session = given;
    });
    await heard(first);
    session ??= first.getSession();
    const reused = session === undefined ? {} : { session };
    const second = connectTls({ host: '127.0.0.1', port: port(), ...options, ...reused });
    await once(second, 'secureConnect');
    expect(second.isSessionReused()).toBe(false);
    expect(await heard(second)).toBe('hello ');
  });
});

describe("the server's TLS files", () => {
  it('are reloaded for new connections', async () => {
    await serve();
    const cert = authority.issue();
    const serials = new Set<string>();
    for (let i = 0; i < 2; i++) {
      const { certFile, keyFile } = own;
      const renewed = authority.issue({ serial: Buffer.from([77 + i]) });
      writeFileSync(certFile, renewed.cert);
      writeFileSync(keyFile, renewed.key);
      const options = { ca: authority.cert, cert: cert.cert, key: cert.key };
      const socket = connectTls({ host: '127.0.0.1', port: port(), ...options });
      await once(socket, 'secureConnect');
      serials.add(socket.getPeerX509Certificate()?.serialNumber ?? '');
      await heard(socket);
    }
    expect([...serials]).toEqual(['4D', '4E']);
  });

  it('with a mismatched key fail handshakes until they are fixed', async () => {
    await serve();
    const cert = authority.issue();
    const other = authority.issue();
    writeFileSync(own.certFile, other.cert);
    expect(await answer(cert)).not.toContain('hello');
    const error = 'tls: private key does not match public key';
    expect(lines[0]).toMatchObject({
      level: 'warn',
      msg: 'failed to create peer certificate',
      'cert-file': own.certFile,
      'key-file': own.keyFile,
      error,
    });
    expect(await rejection()).toMatchObject({ error });
    writeFileSync(own.keyFile, other.key);
    expect(await answer(cert)).toBe('hello ');
  });

  it('are reloaded when the CAs change, and the old CAs are kept if the new CA file is invalid', async () => {
    await serve();
    const [former, next] = [authority.issue(), new Authority('next')];
    const newcomer = next.issue();
    expect(await answer(newcomer)).not.toContain('hello');
    writeFileSync(authority.certFile, authority.cert + next.cert);
    expect(await answer(newcomer)).toBe('hello ');
    expect(await answer(former)).toBe('hello ');
    writeFileSync(
      authority.certFile,
      '-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n',
    );
    expect(await answer(newcomer)).toBe('hello ');
    writeFileSync(authority.certFile, next.cert);
    expect(await answer(former)).not.toContain('hello');
  });

  it.each([
    [{ keyFile: '' }, /^KeyFile and CertFile must both be present\[key: , cert: .+\]$/],
    [{ certFile: '/nowhere' }, /^open \/nowhere: no such file or directory$/],
    [{ clientCertFile: 'x' }, /^ClientKeyFile and ClientCertFile must both be present or both/],
    [{ trustedCaFile: '/nowhere' }, /^open \/nowhere: no such file or directory$/],
    [
      { allowedCns: ['a'], allowedHostnames: ['b'] },
      /^AllowedCNs and AllowedHostnames are mutually exclusive \(cns=\["a"\], hostnames=\["b"\]\)$/,
    ],
  ])('cause a startup error if they are invalid (settings: %j)', (info, text) => {
    server = createServer();
    const make = (): ServerTls =>
      new ServerTls({
        info: infoOf(info),
        endpoint: 'client',
        checksSource: false,
        log,
        boundary: quietBoundary(),
        fairQueue: new FairQueue({ monotonic: () => 0, defer: setImmediate }),
        now: Date.now,
      });
    expect(make).toThrow(text);
  });
});

it.each(
  Object.entries({
    ...SAVED_AS,
    'no line breaks': (text: string) => text.replaceAll('\n', ' '),
    'no-break spaces': (text: string) => text.replaceAll(' ', '\u00a0'),
  }),
)('the TLS server reads PEM files saved with %s', async (_, save) => {
  const client = authority.issue({ commonName: 'alice' });
  for (const path of [own.certFile, own.keyFile, authority.certFile]) {
    writeFileSync(path, save(readFileSync(path, 'utf8')));
  }
  await serve({ info: { clientCertAuth: true } });
  expect(await answer(client)).toBe('hello alice');
});
