import { once } from 'node:events';
import { createServer } from 'node:http';
import { createServer as createSecureServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { Authority } from '../../test/support/certificates.ts';
import { HandClock } from '../../test/support/hand-clock.ts';
import { silentLog } from '../log/log.ts';
import { ClientTls } from '../tls/client-tls.ts';
import { NO_TLS, type TlsInfo } from '../tls/tls-info.ts';
import { Dialer } from './dialer.ts';
import { exchange } from './exchange.ts';

const authority = new Authority();
const { cert, key, certFile, keyFile } = authority.issue({ commonName: 'member' });

// Only Linux is sure to have loopback addresses other than 127.0.0.1.
const source = process.platform === 'linux' ? '127.0.0.9' : '127.0.0.1';

it.each(['http', 'https'])(
  'a peer request dials from the configured local address over %s',
  async (scheme) => {
    const seen: (string | undefined)[] = [];
    const server = scheme === 'http' ? createServer() : createSecureServer({ cert, key });
    server.on('request', ({ socket }, response) => {
      seen.push(socket.remoteAddress);
      response.end();
    });
    server.listen(0, '127.0.0.1');
    await once(server, 'listening');
    const url = `${scheme}://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const dialer = new Dialer({ tls: toMembers(), localAddress: source });
    for (const connection of ['own', 'kept'] as const) {
      const request = dialer.open({ url, method: 'GET', path: '/', headers: {}, connection });
      request.end();
      const [response] = await once(request, 'response');
      response.resume();
      await once(response, 'end');
    }
    dialer.close();
    server.close();
    expect(seen).toEqual([source, source]);
  },
);

it('a peer request keeps its TLS connection open if the response takes longer than the idle timeout', async () => {
  const server = createSecureServer({ cert, key }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const dialer = new Dialer({ tls: toMembers() });
  onTestFinished(() => {
    dialer.close();
    server.close();
  });
  const request = dialer.open({ url, method: 'GET', path: '/', headers: {}, connection: 'kept' });
  const responded = once(request.end(), 'response');
  const [, response] = await once(server, 'request');
  // This shortens the timeout that the pool has set on the socket.
  await once(request.setTimeout(1), 'timeout');
  response.end();
  expect((await responded)[0].statusCode).toBe(200);
});

it.each(['http', 'https'])(
  'a peer request is retried on a new %s connection if a reboot of the peer broke the pooled connections',
  async (scheme) => {
    const server = scheme === 'http' ? createServer() : createSecureServer({ cert, key });
    const known = new Set<unknown>();
    let hasRebooted = false;
    server.on('request', ({ socket }, response) => {
      if (hasRebooted && known.has(socket)) return void socket.destroy();
      known.add(socket);
      response.end();
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const ports = { dialer: new Dialer({ tls: toMembers() }), clock: new HandClock() };
    onTestFinished(() => {
      ports.dialer.close();
      server.close();
    });
    const ask = () =>
      exchange(ports, {
        url: `${scheme}://127.0.0.1:${(server.address() as AddressInfo).port}`,
        method: 'GET',
        path: '/',
        headers: {},
        connection: 'kept',
        body: new Uint8Array(),
        timeoutMs: 1000,
        responseBytesMax: 100,
        signal: null,
      });
    await Promise.all([ask(), ask(), ask()]);
    await ask();
    expect(known.size).toBe(3);
    hasRebooted = true;
    expect((await ask()).status).toBe(200);
  },
);

function toMembers(): ClientTls {
  const info: TlsInfo = {
    ...NO_TLS,
    certFile,
    keyFile,
    trustedCaFile: authority.certFile,
    minVersion: 'TLS1.2',
  };
  return new ClientTls(info, { log: silentLog(), now: Date.now });
}
