import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer as createHttpServer, type Server } from 'node:http';
import { connect, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TLSSocket } from 'node:tls';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { IS_POSIX } from '../../../test/support/posix.ts';
import { limits } from '../../base/limits.ts';
import { fairQueue } from '../../platform/clock.ts';
import { ConnectionLimit, clientConnectionsMax, peerConnectionsMax } from './connection-limit.ts';
import {
  type Listener,
  type ListenerHandlers,
  type ListenOptions,
  listen,
  servedBy,
} from './listener.ts';

const PREFACE = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n';

let listener: Listener;
let http: Server;
let heads: string[] = [];
let onHead: () => void = () => {};
let clients: Socket[] = [];

beforeEach(async () => {
  listener = await listen('http://127.0.0.1:0');
  http = createHttpServer((request, response) => response.end(`${request.method} ${request.url}`));
  heads = [];
  onHead = () => {};
  clients = [];
});

afterEach(async () => {
  for (const client of clients) client.destroy();
  await listener.close();
});

const handlers = (more: Partial<ListenerHandlers> = {}): ListenerHandlers => ({
  onHttp2: (_socket, head) => {
    heads.push(head.toString('latin1'));
    onHead();
  },
  onHttp1: servedBy(http),
  ...more,
});

async function client(): Promise<Socket> {
  const { hostname, port } = new URL(listener.url);
  const socket = connect(Number(port), hostname);
  socket.setNoDelay(true);
  clients.push(socket);
  await new Promise((resolve, reject) => {
    socket.once('connect', resolve);
    socket.once('error', reject);
  });
  return socket;
}

/** Sends each chunk in its own packet. */
async function send(socket: Socket, pieces: readonly string[]): Promise<void> {
  for (const piece of pieces) {
    await new Promise((resolve) => socket.write(piece, resolve));
    await new Promise((resolve) => setImmediate(resolve));
  }
}

const answerOf = (socket: Socket): Promise<string> =>
  new Promise((resolve) => socket.once('data', (chunk: Buffer) => resolve(chunk.toString())));

const whenHead = (): Promise<void> =>
  new Promise((resolve) => {
    onHead = resolve;
  });

describe('protocol detection', () => {
  it.each([
    ['in one packet', [`${PREFACE}rest`]],
    ['byte by byte', [...PREFACE]],
    ['cut within the first line', ['PRI * HT', PREFACE.slice(8)]],
  ])('recognizes the HTTP/2 preface %s', async (_name, pieces) => {
    listener.serve(handlers());
    const handed = whenHead();
    await send(await client(), pieces);
    await handed;
    expect(heads).toHaveLength(1);
    expect(heads[0]?.startsWith(PREFACE)).toBe(true);
  });

  it.each([
    ['in one packet', ['GET /a HTTP/1.1\r\nHost: x\r\n\r\n'], 'GET /a'],
    ['after one byte', ['G', 'ET /a HTTP/1.1\r\nHost: x\r\n\r\n'], 'GET /a'],
    [
      'that begins like the preface',
      ['P', 'R', 'OPFIND /a HTTP/1.1\r\nHost: x\r\n\r\n'],
      'PROPFIND /a',
    ],
    ['byte by byte', [...'PUT /a HTTP/1.1\r\nHost: x\r\n\r\n'], 'PUT /a'],
  ])('recognizes an HTTP/1.1 request %s', async (_name, pieces, expected) => {
    listener.serve(handlers());
    const socket = await client();
    const answer = answerOf(socket);
    await send(socket, pieces);
    expect(await answer).toContain(expected);
    expect(heads).toEqual([]);
  });

  it.each([
    ['garbage', '\x00\x01\x02\xff garbage\r\n\r\n'],
    ['a broken preface', 'PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n'],
    ['a line without end', 'G'.repeat(4096)],
  ])('closes the connection without a response after %s, as in etcd', async (_name, text) => {
    listener.serve(handlers());
    const socket = await client();
    const heard: Buffer[] = [];
    socket.on('data', (chunk: Buffer) => heard.push(chunk));
    const ends = new Promise((resolve) => socket.once('close', resolve));
    await send(socket, [text]);
    await ends;
    expect(heard).toEqual([]);
    expect(heads).toEqual([]);
  });

  it('is skipped if the listener serves only one protocol', async () => {
    listener.serve(handlers({ onHttp1: null }));
    const handed = whenHead();
    await send(await client(), ['GET / HTTP/1.1\r\n']);
    await handed;
    expect(heads).toEqual(['GET / HTTP/1.1\r\n']);
    const { port } = new URL(listener.url);
    await listener.close();
    listener = await listen(`http://127.0.0.1:${port}`);
    listener.serve(handlers({ onHttp2: null }));
    const socket = await client();
    const answer = answerOf(socket);
    await send(socket, [PREFACE]);
    expect(await answer).toContain('400 Bad Request');
  });
});

describe('client connections', () => {
  it('that arrive before the member is ready are served once it is', async () => {
    const socket = await client();
    const answer = answerOf(socket);
    await send(socket, ['GET /early HTTP/1.1\r\nHost: x\r\n\r\n']);
    listener.serve(handlers());
    expect(await answer).toContain('GET /early');
  });

  it('do a single TLS handshake and use the newest handlers if the handlers change during the handshake', async () => {
    const handshakes: (() => void)[] = [];
    await listener.close();
    const tls: ListenOptions['tls'] = {
      accept: (socket, _protocols, onSecure) =>
        void handshakes.push(() => onSecure(socket as TLSSocket, '')),
    };
    listener = await listen('https://127.0.0.1:0', { tls });
    const socket = await client();
    while (listener.connectionCount() === 0) await new Promise((resolve) => setImmediate(resolve));
    const early = createHttpServer((_request, response) => response.end('too early'));
    listener.serve({ onHttp2: null, onHttp1: servedBy(early) });
    listener.serve({ onHttp2: null, onHttp1: servedBy(http) });
    expect(handshakes).toHaveLength(1);
    handshakes[0]?.();
    const answer = answerOf(socket);
    await send(socket, ['GET /late HTTP/1.1\r\nHost: x\r\n\r\n']);
    expect(await answer).toContain('GET /late');
  });

  it.runIf(process.platform === 'linux')('have TCP keepalive enabled', async () => {
    await client();
    while (listener.connectionCount() === 0) await new Promise((resolve) => setImmediate(resolve));
    const port = Number(new URL(listener.url).port).toString(16).toUpperCase().padStart(4, '0');
    // Addresses, state 01 for established, queues, and a timer, of which 02 is the keepalive.
    const own = new RegExp(`^ *\\d+: \\w+:${port} \\w+:\\w+ 01 \\w+:\\w+ (\\d+):`, 'm');
    expect(own.exec(readFileSync('/proc/net/tcp', 'latin1'))?.[1]).toBe('02');
  });

  it('may stay idle, close or reset without affecting others', async () => {
    listener.serve(handlers());
    const [silent, gone, reset] = [await client(), await client(), await client()];
    gone.end();
    reset.resetAndDestroy();
    await new Promise((resolve) => gone.once('close', resolve));
    const other = await client();
    const answer = answerOf(other);
    await send(other, ['GET /a HTTP/1.1\r\nHost: x\r\n\r\n']);
    expect(await answer).toContain('GET /a');
    expect(silent.destroyed).toBe(false);
  });

  it('are closed by stopAccepting only if they have sent nothing', async () => {
    listener.serve(handlers());
    const [silent, talking] = [await client(), await client()];
    const answer = answerOf(talking);
    await send(talking, ['GET /a HTTP/1.1\r\nHost: x\r\n\r\n']);
    await answer;
    const silentEnds = new Promise((resolve) => silent.once('close', resolve));
    listener.stopAccepting();
    await silentEnds;
    expect(talking.destroyed).toBe(false);
    const empty = listener.whenEmpty();
    talking.end();
    await empty;
    expect(listener.connectionCount()).toBe(0);
    await listener.whenEmpty();
    await expect(client()).rejects.toThrow();
  });

  it('are all destroyed by close', async () => {
    listener.serve(handlers());
    const socket = await client();
    const ends = new Promise((resolve) => socket.once('close', resolve));
    await listener.close();
    await ends;
    await listener.close();
  });
});

describe('listen addresses', () => {
  it('with port 0 report the port that the system assigned', () => {
    expect(listener.url).toMatch(/^http:\/\/127\.0\.0\.1:[1-9]\d*$/);
  });

  it('that are in use fail with the bind error of etcd', async () => {
    await expect(listen(listener.url)).rejects.toThrow(
      `listen tcp ${new URL(listener.url).host}: bind: address already in use`,
    );
  });

  it('may be Unix sockets, even if a stale socket file exists', async ({ skip }) => {
    skip(!IS_POSIX);
    const path = join(tmpdir(), `listener-${process.pid}.sock`);
    const first = await listen(`unix://${path}`);
    const second = await listen(`unix://${path}`);
    second.serve(handlers());
    const socket = connect(path);
    clients.push(socket);
    const answer = answerOf(socket);
    socket.write('GET /a HTTP/1.1\r\nHost: x\r\n\r\n');
    expect(await answer).toContain('GET /a');
    await first.close();
    await second.close();
  });
});

describe('the connection limit', () => {
  const closed = (socket: Socket): Promise<void> =>
    new Promise((resolve) => socket.once('close', () => resolve()));

  async function limited(max: number): Promise<void> {
    await listener.close();
    listener = await listen('http://127.0.0.1:0', { limit: new ConnectionLimit(() => max) });
    listener.serve(handlers());
  }

  it('evicts the oldest connection that has sent nothing', async () => {
    await limited(2);
    const [speaking, oldest] = [await client(), await client()];
    await send(speaking, ['GET /speaking HTTP/1.1\r\nHost: x\r\n\r\n']);
    await answerOf(speaking);
    const gone = closed(oldest);
    const latest = await client();
    await gone;
    await send(latest, ['GET /latest HTTP/1.1\r\nHost: x\r\n\r\n']);
    expect(await answerOf(latest)).toContain('GET /latest');
    expect(speaking.destroyed).toBe(false);
  });

  it('rejects new connections while all others are active', async () => {
    await limited(1);
    const first = await client();
    await send(first, ['GET /first HTTP/1.1\r\nHost: x\r\n\r\n']);
    await answerOf(first);
    await closed(await client());
    first.destroy();
    await listener.whenEmpty();
    const next = await client();
    await send(next, ['GET /next HTTP/1.1\r\nHost: x\r\n\r\n']);
    expect(await answerOf(next)).toContain('GET /next');
  });

  it('reserves file descriptors for the WAL and the backend', () => {
    expect(clientConnectionsMax(1024)).toBe(512);
    expect(clientConnectionsMax(10_000)).toBe(9000 - limits.descriptorsReserved);
    expect(clientConnectionsMax(1_000_000)).toBe(limits.connectionsMax);
    expect(clientConnectionsMax(null)).toBe(limits.connectionsMax);
  });

  it('lends peers the descriptors that clients do not use, up to a quarter', () => {
    const idle = [1024, 10_000, 1_000_000].map((all) => peerConnectionsMax(all, 0));
    expect(idle).toEqual([1000, 2500, 20_000]);
    expect([7000, 7952].map((clients) => peerConnectionsMax(10_000, clients))).toEqual([
      1952, 1000,
    ]);
    expect(clientConnectionsMax(10_000, 1952)).toBe(7000);
  });
});

describe('a client that has closed its side of the connection', () => {
  const BODY = Buffer.alloc(32 * 1024 * 1024);

  async function halfClosed(): Promise<Socket> {
    http = createHttpServer((_, response) => response.end(BODY));
    listener.serve(handlers());
    const socket = await client();
    socket.end('GET / HTTP/1.1\r\nHost: a\r\n\r\n');
    return socket;
  }

  it('still gets its response', async () => {
    const chunks = await (await halfClosed()).toArray();
    expect(Buffer.concat(chunks).length).toBeGreaterThan(BODY.length);
  });

  it('is disconnected if it does not read the response', async () => {
    const { halfClosedIdleMsMax } = limits;
    onTestFinished(() => void Object.assign(limits, { halfClosedIdleMsMax }));
    Object.assign(limits, { halfClosedIdleMsMax: 50 });
    await once(await halfClosed(), 'readable');
    await expect.poll(() => listener.connectionCount()).toBe(0);
  });
});

it.runIf(process.platform === 'linux')(
  "the listen backlog holds more connections than Node's default of 511",
  () => {
    const count = Math.min(600, Number(readFileSync('/proc/sys/net/core/somaxconn', 'latin1')));
    // This process accepts nothing until all clients have connected and exited.
    const script = `let connected = 0;
    for (let i = 0; i < ${count}; i++) {
      net.connect(${new URL(listener.url).port}, '127.0.0.1', () => connected++).unref();
    }
    process.on('exit', () => fs.writeSync(1, String(connected)));`;
    expect(Number(execFileSync(process.execPath, ['-e', script], { timeout: 30_000 }))).toBe(count);
  },
);

it('the listener notifies the fair queue of an accepted connection', async () => {
  const noted = vi.spyOn(fairQueue, 'noteAccepted');
  onTestFinished(() => noted.mockRestore());
  await client();
  await expect.poll(() => listener.connectionCount()).toBe(1);
  expect(noted).toHaveBeenCalledTimes(1);
});
