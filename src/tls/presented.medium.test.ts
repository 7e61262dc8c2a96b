import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { type ConnectionOptions, createSecureContext } from 'node:tls';
import { describe, expect, it, onTestFinished } from 'vitest';
import { Authority, extension } from '../../test/support/certificates.ts';
import { AcceptedSocket } from './accepted-socket.ts';
import { connectTls, presentedTo } from './presented.ts';
import { tapped } from './tapped-socket.ts';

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
async function connection(options: ConnectionOptions = {}, isTapped = false) {
  const listener = createServer({ pauseOnConnect: true }).listen(0, '127.0.0.1');
  await once(listener, 'listening');
  const plain = connect((listener.address() as AddressInfo).port, '127.0.0.1');
  const secure = (socket: Socket, start: Parameters<typeof tapped>[1]) =>
    isTapped ? tapped(socket, start) : start(socket);
  const client = secure(plain, (socket) => connectTls({ socket, ...ofClient, ...options }));
  const session = new Promise<Buffer>((resolve) => client.once('session', resolve));
  const [raw] = (await once(listener, 'connection')) as [Socket];
  listener.close();
  const server = secure(
    raw,
    (socket) => new AcceptedSocket(socket as Socket, { secureContext, requestCert: true }),
  );
  for (const socket of [client, server]) onTestFinished(() => void socket.destroy());
  const shown = await Promise.all([
    once(client, 'secureConnect').then(() => presentedTo(client)?.join('')),
    once(server, 'secure').then(() => presentedTo(server)?.join('')),
  ]);
  return { client, server, plain, raw, shown, session };
}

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
    expect((await connection(options)).shown).toEqual([ofServer.cert, ofClient.cert]);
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

describe.each([false, true])('with a JavaScript stream below TLS: %s,', (isTapped) => {
  it('the TLS socket reports the address and port of its TCP connection', async () => {
    const { client, server, plain } = await connection({}, isTapped);
    expect([server.remoteAddress, server.remotePort]).toEqual(['127.0.0.1', plain.localPort]);
    expect([client.localAddress, client.localPort]).toEqual(['127.0.0.1', plain.localPort]);
  });

  it('a slow reader causes backpressure, and gets all data before EOF', async () => {
    const { client, server, raw } = await connection({}, isTapped);
    const data = randomBytes(16 << 20);
    client.resume().end(data);
    await expect.poll(() => server.readableLength).toBeGreaterThan(0);
    expect(raw.bytesRead).toBeLessThan(1 << 20);
    expect((await buffer(server)).equals(data)).toBe(true);
    await expect.poll(() => raw.closed && client.closed).toBe(true);
  });

  it('buffered data can be read after both sides have ended the connection', async () => {
    const { client, server } = await connection({}, isTapped);
    server.end();
    await once(client.resume().end('last words'), 'close');
    expect(String(await buffer(server))).toBe('last words');
  });

  it('a TCP reset raises an error, and closing the TCP socket closes the TLS socket', async () => {
    const { client, server, raw } = await connection({}, isTapped);
    raw.resetAndDestroy();
    expect(await once(client.resume(), 'error')).toMatchObject([{ code: 'ECONNRESET' }]);
    await expect.poll(() => server.closed && client.closed).toBe(true);
  });
});

// A Node that takes the chain out of the session never frees it.
it('reading a chain leaves it in the session', async () => {
  const { server } = await connection();
  expect(presentedTo(server)?.join('')).toBe(ofClient.cert);
});
