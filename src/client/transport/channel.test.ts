// Where a channel connects, and how it reports that a connection or a stream has failed.
import { once } from 'node:events';
import { constants, createServer } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { setImmediate } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { data, frame, grpcMessage, word } from '../../../test/support/http2-peer.ts';
import { goAway, HEAD, scriptedServer } from '../../../test/support/scripted-grpc.ts';
import { FrameType } from '../../h2/frames.ts';
import { addressOf, dialErrorText, lookupErrorText } from './address.ts';
import { openGrpcChannel } from './channel.ts';

it.each([
  ['http://host/', true, { host: 'host', port: 80 }, 'host:80', 'host', false],
  ['https://[::1]', false, { host: '::1', port: 443 }, '[::1]:443', '::1', true],
  ['myhttp:2379', true, { host: 'myhttp', port: 2379 }, 'myhttp:2379', 'myhttp', true],
  ['myhttps:2379', false, { host: 'myhttps', port: 2379 }, 'myhttps:2379', 'myhttps', false],
  ['unixs:///run/host:12', false, { path: '/run/host:12' }, 'localhost', 'host', true],
  ['unix:a:1.sock', false, { path: 'a:1.sock' }, 'localhost', 'a:1.sock', false],
])(
  'the endpoint %s is parsed into an address, authority and TLS mode (tls option set: %s)',
  (url, hasTls, firstHop, authority, host, isSecure) => {
    expect(addressOf(url, hasTls, {})).toMatchObject({ firstHop, authority, host, isSecure });
  },
);

it.each([
  ['ECONNRESET', 'connection reset by peer'],
  ['ETIMEDOUT', 'connection timed out'],
  ['EHOSTUNREACH', 'no route to host'],
  ['ENETUNREACH', 'network is unreachable'],
  ['ENOENT', 'no such file or directory'],
  ['EACCES', 'permission denied'],
  ['EOTHER', 'connect EOTHER'],
])("a channel reports the dial error %s with Go's message", (code, text) => {
  const address = addressOf('unix:s', false, {});
  expect(dialErrorText(address, `connect ${code}`)).toBe(
    `Error while dialing: dial unix s: connect: ${text}`,
  );
});

it('a dial error says whether the proxy, the DNS lookup or the handshake failed', () => {
  const direct = addressOf('host:1', false, {});
  const proxied = addressOf('host:1', false, { HTTPS_PROXY: 'http://proxy:2' });
  expect([direct, proxied].map(lookupErrorText)).toEqual(
    ['host', 'proxy'].map((name) => `Error while dialing: dial tcp: lookup ${name}: no such host`),
  );
  const handshake = 'authentication handshake failed: EOF';
  expect(
    ['connect ECONNREFUSED', 'proxyconnect tcp: 403', handshake, 'closed'].map((reason) =>
      dialErrorText(proxied, reason),
    ),
  ).toEqual([
    'Error while dialing: dial tcp proxy:2: connect: connection refused',
    'Error while dialing: proxyconnect tcp: 403',
    handshake,
    'error reading server preface: EOF',
  ]);
});

const reset = (code: number) => [frame(FrameType.RST_STREAM, 0, 1, word(code))];
const CALM = constants.NGHTTP2_ENHANCE_YOUR_CALM;
const OPTIONS = {
  tls: undefined,
  keepAlive: { intervalMs: 600_000, timeoutMs: 600_000 },
  responseBytesMax: 10,
};

it.each([
  ['a refused stream', reset(constants.NGHTTP2_REFUSED_STREAM), 'UNAVAILABLE', /refused/, true],
  [
    'a reset',
    reset(13),
    'INTERNAL',
    /^stream terminated by RST_STREAM with error code: 13$/,
    false,
  ],
  ['an internal error', reset(2), 'INTERNAL', /error code: 2$/, false],
  ['a throttled stream', reset(CALM), 'RESOURCE_EXHAUSTED', /^Bandwidth/, false],
  ['too many pings', [goAway(1, CALM)], 'UNAVAILABLE', /too_many_pings/, false],
  ['a closed connection', [], 'UNAVAILABLE', /^error reading from server: EOF$/, false],
  [
    'a large response',
    [HEAD, data(1, grpcMessage(Buffer.alloc(11)))],
    'RESOURCE_EXHAUSTED',
    /^grpc: received message larger than max \(11 vs\. 10\)$/,
    false,
  ],
])(
  'a call that fails because of %s reports whether the server may have executed it',
  async (_, frames, code, text, isUnsent) => {
    const { endpoint } = await scriptedServer(frames, frames.length === 0 ? 'end' : undefined);
    const channel = await openGrpcChannel(endpoint, OPTIONS);
    onTestFinished(() => channel.close());
    expect(channel.isConnected).toBe(false);
    await channel.connect();
    const error = await new Promise((end) => channel.unary('a/b', Buffer.of(), {}, end, end));
    expect(error).toMatchObject({
      code,
      text: expect.stringMatching(text),
      isUnsent,
      peer: { address: endpoint, isSecure: false },
    });
  },
);

it('a channel does not dial again if it is closed while it connects', async () => {
  const { endpoint } = await scriptedServer([]);
  const channel = await openGrpcChannel(endpoint, OPTIONS);
  onTestFinished(() => channel.close());
  const connecting = channel.connect();
  channel.close();
  const closed = { code: 'UNAVAILABLE', text: 'connection closed', isUnsent: true };
  await expect(connecting).rejects.toMatchObject(closed);
  await expect(channel.connect()).rejects.toMatchObject(closed);
});

it('a paused stream receives no messages, however often it was resumed before the pause', async () => {
  const messages = Buffer.concat([1, 2, 3].map((byte) => grpcMessage(Buffer.of(byte))));
  const { endpoint } = await scriptedServer([HEAD, data(1, messages)]);
  const channel = await openGrpcChannel(endpoint, OPTIONS);
  onTestFinished(() => channel.close());
  const received: number[] = [];
  const message = (bytes: Uint8Array) => {
    received.push(...bytes);
    stream.pause();
  };
  const stream = channel.stream('a/b', {}, { message, end: () => expect.unreachable() });
  stream.halfClose();
  for (const count of [1, 2]) {
    await expect.poll(() => received.length, { interval: 1 }).toBeGreaterThanOrEqual(count);
    await setImmediate();
    expect(received).toEqual([1, 2].slice(0, count));
    stream.resume();
    stream.resume();
  }
  stream.cancel();
});

it('a channel connects by host name, and sends the :authority and :scheme headers', async () => {
  const server = createServer();
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const authority = `localhost:${(server.address() as AddressInfo).port}`;
  const channel = await openGrpcChannel(authority, OPTIONS);
  onTestFinished(() => channel.close());
  await channel.connect();
  channel.unary('a/b', Buffer.of(), {}, String, String);
  const [stream, headers] = await once(server, 'stream');
  stream.on('error', String);
  expect(headers).toMatchObject({ ':scheme': 'http', ':authority': authority });
});
