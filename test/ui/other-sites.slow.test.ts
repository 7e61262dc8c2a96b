// What pages of other sites can do in Chromium, which resolves every name under .test to loopback.
import { createServer, type RequestListener, request } from 'node:http';
import type { Browser, BrowserContextOptions } from 'playwright-core';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { listening } from '../server/settings/sockets.ts';
import { gatewayPut, postText } from '../support/post.ts';
import { testServer } from '../support/test-server.ts';
import { launch } from './browser.ts';

const KEY = JSON.stringify({ key: btoa('greeting') });

let browser: Browser;
beforeAll(async () => {
  browser = await launch(['--host-resolver-rules=MAP *.test 127.0.0.1', '--no-proxy-server']);
});
afterAll(() => browser.close());

async function member(...flags: string[]) {
  const server = await testServer({ flags: ['--enable-v2', '--ext-ui', ...flags] });
  await server.start();
  await gatewayPut(server, 'greeting');
  return server;
}

/** Resolves with the port. */
async function site(serve: RequestListener): Promise<string> {
  const server = await listening(createServer(serve));
  onTestFinished(() => server[Symbol.dispose]());
  return server.address.replace(/.*:/, '');
}

async function visit(url: string, options: BrowserContextOptions = {}) {
  const page = await browser.newPage(options);
  onTestFinished(() => page.close());
  await page.goto(url);
  return page;
}

/** A page's script, which returns the attempts that succeeded. The last one is blind. */
const attemptsAt = (url: string): string => `(async () => {
  const reads = (path, init) => fetch('${url}' + path, init).then(({ ok }) => ok, () => false);
  const disguise = { headers: { 'user-agent': 'curl', 'accept-language': '' }, referrer: '' };
  const found = {
    range: await reads('/v3/kv/range', { method: 'POST', body: '${KEY}' }),
    snapshot: await reads('/v3/maintenance/snapshot', { method: 'POST', body: '{}' }),
    v2: await reads('/v2/keys'),
    v2Head: await reads('/v2/keys', { method: 'HEAD' }),
    v2Put: await reads('/v2/keys/a', { method: 'PUT', referrerPolicy: 'no-referrer' }),
    disguised: await reads('/v2/keys', disguise),
    likeNode: await reads('/v2/keys', { headers: { 'user-agent': 'node', 'accept-language': '*' } }),
    watch: await new Promise((resolve) => {
      const socket = new WebSocket('${url.replace('http', 'ws')}/v3/watch');
      socket.onopen = socket.onerror = ({ type }) => resolve(type === 'open');
    }),
  };
  await reads('/v3/kv/deleterange', { method: 'POST', body: '${KEY}', mode: 'no-cors' });
  return Object.keys(found).filter((name) => found[name]);
})()`;

it.each([
  ['news.test', [], false],
  ['a rebound name', [], false],
  ['localhost', [], true],
  ['news.test', ['--cors=*'], true],
  ['a rebound name', ['--cors=*'], true],
])('a page of %s, with %j, can use the member: %s', async (name, flags, isAllowed) => {
  const server = await member(...flags);
  const isRebound = name === 'a rebound name';
  const url = isRebound ? `http://news.test:${server.port}` : server.url;
  // Any document of the member, even a refusal, has the origin that a rebound page would have.
  const empty = () => site((_request, response) => response.end('news'));
  const page = await visit(isRebound ? `${url}/version` : `http://${name}:${await empty()}`);
  const succeeded = await page.evaluate(attemptsAt(url));
  const all = expect.arrayContaining(['range', 'snapshot', 'v2', 'v2Head', 'v2Put', 'watch']);
  expect(succeeded).toEqual(isAllowed ? all : []);
  expect((await postText(server, 'kv/range', KEY)).includes('"kvs"')).toBe(!isAllowed);
});

// Chromium does not let a page replace User-Agent, but other browsers do.
it("a rebound page that sends the User-Agent of Node's fetch reads only the monitoring endpoints", async () => {
  const server = await member();
  const url = `http://news.test:${server.port}`;
  const page = await visit(`${url}/version`, { userAgent: 'node', locale: 'en' });
  expect(await page.evaluate(attemptsAt(url))).toEqual([]);
  expect(await page.evaluate(`fetch('/health').then(({ status }) => status)`)).toBe(200);
  expect(await postText(server, 'kv/range', KEY)).toContain('"kvs"');
});

it.each(['keeps', 'replaces'])(
  'the web UI behind a proxy that %s the Host header names the setting that makes it work',
  async (how) => {
    let server = await member();
    const port = await site((incoming, response) => {
      const host = how === 'keeps' ? incoming.headers.host : server.endpoint;
      const options = { method: incoming.method, headers: { ...incoming.headers, host } };
      const sent = request(`${server.url}${incoming.url}`, options, (received) => {
        received.pipe(response.writeHead(received.statusCode ?? 502, received.headers));
      });
      incoming.pipe(sent.on('error', () => response.destroy()));
    });
    const origin = `http://ui.test:${port}`;
    const page = await visit(`${origin}/ui/`);
    await page.getByText(`add ${origin} to --cors`).first().waitFor();
    server = await member(`--cors=${origin}`);
    await page.reload();
    await page.getByText('healthy').waitFor();
    await expect.poll(() => page.textContent('body')).toContain('greeting');
  },
);
