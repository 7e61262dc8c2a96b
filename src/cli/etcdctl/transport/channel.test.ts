// Against Node's HTTP/2 server and raw bytes. test/compat/etcdctl* runs it against etcd.
import dns from 'node:dns/promises';
import { once } from 'node:events';
import { constants, createServer, type ServerHttp2Stream, type ServerOptions } from 'node:http2';
import { syncBuiltinESMExports } from 'node:module';
import {
  type AddressInfo,
  createServer as createTcpServer,
  type Server,
  type Socket,
} from 'node:net';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { freePort } from '../../../../test/support/ports.ts';
import { goAway, HEAD, RESPONSES, scriptedServer } from '../../../../test/support/scripted-grpc.ts';
import type { ClientError } from '../../../client/errors.ts';
import type { ChannelOptions, Metadata } from '../../../client/runtime.ts';
import { systemClock } from '../../../platform/clock.ts';
import { statusText } from '../../commands/status-text.ts';
import { SocketChannel } from './channel.ts';
import { WINDOW_BYTES } from './stream.ts';

const OPTIONS: ChannelOptions = {
  tls: undefined,
  keepAlive: { intervalMs: 60_000, timeoutMs: 60_000 },
  responseBytesMax: undefined,
};
const GRPC = { ':status': 200, 'content-type': 'application/grpc' };
const lost = (text: string) => ({
  code: 'UNAVAILABLE',
  text: expect.stringContaining(text),
  isUnsent: false,
});

async function listen(server: Server): Promise<number> {
  server.on('connection', (socket: Socket) => {
    socket.on('error', () => {});
    onTestFinished(() => void socket.destroy());
  });
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return (server.address() as AddressInfo).port;
}

function channelTo(url: string, options: Partial<ChannelOptions> = {}): SocketChannel {
  const channel = new SocketChannel(url, { ...OPTIONS, ...options }, { warn() {} });
  onTestFinished(() => channel.close());
  return channel;
}

type Serve = (stream: ServerHttp2Stream, headers: Record<string, unknown>) => void;

function h2Server(serve: Serve, options: ServerOptions = {}): Promise<number> {
  const server = createServer({ maxSessionMemory: 100, ...options });
  server.on('stream', (stream: ServerHttp2Stream, headers) =>
    serve(
      stream.on('error', () => {}),
      headers,
    ),
  );
  return listen(server);
}

async function connected(serve: Serve, server: ServerOptions = {}, client = {}) {
  const channel = channelTo(`127.0.0.1:${await h2Server(serve, server)}`, client);
  await channel.connect();
  return channel;
}

function begin(stream: ServerHttp2Stream, trailers: object = { 'grpc-status': '0' }) {
  stream.respond(GRPC, { waitForTrailers: true });
  return stream.on('wantTrailers', () => stream.sendTrailers({ ...trailers }));
}

const echo: Serve = (stream) => void stream.pipe(begin(stream));

function framed(message: Uint8Array): Buffer {
  const prefix = Buffer.alloc(5);
  prefix.writeUInt32BE(message.length, 1);
  return Buffer.concat([prefix, message]);
}

function call(channel: SocketChannel, request = Buffer.from('x'), metadata: Metadata = {}) {
  return new Promise<Uint8Array>((resolve, reject) => {
    channel.unary('s/M', request, metadata, resolve, reject);
  });
}

function frame(type: number, flags: number, id: number, payload: number[] = []): Buffer {
  return Buffer.from([0, 0, payload.length, type, flags, 0, 0, 0, id, ...payload]);
}

/** Sends its settings, and `bytes` when the first request has arrived. */
async function rawServer(bytes: Buffer, options: Partial<ChannelOptions> = {}) {
  const server = createTcpServer((socket) => {
    socket.write(frame(4, 0, 0));
    socket.on('data', (chunk: Buffer) => void (chunk.includes('/s/M') && socket.write(bytes)));
  });
  const channel = channelTo(`127.0.0.1:${await listen(server)}`, options);
  await channel.connect();
  return channel;
}

describe('gRPC calls', () => {
  it.each([0, 1, 16_379, 16_380, 3 * WINDOW_BYTES])(
    'send and receive a message of %i bytes',
    async (bytes) => {
      const channel = await connected(echo, { settings: { initialWindowSize: 20_000 } });
      const request = Buffer.alloc(bytes, 'abcdefg');
      expect(request.equals(await call(channel, request))).toBe(true);
    },
  );

  it('succeed with HTTP/2 padding, a header table of size 0, and headers that span several frames', async () => {
    const token = 't'.repeat(40_000);
    const channel = await connected(
      (stream, headers) => {
        begin(stream, { 'grpc-status': '0', long: token }).end(
          framed(Buffer.from(String(headers['token']))),
        );
      },
      { paddingStrategy: constants.PADDING_STRATEGY_MAX, settings: { headerTableSize: 0 } },
    );
    for (const _ of [1, 2]) expect(String(await call(channel, undefined, { token }))).toBe(token);
  });

  it("all succeed when they outnumber the server's concurrent stream limit", async () => {
    const channel = await connected(echo, { settings: { maxConcurrentStreams: 2 } });
    const texts = Array.from({ length: 20 }, (_, i) => String(i));
    const responses = await Promise.all(texts.map((text) => call(channel, Buffer.from(text))));
    expect(responses.map(String)).toEqual(texts);
  });

  it('apply backpressure while paused, and lose nothing', async () => {
    const count = (4 * WINDOW_BYTES) / 1024;
    let served: ServerHttp2Stream | undefined;
    const channel = await connected((stream, headers) => {
      if (headers[':path'] === '/s/M') return echo(stream, headers);
      served = begin(stream);
      served.end(Buffer.concat(Array(count).fill(framed(Buffer.alloc(1019)))));
    });
    let received = 0;
    const ends: (ClientError | null)[] = [];
    const stream = channel.stream(
      's/Many',
      {},
      {
        message: () => void (++received === 1 && stream.pause()),
        end: (error) => void ends.push(error),
      },
    );
    await expect.poll(() => served?.session?.socket.bytesWritten).toBeGreaterThan(WINDOW_BYTES);
    expect(String(await call(channel))).toBe('x');
    expect([received, ends]).toEqual([1, []]);
    expect(served?.session?.socket.bytesWritten).toBeLessThan(1.5 * WINDOW_BYTES);
    stream.resume();
    await expect.poll(() => ends).toEqual([null]);
    expect(received).toBe(count);
  });

  it('reset their stream when they are cancelled', async () => {
    const streams: ServerHttp2Stream[] = [];
    const channel = await connected((stream) => void streams.push(stream.resume()));
    const cancel = channel.unary(
      's/M',
      Buffer.alloc(0),
      {},
      expect.unreachable as never,
      expect.unreachable as never,
    );
    await expect.poll(() => streams.length).toBe(1);
    cancel();
    await expect.poll(() => streams[0]?.rstCode).toBe(constants.NGHTTP2_CANCEL);
  });

  it('reject a token that is not a valid header value', async () => {
    const channel = await connected(echo);
    await expect(call(channel, undefined, { token: 'a\nb' })).rejects.toThrow('non-printable');
  });
});

describe('a call fails, and the next one works, after', () => {
  const message = framed(Buffer.from('abc'));
  it.each<[string, (stream: ServerHttp2Stream) => unknown, object]>([
    [
      'a status',
      (s) => begin(s, { 'grpc-status': '5', 'grpc-message': 'n%C3%B6' }).end(message),
      { code: 'NOT_FOUND', text: 'nö' },
    ],
    ['an empty status', (s) => begin(s, { 'grpc-status': '' }).end(message), { code: 'UNKNOWN' }],
    ['no message', (s) => begin(s).end(), { text: 'no response message' }],
    ['trailers without a status', (s) => begin(s, { a: 'b' }).end(message), { code: 'INTERNAL' }],
    ['no trailers', (s) => [s.respond(GRPC), s.end(message)], { code: 'INTERNAL' }],
    [
      'a truncated message',
      (s) => begin(s).end(Buffer.concat([message, message.subarray(0, -1)])),
      { text: 'unexpected EOF' },
    ],
    [
      'a compressed message',
      (s) => begin(s).end(Buffer.from([1, 0, 0, 0, 0])),
      { code: 'INTERNAL' },
    ],
    [
      'a message that is too large',
      (s) => begin(s).write(Buffer.from([0, 0, 0, 0, 11])),
      { code: 'RESOURCE_EXHAUSTED', text: 'grpc: received message larger than max (11 vs. 10)' },
    ],
    [
      'an HTTP error',
      (s) => [s.respond({ ':status': 503 }), s.end('no backend')],
      { code: 'UNAVAILABLE', text: expect.stringMatching(/503.*no backend/s) },
    ],
    ['a refusal', (s) => s.close(constants.NGHTTP2_REFUSED_STREAM), { isUnsent: true }],
    ['a reset', (s) => s.destroy(new Error('reset')), { code: 'INTERNAL', isUnsent: false }],
    ['a lost connection', (s) => s.session?.destroy(), { isUnsent: false }],
  ])('%s', async (_, fault, expected) => {
    let calls = 0;
    const serve: Serve = (stream, headers) =>
      calls++ === 0 ? fault(stream) : echo(stream, headers);
    const channel = await connected(serve, {}, { responseBytesMax: 10 });
    await expect(call(channel)).rejects.toMatchObject(expected);
    await channel.connect();
    expect(String(await call(channel))).toBe('x');
  });
});

describe('the connection', () => {
  it('marks calls as unsent after GOAWAY only if their stream is above its last stream ID', async () => {
    const channel = await rawServer(frame(7, 0, 0, [0, 0, 0, 1, 0, 0, 0, 0]));
    const [first, second] = [call(channel), call(channel)];
    await expect(second).rejects.toMatchObject({
      isUnsent: true,
      text: 'received goaway: code: NO_ERROR',
    });
    expect(channel.isConnected).toBe(false);
    await expect(call(channel)).rejects.toMatchObject({ isUnsent: true });
    channel.close();
    await expect(first).rejects.toMatchObject(lost('prior goaway: code: NO_ERROR'));
  });

  it.each(RESPONSES)(
    'gives a call the expected gRPC status for the server response: $name',
    async ({ frames, ending, ours }) => {
      const server = await scriptedServer(frames, ending);
      const channel = channelTo(server.endpoint);
      await channel.connect();
      expect(await call(channel).then(() => 'OK', statusText)).toContain(ours);
    },
  );

  it('sends GOAWAY with the reason for closing', async () => {
    const server = await scriptedServer([frame(6, 0, 0)]);
    const channel = channelTo(server.endpoint);
    await channel.connect();
    await expect(call(channel)).rejects.toMatchObject(lost('FRAME_SIZE_ERROR'));
    await expect.poll(() => server.goAwayCodes).toEqual([constants.NGHTTP2_FRAME_SIZE_ERROR]);
  });

  it('stays open while data arrives, though no ping is acknowledged', async () => {
    // The pause lets the first ping arrive before the response begins.
    const server = await scriptedServer([HEAD], 'trickle', 50);
    const channel = channelTo(server.endpoint, { keepAlive: { intervalMs: 5, timeoutMs: 10_000 } });
    await channel.connect();
    expect(await call(channel)).toHaveLength(0);
  });

  it('is pinged half as often after too_many_pings', async () => {
    const server = await scriptedServer([goAway(1, 11, 'too_many_pings')], 'end');
    const warn = vi.fn();
    const channel = new SocketChannel(server.endpoint, OPTIONS, { warn });
    onTestFinished(() => channel.close());
    await channel.connect();
    await expect(call(channel)).rejects.toMatchObject(lost('too_many_pings'));
    expect(warn).toHaveBeenCalledOnce();
    using every = vi.spyOn(systemClock, 'every');
    await channel.connect();
    expect(every.mock.lastCall?.[0]).toBeGreaterThan(OPTIONS.keepAlive.intervalMs);
  });

  it('is closed when a ping is not acknowledged', async () => {
    const channel = await rawServer(Buffer.alloc(0), {
      keepAlive: { intervalMs: 5, timeoutMs: 5 },
    });
    await expect(call(channel)).rejects.toMatchObject(lost('keepalive ping failed'));
  });

  it('keeps sending pings while the server acknowledges them', async () => {
    const keepAlive = { intervalMs: 5, timeoutMs: 60_000 };
    let pings = 0;
    const serve: Serve = (stream, headers) =>
      void stream.session?.on('ping', () => ++pings === 3 && echo(stream, headers));
    expect(String(await call(await connected(serve, {}, { keepAlive })))).toBe('x');
  });
});

describe('dialing', () => {
  function resolveTo(lookup: () => Promise<unknown>): void {
    const spy = vi.spyOn(dns, 'lookup').mockImplementation(lookup as never);
    syncBuiltinESMExports();
    onTestFinished(() => {
      spy.mockRestore();
      syncBuiltinESMExports();
    });
  }

  it('tries each address that a host name resolves to', async () => {
    resolveTo(async () => [{ address: '127.0.0.2' }, { address: '127.0.0.1' }]);
    const port = await h2Server(echo);
    const channel = channelTo(`etcd.test:${port}`);
    await channel.connect();
    expect(channel.peer?.address).toBe(`127.0.0.1:${port}`);
  });

  it('fails with an error for an unknown host name', async () => {
    resolveTo(() => Promise.reject(Object.assign(new Error(), { syscall: 'getaddrinfo' })));
    await expect(channelTo('etcd.test:1').connect()).rejects.toThrow('etcd.test: no such host');
  });

  it('fails with an error for a closed or invalid port', async () => {
    const closed = channelTo(`127.0.0.1:${await freePort()}`);
    await expect(closed.connect()).rejects.toThrow('connect: connection refused');
    await expect(channelTo('127.0.0.1:99999').connect()).rejects.toMatchObject({ isUnsent: true });
  });

  it('reports a server that speaks HTTP/1', async () => {
    const server = createTcpServer((socket) => socket.write('HTTP/1.1 400 Bad Request\r\n\r\n'));
    const channel = channelTo(`127.0.0.1:${await listen(server)}`);
    await expect(channel.connect()).rejects.toThrow(/server preface.*HTTP\/1/);
  });

  it('fails if the channel is closed before it connects', async () => {
    const server = createTcpServer(() => channel.close());
    const channel = channelTo(`127.0.0.1:${await listen(server)}`);
    await expect(channel.connect()).rejects.toMatchObject({ isUnsent: true });
  });
});
