// Real HTTP clients call a member under a name that it does not know, as that of a Kubernetes
// Service. test/ui/other-sites.slow.test.ts shows that a real browser is refused there.
import { execFile } from 'node:child_process';
import { createServer, request } from 'node:http';
import { connect } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';
import { promisify } from 'node:util';
import { afterAll, describe, expect, it } from 'vitest';
import { startEtcd } from '../../support/kit.ts';
import { freeUrl } from '../../support/member-flags.ts';
import { startProxy } from '../../support/proxies.ts';
import { listening } from '../settings/sockets.ts';

type Call = readonly [method: string, url: string, body: string, status: number];

const metricsUrl = await freeUrl();
const etcd = await startEtcd({ enableV2: true, listenMetricsUrls: [metricsUrl] });
const member = new URL(`${etcd.clientUrls[0]}`);
const grpcProxy = await startProxy('grpc-proxy', `--endpoints=${member.origin}`);

// Like nginx by default, this proxy replaces the Host header with the member's address.
const reverseProxy = await listening(
  createServer((incoming, response) => {
    const options = {
      method: incoming.method,
      headers: { ...incoming.headers, host: member.host },
    };
    const sent = request(`${member.origin}${incoming.url}`, options, (received) => {
      received.pipe(response.writeHead(received.statusCode ?? 502, received.headers));
    });
    incoming.pipe(sent.on('error', () => response.destroy()));
  }).on('upgrade', ({ url, headers }, socket) => {
    const lines = Object.entries({ ...headers, host: member.host }).map((pair) => pair.join(': '));
    const upstream = connect(Number(member.port), member.hostname);
    upstream.write(`GET ${url} HTTP/1.1\r\n${lines.join('\r\n')}\r\n\r\n`);
    pipeline(socket, upstream, socket, () => undefined);
  }),
);

afterAll(async () => {
  reverseProxy[Symbol.dispose]();
  await grpcProxy[Symbol.asyncDispose]();
  await etcd.close();
});

const named = (url: string): string => `http://etcd.default.svc:${url.replace(/.*:/, '')}`;
const gets = (url: string, ...paths: string[]): Call[] =>
  paths.map((path) => ['GET', named(url) + path, '', 200]);
const clientCalls = (url: string): Call[] => [
  ['POST', `${named(url)}/v3/kv/put`, '{"key":"YQ=="}', 200],
  ['PUT', `${named(url)}/v2/keys/a`, '', 201],
  ['HEAD', `${named(url)}/v2/keys/a`, '', 200],
  ...gets(url, '/v2/keys/a', '/v2/members', '/debug/vars', '/version', '/metrics'),
  ...gets(url, '/health?serializable=true', '/livez', '/readyz/linearizable_read'),
  ['DELETE', `${named(url)}/v2/keys/a`, '', 200],
];
const CALLS = [
  ...clientCalls(member.origin),
  ...clientCalls(reverseProxy.address),
  ...gets(metricsUrl, '/metrics', '/health'),
  ...gets(`${etcd.peerUrls[0]}`, '/version', '/members'),
  ...gets(grpcProxy.url, '/health', '/metrics', '/proxy/health', '/proxy/metrics'),
];

async function linesOf(program: string, ...args: string[]): Promise<string[]> {
  const { PATH, HOME, GOCACHE } = process.env;
  const env = { PATH, HOME, GOCACHE, CGO_ENABLED: '0' };
  return (await promisify(execFile)(program, args, { env })).stdout.trim().split('\n');
}

const script =
  (file: string, program: string, ...args: string[]) =>
  (calls: readonly Call[]): Promise<string[]> => {
    const words = calls.flatMap((call) => call.slice(0, 3).map(String));
    return linesOf(program, ...args, join(import.meta.dirname, file), ...words);
  };

function curl(calls: readonly Call[]): Promise<string[]> {
  const words = calls.flatMap(([method, url, body]) => [
    ...['--next', '--connect-to', '::127.0.0.1:', '-so', '/dev/null', '-w', '%{http_code}\n', url],
    ...(method === 'HEAD' ? ['--head'] : ['-X', method]),
    ...(body === '' ? [] : ['-d', body]),
  ]);
  return linesOf('curl', ...words.slice(1));
}

const node = script('client.mjs', process.execPath);
// Debian's python3-websocket is installed for Debian's Python.
const python = script('client.py', '/usr/bin/python3');

async function expectServed(send: typeof curl, calls: readonly Call[]): Promise<void> {
  const statuses = await send(calls);
  expect(calls.map(([method, url], i) => `${method} ${url} ${statuses[i]}`)).toEqual(
    calls.map(([method, url, , status]) => `${method} ${url} ${status}`),
  );
}

it.each([
  ["Node's fetch", node],
  ['curl', curl],
  ["Python's urllib", python],
  ["Go's net/http", script('client.go', 'go', 'run')],
])('%s is served on every port', (_name, send) => expectServed(send, CALLS));

describe.each([
  ["Node's WebSocket", node],
  ["Python's websocket-client", python],
])('%s is served', (_name, send) => {
  it.each([
    ['directly', member.origin],
    ['behind a proxy that replaces Host', reverseProxy.address],
  ])('%s', (_how, url) =>
    expectServed(send, [['GET', `${named(url).replace('http', 'ws')}/v3/watch`, '', 101]]),
  );
});
