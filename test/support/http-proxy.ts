// An HTTP proxy on loopback that records its requests and reaches only the ports it was given.
// Its addresses have the host 0.0.0.0, which Go's rules do not exempt and which needs no lookup.
import { once } from 'node:events';
import { createServer, type IncomingMessage, request } from 'node:http';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { pipeline } from 'node:stream';
import { onTestFinished } from 'vitest';
import { freePort } from './ports.ts';

export const PROXIED_HOST = '0.0.0.0';

/** With `login`, it requires these credentials. It stops when the test has finished. */
export async function startHttpProxy(login?: string) {
  const ports = new Map<string, number>();
  /** Such as `CONNECT 0.0.0.0:2379` and `GET http://0.0.0.0:2380/version`. */
  const requests: string[] = [];
  const expected = login && `Basic ${Buffer.from(login).toString('base64')}`;
  const ignore = (): void => undefined;
  const portFor = ({ method, url, headers }: IncomingMessage): number | undefined => {
    requests.push(`${method} ${url}`);
    if (headers['proxy-authorization'] !== expected) return undefined;
    return ports.get(/:(\d+)/.exec(url ?? '')?.[1] ?? '');
  };
  const server = createServer((near, response) => {
    const port = portFor(near);
    if (port === undefined) return void response.writeHead(503).end();
    const { pathname, search } = new URL(near.url ?? '');
    const { method, headers } = near;
    const options = { host: '127.0.0.1', port, path: pathname + search, method, headers };
    const far = request({ ...options, agent: false }, (answer) => {
      response.writeHead(answer.statusCode ?? 502, answer.headers).flushHeaders();
      pipeline(answer, response, ignore);
    });
    near.pipe(far.on('error', () => response.destroy()));
  });
  server.on('connect', (asked, near) => {
    const port = portFor(asked);
    near.on('error', ignore);
    if (port === undefined) return void near.end('HTTP/1.1 403 Forbidden\r\n\r\n');
    near.write('HTTP/1.1 200 OK\r\n\r\n');
    pipeline(near, connect(port, '127.0.0.1'), near, ignore);
  });
  const sockets = new Set<Socket>();
  server.on('connection', (socket) => sockets.add(socket));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    requests,
    /** An address that leads to `port` through the proxy. By default nothing else leads there. */
    async expose(port: number, as?: number): Promise<string> {
      const outer = as ?? (await freePort());
      ports.set(String(outer), port);
      return `${PROXIED_HOST}:${outer}`;
    },
  };
}
