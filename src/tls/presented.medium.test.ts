import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { type ConnectionOptions, createSecureContext, TLSSocket } from 'node:tls';
import { brotliCompressSync, deflateSync } from 'node:zlib';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { Authority, extension } from '../../test/support/certificates.ts';
import { HandshakeRecording } from './handshake-recording.ts';
import { acceptTls, connectTls, takePresented, thisNode } from './presented.ts';

const root = new Authority('root');
const team = new Authority('team', { issuer: root });
/** It spans several records, and holds another certificate as text. */
const padding = extension('1.2.3.4', Buffer.from(`\n${root.cert}`.padEnd(40_000)));
const stranger = new Authority('stranger', { extensions: (usual) => [...usual, padding] });

function identity() {
  const { cert, key } = team.issue();
  return { key, cert: cert + root.cert + stranger.cert + team.cert + root.cert };
}
const [ofServer, ofClient] = [identity(), identity()];
const secureContext = createSecureContext({
  ...ofServer,
  ecdhCurve: 'X25519:P-256',
  sessionIdContext: 'test',
});

/** Both ends of a connection, and the chains that they were shown. */
async function connection(options: ConnectionOptions = {}) {
  const listener = createServer({ pauseOnConnect: true }).listen(0, '127.0.0.1');
  await once(listener, 'listening');
  const plain = connect((listener.address() as AddressInfo).port, '127.0.0.1');
  const client = connectTls({ socket: plain, ...ofClient, ...options });
  const session = new Promise<Buffer>((resolve) => client.once('session', resolve));
  const [raw] = (await once(listener, 'connection')) as [Socket];
  listener.close();
  const server = acceptTls(raw, { secureContext, requestCert: true });
  for (const socket of [client, server]) onTestFinished(() => void socket.destroy());
  const shown = await Promise.all([
    once(client, 'secureConnect').then(() => takePresented(client)?.join('')),
    once(server, 'secure').then(() => takePresented(server)?.join('')),
  ]);
  return { client, server, plain, raw, shown, session };
}

afterEach(() => {
  thisNode.leaksChains = null;
  vi.restoreAllMocks();
});

describe.each([true, false])(
  "over TLS (workaround for Node's certificate chain leak on: %s),",
  (isRecorded) => {
    beforeEach(() => {
      thisNode.leaksChains = isRecorded;
    });

    it.each([
      { maxVersion: 'TLSv1.2' },
      { ciphers: 'TLS_AES_128_GCM_SHA256' },
      { ciphers: 'TLS_AES_256_GCM_SHA384' },
      { ciphers: 'TLS_CHACHA20_POLY1305_SHA256' },
      // The server lacks the first curve, and asks for a second hello.
      { ecdhCurve: 'P-384:P-256' },
    ] as const)(
      "client and server each see the other's certificates in the order sent, with the options %j",
      async (options) => {
        const native = vi.spyOn(TLSSocket.prototype, 'getPeerX509Certificate');
        expect((await connection(options)).shown).toEqual([ofServer.cert, ofClient.cert]);
        expect(native).toHaveBeenCalledTimes(isRecorded ? 0 : 2);
      },
    );

    it.each(['TLSv1.2', 'TLSv1.3'] as const)(
      'a resumed %s session presents no chain',
      async (maxVersion) => {
        const session = await (await connection({ maxVersion })).session;
        const { server, shown } = await connection({ maxVersion, session });
        expect(server.isSessionReused()).toBe(true);
        expect(shown).toEqual([undefined, undefined]);
      },
    );

    it('a client can connect without a certificate', async () => {
      expect((await connection({ cert: '', key: '' })).shown).toEqual([ofServer.cert, undefined]);
    });

    it('the TLS socket reports the address and port of its TCP connection', async () => {
      const { client, server, plain } = await connection();
      expect([server.remoteAddress, server.remotePort]).toEqual(['127.0.0.1', plain.localPort]);
      expect([client.localAddress, client.localPort]).toEqual(['127.0.0.1', plain.localPort]);
    });

    it('a slow reader causes backpressure, and gets all data before EOF', async () => {
      const { client, server, raw } = await connection();
      const data = randomBytes(16 << 20);
      client.resume().end(data);
      await expect.poll(() => server.readableLength).toBeGreaterThan(0);
      expect(raw.bytesRead).toBeLessThan(1 << 20);
      expect((await buffer(server)).equals(data)).toBe(true);
      await expect.poll(() => raw.closed && client.closed).toBe(true);
    });

    it('buffered data can be read after both sides have ended the connection', async () => {
      const { client, server } = await connection();
      server.end();
      await once(client.resume().end('last words'), 'close');
      expect(String(await buffer(server))).toBe('last words');
    });

    it('a TCP reset raises an error, and closing the TCP socket closes the TLS socket', async () => {
      const { client, server, raw } = await connection();
      raw.resetAndDestroy();
      expect(await once(client.resume(), 'error')).toMatchObject([{ code: 'ECONNRESET' }]);
      await expect.poll(() => server.closed && client.closed).toBe(true);
    });
  },
);

it("certificate chains are parsed from handshake bytes only if Node's own API removes them from the session", async () => {
  const { server } = await connection();
  const isTaken = server.getPeerX509Certificate()?.issuerCertificate === undefined;
  const native = vi.spyOn(TLSSocket.prototype, 'getPeerX509Certificate');
  await connection();
  expect(native).toHaveBeenCalledTimes(isTaken ? 0 : 2);
});

it('a leaf certificate parsed from the handshake bytes is discarded if its key did not sign the handshake', async () => {
  thisNode.leaksChains = true;
  const other = Buffer.from(team.issue().cert.replace(/-.*-/g, ''), 'base64');
  vi.spyOn(HandshakeRecording.prototype, 'certificates').mockReturnValue([other]);
  expect((await connection()).shown).toEqual([undefined, undefined]);
});

describe('parsing captured TLS handshake bytes', () => {
  const vector = (lengthBytes: number, ...parts: Buffer[]): Buffer => {
    const all = Buffer.concat([Buffer.alloc(lengthBytes), ...parts]);
    all.writeUIntBE(all.length - lengthBytes, 0, lengthBytes);
    return all;
  };
  const record = (type: number, ...body: Buffer[]): Buffer =>
    Buffer.concat([Buffer.from([22, 3, 3]), vector(2, Buffer.from([type]), vector(3, ...body))]);
  const read = (...chunks: Buffer[]) => {
    const recording = new HandshakeRecording();
    for (const chunk of chunks) recording.add(chunk);
    return recording.certificates('');
  };
  const cert = Buffer.from('certificate');
  const message = record(11, vector(3, vector(3, cert)));

  it('returns no certificates if the Certificate message is incomplete or the handshake is too large', () => {
    expect(read(...[...message].map((byte) => Buffer.from([byte])))).toEqual([cert]);
    for (const end of message.keys()) expect(read(message.subarray(0, end))).toEqual([]);
    expect(read(...Array(511).fill(record(1)), message)).toEqual([cert]);
    expect(read(...Array(512).fill(record(1)), message)).toEqual([]);
    expect(read(...Array(13).fill(record(1, Buffer.alloc(16_000))), message)).toEqual([]);
  });

  it('decompresses zlib and Brotli certificates, and leaves other algorithms to Node', () => {
    const body = Buffer.concat([vector(1), vector(3, vector(3, cert), vector(2))]);
    const compressed = (algorithm: number, bytes: Buffer) =>
      read(record(25, Buffer.from([0, algorithm, 0, 0, body.length]), vector(3, bytes)));
    expect(compressed(1, deflateSync(body))).toEqual([cert]);
    expect(compressed(2, brotliCompressSync(body))).toEqual([cert]);
    expect(compressed(1, body)).toEqual([]);
    expect(compressed(3, body)).toBeNull();
  });
});
