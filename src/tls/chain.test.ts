// Chains on which OpenSSL and Go disagree, through a real handshake in each direction.
// test/compat/chains.slow.test.ts compares many more with etcd.
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { type ConnectionOptions, createSecureContext } from 'node:tls';
import { describe, expect, it, onTestFinished } from 'vitest';
import {
  Authority,
  type Certificate,
  extension,
  pem,
  rsaKeys,
} from '../../test/support/certificates.ts';
import { quietBoundary } from '../../test/support/unexpected.ts';
import { FairQueue } from '../base/flow/fair-queue.ts';
import { silentLog } from '../log/log.ts';
import { der, Tag } from './der.ts';
import { connectVerified } from './dial.ts';
import { ServerTls } from './server-tls.ts';
import { NO_TLS } from './tls-info.ts';

const home = new Authority('home');
const ordinary = home.issue();

/** 'served', or why the server or the client refused. */
async function outcome(
  own: Certificate,
  trusted: string,
  options: ConnectionOptions,
): Promise<unknown> {
  let end: (result: unknown) => void;
  const tls = new ServerTls({
    info: { ...NO_TLS, ...own, trustedCaFile: home.file('trusted', trusted) },
    endpoint: 'client',
    checksSource: false,
    log: {
      ...silentLog(),
      warn: (msg, fields) => msg.startsWith('rejected') && end(fields?.['error']),
    },
    boundary: quietBoundary(),
    fairQueue: new FairQueue({ monotonic: () => performance.now(), defer: setImmediate }),
    now: Date.now,
  });
  const server = createServer((raw) =>
    tls.accept(raw, ['h2'], (socket) => socket.resume().end('served')),
  );
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port, address: host } = server.address() as AddressInfo;
  return new Promise((resolve) => {
    end = resolve;
    connectVerified({ host, port, ...options }, host)
      .on('data', (data) => resolve(String(data)))
      .on('error', ({ message }) => resolve(message));
  });
}

const asClient = ({ cert, key }: Certificate, trusted: string) =>
  outcome(ordinary, trusted, { secureContext: createSecureContext({ cert, key, ca: home.cert }) });
const asServer = (leaf: Certificate, ca: string, more: ConnectionOptions = {}) =>
  outcome(leaf, home.cert, { ...ordinary, ca, ...more });

const adding = (id: string, value: Buffer, isCritical = false) => ({
  extensions: (usual: readonly Buffer[]) => [...usual, extension(id, value, isCritical)],
});

describe.each([
  ['client', asClient],
  ['server', asServer],
])("a %s's certificate", (_, present) => {
  const serial = Buffer.from([1]);
  const ca = new Authority('ca', { hasKeyIds: true, serial });

  it('is accepted if it or its CA has a private plain-text extension, unless the extension is critical', async () => {
    const [id, text] = ['1.3.6.1.4.1.32473.1', Buffer.from('{"env":"production"}')];
    const marked = new Authority('marked', adding(id, text));
    expect(await present(ca.issue(adding(id, text)), ca.cert)).toBe('served');
    expect(await present(marked.issue(), marked.cert)).toBe('served');
    expect(await present(ca.issue(adding(id, text, true)), ca.cert)).toMatch(/unhandled critical/);
  });

  it.each([
    ['serial number', {}],
    ['key identifier', { serial, keyId: Buffer.alloc(20) }],
  ])('stays valid after its CA is renewed with the same key and a new %s', async (_, change) => {
    const leaf = ca.issue({ hasKeyIds: true, issuerSerial: serial });
    const options = { hasKeyIds: true, ...change };
    expect(await present(leaf, new Authority('ca', { ...options, keys: ca.keys }).cert)).toBe(
      'served',
    );
    expect(await present(leaf, new Authority('ca', options).cert)).toMatch(/unknown authority/);
  });

  it("is accepted with the key usage that Kubernetes' OpenSSL instructions produce", async () => {
    const enciphers = adding('2.5.29.15', der(Tag.BIT_STRING, Buffer.from([4, 0x30])));
    expect(await present(ca.issue({ keys: rsaKeys(2048), ...enciphers }), ca.cert)).toBe('served');
  });

  it.each([
    ['spiffe://example.org/app', /^served$/],
    ['urn:a%zz', /^served$/],
    ['spiffe://example org/app', /cannot parse "spiffe:/],
    ['spiffe://example.org/%zz', /cannot parse "spiffe:/],
    ['spiffe://example..org/app', /cannot parse "spiffe:/],
  ])(
    'is accepted only if its URI SAN is valid (URI: %s, expected result: %s)',
    async (uri, expected) => {
      const names = der(
        Tag.SEQUENCE,
        der(0x87, Buffer.from([127, 0, 0, 1])),
        der(0x86, Buffer.from(uri)),
      );
      expect(
        await present(ca.issue({ names: [], ...adding('2.5.29.17', names) }), ca.cert),
      ).toMatch(expected);
    },
  );

  it('is refused with the reason if its CA is malformed', async () => {
    const odd = new Authority('odd', { isSerialNegative: true });
    expect(await present(odd.issue(), odd.cert)).toMatch(/malformed trusted CA: negative serial/);
  });
});

it("the handshake fails only in TLS 1.2 if the key usage of the server's ECDSA certificate forbids signing", async () => {
  const leaf = home.issue(adding('2.5.29.15', der(Tag.BIT_STRING, Buffer.from([4, 0x30]))));
  expect(await asServer(leaf, home.cert)).toBe('served');
  expect(await asServer(leaf, home.cert, { maxVersion: 'TLSv1.2' })).toMatch(/cipher|handshake/);
});

it('a client enforces a CRL passed in its Node TLS options', async () => {
  const [ca, serial] = [new Authority(), Buffer.from([7])];
  const crl = pem('X509 CRL', ca.revoke([serial]));
  expect(await asServer(ca.issue(), ca.cert, { crl })).toBe('served');
  expect(await asServer(ca.issue({ serial }), ca.cert, { crl })).toMatch(/revoked/);
});
