// The other ends of a member's connections, for the table of settings.
import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import type { AddressInfo, Server, Socket } from 'node:net';
import { text } from 'node:stream/consumers';

/** These HTTP/2 frames are in hexadecimal. `PING` is only the header of its frame. */
export const SETTINGS = '000000040000000000';
export const SETTINGS_ACK = '000000040100000000';
export const PING = '000008060000000000';

/** Sends one request on a new connection. The status is null if the connection fails. */
export async function ask(url: string, options: https.RequestOptions = {}, body?: object) {
  const signal = AbortSignal.timeout(30_000);
  const { request } = url.startsWith('https') ? https : http;
  const sent = request(url, { agent: false, method: body ? 'POST' : 'GET', signal, ...options });
  const response = await new Promise<http.IncomingMessage | null>((resolve) => {
    sent.on('response', resolve).on('error', () => resolve(null));
    sent.end(body && JSON.stringify(body));
  });
  signal.throwIfAborted();
  if (response !== null) await text(response);
  return { status: response?.statusCode ?? null, headers: response?.headers ?? {} };
}

/** Listens on a free loopback port. Disposal also closes the connections. */
export async function listening(server: Server) {
  const sockets: Socket[] = [];
  server.on('connection', (socket) => sockets.push(socket.on('error', () => undefined)));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    sockets,
    [Symbol.dispose]() {
      server.close();
      for (const socket of sockets) socket.destroy();
    },
  };
}

/** Returns a function that counts how often `socket` has received a frame. */
export function frameCounter(socket: Socket): (frame: string) => number {
  let received = '';
  socket.on('data', (bytes) => {
    received += bytes.toString('hex');
  });
  return (frame) => received.split(frame).length - 1;
}
