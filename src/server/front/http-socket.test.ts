// Fair scheduling and backpressure for HTTP/1.1 connections.

import { createServer, type Server } from 'node:http';
import { connect, type Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { afterEach, beforeEach, expect, it, onTestFinished } from 'vitest';
import { newResponseMemory } from '../../../test/support/response-memory.ts';
import { limits } from '../../base/limits.ts';
import { connectionOf, pacedBy } from './http-socket.ts';
import { type Listener, listen } from './listener.ts';

const HEAD = 'POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n';

let http: Server;
let listener: Listener;
let clients: Socket[];
/** Bytes of the bodies, by turn of the event loop. */
let turns: number[];

beforeEach(async () => {
  http = createServer((request, response) => {
    let bytes = 0;
    request.on('data', (chunk: Buffer) => {
      bytes += chunk.length;
      turns[turns.length - 1] = (turns.at(-1) ?? 0) + chunk.length;
    });
    request.on('end', () => response.end(`${bytes} bytes`));
  });
  http.emit('listening');
  listener = await listen('http://127.0.0.1:0');
  listener.serve({ onHttp2: null, onHttp1: pacedBy(http, newResponseMemory()) });
  clients = [];
  turns = [0];
});

afterEach(async () => {
  for (const client of clients) client.destroy();
  http.close();
  await listener.close();
});

async function client(): Promise<Socket> {
  const socket = connect(Number(new URL(listener.url).port), '127.0.0.1');
  clients.push(socket);
  await new Promise((resolve) => socket.once('connect', resolve));
  return socket;
}

const answerOf = (socket: Socket): Promise<string> =>
  new Promise((resolve) => socket.once('data', (chunk: Buffer) => resolve(chunk.toString())));

it('the HTTP server yields to the event loop while parsing one-byte chunks', async () => {
  const bytes = 10_000;
  http.prependListener('request', (request) => {
    // Node merges several chunks into one event.
    request.on('data', (chunk: Buffer) => {
      const endsMs = performance.now() + 0.02 * chunk.length;
      while (performance.now() < endsMs);
    });
  });
  const sockets = await Promise.all([client(), client()]);
  const answers = sockets.map(answerOf);
  let next = setImmediate(function turn() {
    turns.push(0);
    next = setImmediate(turn);
  });
  for (const socket of sockets) socket.write(`${HEAD}${'1\r\nx\r\n'.repeat(bytes)}0\r\n\r\n`);
  for (const answer of await Promise.all(answers)) expect(answer).toContain(`${bytes} bytes`);
  clearImmediate(next);
  expect(turns.reduce((sum, each) => sum + each)).toBe(2 * bytes);
  // By itself, Node would parse 64 KiB (10 000 chunks) per connection without yielding.
  expect(Math.max(...turns)).toBeLessThan(3000);
});

it('the HTTP server applies backpressure without data loss when a body is read slowly', async () => {
  let kept = 0;
  http.prependListener('request', (request) => {
    request.on('data', () => {
      kept = Math.max(kept, request.readableLength + request.socket.readableLength);
      request.pause();
      setImmediate(() => request.resume());
    });
  });
  const socket = await client();
  const body = Buffer.alloc(5_000_000, 'x');
  const answer = answerOf(socket);
  socket.write(`POST / HTTP/1.1\r\nHost: a\r\nContent-Length: ${body.length}\r\n\r\n`);
  socket.write(body);
  expect(await answer).toContain('5000000 bytes');
  expect(kept).toBeLessThan(500_000);
});

it('HTTP responses reach their clients even if each socket is destroyed as soon as its response finishes', async () => {
  const sockets = await Promise.all(Array.from({ length: 20 }, client));
  await expect.poll(listener.connectionCount).toBe(20);
  http.on('request', (request, response) => response.on('finish', () => request.socket.destroy()));
  const responses = sockets.map((socket) => text(socket));
  for (const socket of sockets) socket.write('GET / HTTP/1.1\r\nHost: a\r\n\r\n');
  for (const response of await Promise.all(responses)) expect(response).toContain('0 bytes');
});

it('a half-closed connection times out even if a WebSocket upgrade clears its socket timeout', async () => {
  const { halfClosedIdleMsMax } = limits;
  Object.assign(limits, { halfClosedIdleMsMax: 200 });
  onTestFinished(() => void Object.assign(limits, { halfClosedIdleMsMax }));
  const socket = (await client()).resume();
  http.once('upgrade', (request) => {
    const connection = connectionOf(request);
    // `ws` does this when it takes over a connection.
    connection.whenHalfClosed(() => connection.setTimeout(0));
    socket.end();
  });
  socket.write('GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n');
  await expect.poll(() => socket.closed, { timeout: 10_000 }).toBe(true);
});
