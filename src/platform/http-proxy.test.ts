import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { text } from 'node:stream/consumers';
import { expect, it, onTestFinished, vi } from 'vitest';
import { startHttpProxy } from '../../test/support/http-proxy.ts';
import { startEtcd } from '../../test/support/kit.ts';
import { connect } from '../index.ts';
import { PeerClient } from '../peer/client.ts';
import { systemClock } from './clock.ts';
import { memberProxies, proxyFor } from './http-proxy.ts';
import { routeTo } from './http-tunnel.ts';
import { createOtlpExporter } from './otlp-exporter.ts';

const TARGET = { host: 'a.test', port: 2379 };
const portOf = (url = ''): number => Number(new URL(url).port);

it.each<[string, string, boolean]>([
  ['', 'a.test', true],
  ['', 'localhost', false],
  ['', '127.9.9.9', false],
  ['', '::1', false],
  ['', '::ffff:127.0.0.1', false],
  ['', '0.0.0.0', true],
  ['', 'a.localhost', true],
  ['x, *', '10.0.0.1', false],
  ['a.test', 'a.test', false],
  [' A.Test ,', 'b.A.test', false],
  ['a.test', 'ba.test', true],
  ['.a.test', 'a.test', true],
  ['.a.test', 'b.a.test', false],
  ['*.a.test', 'a.test', true],
  ['*.a.test', 'b.a.test', false],
  ['a.*', 'a.test', true],
  ['a.test:2379', 'a.test', false],
  ['a.test:2380', 'a.test', true],
  ['a.test:', 'a.test', false],
  [':2379', 'a.test', true],
  ['x a.test', 'a.test', true],
  ['bücher.test', 'xn--bcher-kva.test', false],
  ['10.0.0.1', '10.0.0.1', false],
  ['10.0.0.1:2380', '10.0.0.1', true],
  ['.0.0.1', '10.0.0.1', true],
  ['10.1.2.3/8', '10.0.0.1', false],
  ['10.0.0.0/24', '10.0.1.1', true],
  ['10.0.0.0/33', '10.0.0.0', true],
  ['10.0.0.0/8', 'a.test', true],
  ['0.0.0.0/0', 'fd00::1', true],
  ['::/0', '10.0.0.1', true],
  ['fd00::/8', 'fd00::1', false],
  ['fd00:0::1', 'fd00::1', false],
  ['[fd00::1]:2379', 'fd00::1', false],
  ['[fd00::1]', 'fd00::1', true],
])(
  'NO_PROXY=%j determines whether the host %s uses the proxy (uses it: %s)',
  (NO_PROXY, host, isProxied) => {
    const proxy = proxyFor({ HTTPS_PROXY: 'p:1', NO_PROXY }, 'https', { host, port: 2379 });
    expect(proxy !== null).toBe(isProxied);
  },
);

it('proxyFor chooses HTTP_PROXY or HTTPS_PROXY by protocol, and prefers upper-case variable names', () => {
  const env = {
    HTTP_PROXY: '',
    http_proxy: 'plain',
    HTTPS_PROXY: 'http://[::1]',
    https_proxy: 'x',
  };
  expect(
    (['http', 'https', 'grpc'] as const).map((each) => proxyFor(env, each, TARGET)),
  ).toMatchObject([
    { host: 'plain', port: 80 },
    { host: '::1', port: 80 },
    { host: '::1', port: 443 },
  ]);
  expect(proxyFor({ HTTPS_PROXY: 'http://p:80/' }, 'grpc', TARGET)?.port).toBe(80);
  expect(proxyFor({ HTTP_PROXY: 'p', ALL_PROXY: 'p' }, 'grpc', TARGET)).toBeNull();
  expect(proxyFor({ HTTPS_PROXY: 'p:port' }, 'grpc', TARGET)).toBeNull();
  expect(proxyFor({ ...env, no_proxy: 'test' }, 'grpc', TARGET)).toBeNull();
  expect(() => proxyFor({ ...env, REQUEST_METHOD: 'GET' }, 'http', TARGET)).toThrow('CGI');
});

it.each(['socks5', 'https'])(
  'a proxy URL with the unsupported scheme %s causes an error instead of a direct connection',
  async (scheme) => {
    const proxy = `${scheme}://127.0.0.1:1`;
    for (const url of ['http://a.test', 'https://a.test'])
      await expect(routeTo({ HTTP_PROXY: proxy, HTTPS_PROXY: proxy }, url)).rejects.toThrow(scheme);
  },
);

it('a proxy tunnel delivers bytes that follow the CONNECT response, and times out if no response comes', async () => {
  const server = createServer((socket) =>
    socket
      .on('error', () => undefined)
      .on('data', (asked) => {
        if (String(asked).startsWith('CONNECT a.test:443 '))
          socket.end('HTTP/1.1 200 OK\r\n\r\nfirst');
      }),
  );
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  const env = { HTTPS_PROXY: `127.0.0.1:${(server.address() as AddressInfo).port}` };
  const { socket } = await routeTo(env, 'https://a.test');
  expect(socket && (await text(socket))).toBe('first');
  await expect(routeTo(env, 'https://b.test', {}, { timeout: 20 })).rejects.toThrow('i/o timeout');
  const signal = AbortSignal.timeout(20);
  await expect(routeTo(env, 'https://b.test', {}, { signal })).rejects.toThrow('aborted');
});

it('the client library and the peer client ignore proxy environment variables by default', async () => {
  const proxy = await startHttpProxy();
  for (const name of ['HTTP_PROXY', 'HTTPS_PROXY', 'https_proxy']) vi.stubEnv(name, proxy.address);
  for (const name of ['NO_PROXY', 'no_proxy']) vi.stubEnv(name, '');
  onTestFinished(() => void vi.unstubAllEnvs());
  await using etcd = await startEtcd({ seed: { a: '1' } });
  const [port, peerPort] = [portOf(etcd.clientUrls[0]), portOf(etcd.peerUrls[0])];
  const address = await proxy.expose(port, port);
  await using direct = connect(address);
  expect(await direct.get('a')).toBe('1');
  const peers = new PeerClient({ clock: systemClock });
  onTestFinished(() => peers.close());
  await peers.version(`http://${await proxy.expose(peerPort, peerPort)}`, 20_000);
  expect(proxy.requests).toEqual([]);
  await using proxied = connect(address, { proxyEnv: process.env });
  expect(await proxied.get('a')).toBe('1');
  expect(proxy.requests).toEqual([`CONNECT ${address}`]);
});

it('a call that the proxy refuses fails as unsent, with an error that omits the proxy password', async () => {
  const proxy = await startHttpProxy('u:right');
  const proxyEnv = { HTTPS_PROXY: `http://u:wrong@${proxy.address}` };
  const address = await proxy.expose(1);
  await using client = connect(address, { proxyEnv, timeoutMs: 60_000 });
  const put = () => client.put('a', '1', { timeoutMs: 200 }).catch((error: unknown) => error);
  const refusal = `CONNECT ${address} got 403 Forbidden`;
  await expect.poll(put).toMatchObject({
    isUnsent: true,
    text: `Error while dialing: proxyconnect ${proxy.address}: ${refusal}`,
  });
});

it('traces are exported through the configured HTTP proxy', async () => {
  const proxy = await startHttpProxy();
  await using collector = await startEtcd();
  const exporter = createOtlpExporter(await proxy.expose(portOf(collector.clientUrls[0])), 20_000);
  memberProxies.env = { HTTPS_PROXY: proxy.address };
  onTestFinished(() => {
    memberProxies.env = {};
    exporter.close();
  });
  // Only a gRPC server responds with UNIMPLEMENTED.
  await expect(exporter.export(Buffer.of())).rejects.toThrow('status 12');
});
