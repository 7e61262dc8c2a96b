// Which web pages and programs a member serves. test/ui/other-sites.slow.test.ts has a real browser,
// and test/server/http-clients has real programs.
import { type IncomingMessage, request } from 'node:http';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startEtcd } from '../../../test/support/kit.ts';
import { freeUrl } from '../../../test/support/member-flags.ts';
import { startProxy } from '../../../test/support/proxies.ts';
import { testServer } from '../../../test/support/test-server.ts';
import type { RunningProxy } from '../../cli/proxy/addresses.ts';
import type { Etcd } from '../../kit/embed/member.ts';
import { pageRefusal, pageRulesOf } from './web-pages.ts';

type Headers = Record<string, string>;

const BROWSER = {
  'user-agent': 'Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0',
  'accept-language': 'en',
  'accept-encoding': 'gzip, deflate',
};
const UPGRADE = {
  connection: 'upgrade',
  upgrade: 'websocket',
  'sec-websocket-version': '13',
  'sec-websocket-key': 'AAAAAAAAAAAAAAAAAAAAAA==',
};
const NAME = 'dcs.example:2379';
const FOREIGN: [string, Headers][] = [
  ['another site', { origin: 'http://news.example' }],
  ['a sandbox or a file', { origin: 'null' }],
  ['a name that begins like loopback', { origin: 'http://127.0.0.1.news.example' }],
  ['another site, without Origin', { 'sec-fetch-site': 'cross-site' }],
  ['a rebound name', { ...BROWSER, host: NAME, origin: `http://${NAME}` }],
];

/** Resolves with the status and the allowed origin. */
async function send(url: string, method: string, headers: Headers): Promise<string> {
  const sent = request(url, { method, headers, agent: false });
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    sent.on('response', resolve).on('upgrade', resolve).on('error', reject);
    sent.end(method === 'POST' ? '{"key":"AA==","range_end":"AA=="}' : undefined);
  });
  response.socket.destroy();
  return `${response.statusCode} ${response.headers['access-control-allow-origin'] ?? ''}`.trim();
}

describe('a member without options', () => {
  let etcd: Etcd;
  let url: string;
  let metrics: string;
  let proxy: RunningProxy;
  beforeAll(async () => {
    metrics = await freeUrl();
    etcd = await startEtcd({ enableV2: true, listenMetricsUrls: [metrics] });
    url = `${etcd.clientUrls[0]}`;
    await etcd.client.put('key', 'secret');
    proxy = await startProxy('grpc-proxy', `--endpoints=${url}`);
  });
  afterAll(async () => {
    await proxy[Symbol.asyncDispose]();
    await etcd.close();
  });

  const guarded = () => [`${url}/v2/keys`, `${url}/debug/vars`, `${etcd.peerUrls[0]}/members`];
  const monitoring = () => [
    ...['metrics', 'version', 'health?exclude=NOSPACE', 'livez'].map((path) => `${url}/${path}`),
    `${url}/readyz/linearizable_read`,
    `${metrics}/metrics`,
    ...['metrics', 'proxy/health'].map((path) => `${proxy.url}/${path}`),
  ];
  const readable = () => [...guarded(), ...monitoring()];

  it.each(FOREIGN)('refuses the page of %s on every port', async (_name, headers) => {
    for (const path of ['v3/kv/deleterange', 'v3/maintenance/snapshot', 'v2/keys/a']) {
      expect(await send(`${url}/${path}`, 'POST', headers), path).toBe('403');
    }
    for (const target of readable()) expect(await send(target, 'GET', headers), target).toBe('403');
    expect(await send(`${url}/v3/kv/put`, 'OPTIONS', headers)).toBe('403');
    expect(await send(`${url}/v3/watch`, 'GET', { ...BROWSER, ...headers, ...UPGRADE })).toBe(
      '403',
    );
    expect(await send(`${etcd.peerUrls[0]}/raft`, 'POST', headers)).toBe('403');
    expect(await etcd.client.get('key')).toBe('secret');
  });

  it.each([BROWSER, { ...BROWSER, 'user-agent': 'node', 'accept-language': '*' }])(
    'refuses a GET under a rebound name, which has no Origin: %j',
    async (headers) => {
      const rebound = { ...headers, host: NAME };
      for (const target of [...guarded(), `${url}/v2/keys/health`, `${url}/v2/keys?/health`]) {
        expect(await send(target, 'GET', rebound), target).toBe('403');
        expect(await send(target, 'HEAD', rebound), target).toBe('403');
      }
      for (const target of guarded())
        expect(await send(target, 'GET', headers), target).toBe('200');
      for (const target of monitoring()) {
        expect(await send(target, 'GET', rebound), target).toBe('200');
      }
      expect(await send(`${url}/v3/kv/range`, 'POST', rebound)).toBe('200');
    },
  );

  it.each([
    ["an older Node's fetch", { 'accept-language': '*', 'sec-fetch-mode': 'cors' }],
    ["Deno's fetch", { 'accept-language': '*', 'accept-encoding': 'gzip,br' }],
    ['PowerShell', { 'user-agent': 'Mozilla/5.0 (Windows NT 10.0; en-US) PowerShell/7.4.1' }],
  ])('serves %s under any name', async (_name, given) => {
    const headers = { ...given, host: NAME };
    expect(await send(`${url}/v3/kv/range`, 'POST', headers)).toBe('200');
    for (const target of readable()) expect(await send(target, 'GET', headers), target).toBe('200');
  });

  it('serves a WebSocket library that sends an Origin, under any name', async () => {
    for (const origin of [`http://${NAME}`, `ws://${NAME}`, 'http://proxy.example']) {
      expect(await send(`${url}/v3/watch`, 'GET', { ...UPGRADE, host: NAME, origin })).toBe('101');
    }
  });

  it("refuses another site's WebSocket from a browser that has an unusual User-Agent", async () => {
    const browser = { ...BROWSER, 'user-agent': 'kiosk', 'accept-encoding': 'gzip, br' };
    const headers = { ...browser, ...UPGRADE, origin: 'https://news.example' };
    expect(await send(`${url}/v3/watch`, 'GET', headers)).toBe('403');
  });

  it.each(['http://localhost:5173', 'https://app.localhost', 'http://[::1]:80'])(
    'lets the local page %s read its responses',
    async (origin) => {
      const headers = { ...BROWSER, origin, 'sec-fetch-site': 'cross-site' };
      expect(await send(`${url}/v3/kv/range`, 'POST', headers)).toBe(`200 ${origin}`);
      expect(await send(`${url}/v3/watch`, 'GET', { ...headers, ...UPGRADE })).toBe('101');
    },
  );

  it('lets another site link to it, but not submit a form', async () => {
    const link = { ...BROWSER, 'sec-fetch-site': 'cross-site', 'sec-fetch-dest': 'document' };
    expect(await send(`${url}/metrics`, 'GET', link)).toBe('200');
    expect(await send(`${url}/v3/kv/deleterange`, 'POST', link)).toBe('403');
  });
});

it('--cors replaces the pages on loopback with its own, and * allows every page', async () => {
  await using listed = await startEtcd({ cors: ['https://tool.example:443'] });
  await using open = await startEtcd({ cors: ['*'] });
  const range = ({ clientUrls }: Etcd, headers: Headers) =>
    send(`${clientUrls[0]}/v3/kv/range`, 'POST', headers);
  expect(await range(listed, { origin: 'https://tool.example' })).toBe('200 https://tool.example');
  for (const origin of ['http://tool.example', 'http://localhost:5173']) {
    expect(await range(listed, { origin })).toBe('403');
  }
  for (const [, headers] of FOREIGN) expect(await range(open, headers)).toBe('200 *');
  expect(await range(open, {})).toBe('200 *');
});

it('a member that is joining refuses other pages on both ports', async () => {
  const server = await testServer();
  server.spawn([`--ext-join=${await freeUrl()}`]);
  const metrics = `${server.url}/metrics`;
  await expect.poll(() => send(metrics, 'GET', {})).toBe('200');
  for (const [, headers] of FOREIGN) {
    expect(await send(metrics, 'GET', headers)).toBe('403');
    await expect.poll(() => send(`${server.peerUrl}/version`, 'GET', headers)).toBe('403');
  }
});

describe("the member's own page", () => {
  const refusalOf = (headers: Headers, settings = {}, isSecure = false) => {
    const request = {
      method: 'origin' in headers ? 'POST' : 'GET',
      url: '/',
      headers: { ...BROWSER, ...headers },
    };
    return pageRefusal(pageRulesOf(settings), request, isSecure);
  };
  const own = (host: string, scheme = 'http') => ({ host, origin: `${scheme}://${host}` });

  it("works under a name that is not a stranger's, and over TLS under any", () => {
    for (const host of ['10.0.0.1:2379', '[fd00::1]:2379', 'etcd:2379']) {
      expect(refusalOf(own(host))).toBeNull();
    }
    expect(refusalOf(own(NAME), { advertiseClientUrls: [`http://${NAME}`] })).toBeNull();
    expect(refusalOf(own(NAME), { hostWhitelist: ['dcs.example'] })).toBeNull();
    expect(refusalOf(own(NAME, 'https'), {}, true)).toBeNull();
  });

  it('works behind a proxy that ends TLS, but not as a form that leaves TLS for a rebound name', () => {
    const headers = own('ui.example', 'https');
    expect(refusalOf({ ...headers, 'sec-fetch-site': 'same-origin' })).toBeNull();
    expect(refusalOf({ ...headers, ...UPGRADE })).toBeNull();
    expect(refusalOf({ host: headers.host, 'sec-fetch-site': 'none' })).toBeNull();
    expect(refusalOf(headers)).toContain('DNS rebinding');
  });

  it.each([
    [{ host: 'ui.example' }, 'http://ui.example:80'],
    [own('ui.example:8080'), 'http://ui.example:8080'],
    [{ host: '127.0.0.1:2379', origin: 'https://ui.example' }, 'https://ui.example:443'],
  ])('is told the setting that it needs behind another proxy: %j', (headers, origin) => {
    expect(refusalOf(headers)).toContain(`add ${origin} to --cors`);
    expect(refusalOf(headers, { cors: [origin] })).toBeNull();
  });
});
