import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { Authority, extension, Usage } from '../../test/support/certificates.ts';
import { SAVED_AS, UNREADABLE_PEM } from '../../test/support/saved-files.ts';
import {
  accepted,
  answer,
  authority,
  clients,
  closed,
  type Given,
  heard,
  infoOf,
  lines,
  log,
  own,
  plain,
  port,
  rejection,
  serve,
  server,
} from '../../test/support/tls-server.ts';
import { quietBoundary, takeUnexpected } from '../../test/support/unexpected.ts';
import { FairQueue } from '../base/flow/fair-queue.ts';
import { limits } from '../base/limits.ts';
import { silentLog } from '../log/log.ts';
import { der, Tag } from './der.ts';
import { Material } from './material.ts';
import { type Protocols, ServerTls } from './server-tls.ts';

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
  // An ALPN name cannot be this long.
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

  it('a client of an untrusted same-subject CA is refused at varied certificate sizes', async () => {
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
    const { certFile, keyFile } = next.issue();
    writeFileSync(authority.certFile, old.cert + next.cert + authority.cert);
    await serve({ info: { certFile, keyFile } });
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

  it('times out if bytes trickle in after the ClientHello', async () => {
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
    expect(await chosen(['unknown', 'h2'])).toBe('h2');
    expect(await chosen([])).toBe(false);
  });

  it.each(VERSIONS)(
    'sends an alert if a %s client offers only unknown protocols',
    async (maxVersion) => {
      await serve();
      const offered = { maxVersion, ALPNProtocols: ['unknown'] };
      expect(await answer(authority.issue(), offered)).toMatch(/_ALERT_NO_APPLICATION_PROTOCOL$/);
    },
  );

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
    const error = expect.stringContaining('tls: private key does not match public key');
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

it.each(Object.entries(SAVED_AS).filter(([form]) => !UNREADABLE_PEM.includes(form)))(
  'the TLS server reads PEM files saved with %s',
  async (_, save) => {
    const client = authority.issue({ commonName: 'alice' });
    for (const path of [own.certFile, own.keyFile, authority.certFile]) {
      writeFileSync(path, save(readFileSync(path, 'utf8')));
    }
    await serve({ info: { clientCertAuth: true } });
    expect(await answer(client)).toBe('hello alice');
  },
);

it.each([' ', '\t', '\u00a0'])('a CA that is indented by %j is retired', async (indent) => {
  const retired = new Authority('retired');
  const indented = ({ cert }: Authority): string => cert.replace(/^/gm, indent);
  const trustedCaFile = authority.file('cas', `${authority.cert}${indented(retired)}`);
  await serve({ info: { trustedCaFile } });
  expect(await answer(retired.issue())).not.toContain('hello');
  expect(await answer(authority.issue())).toContain('hello');
  writeFileSync(trustedCaFile, indented(authority));
  expect(await answer(authority.issue())).not.toContain('hello');
});
