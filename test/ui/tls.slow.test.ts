// Over TLS, browsers send requests by HTTP/2 and open separate connections for WebSockets.
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer as createHttpServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { connect } from '../../src/client/client.ts';
import { Authority } from '../support/certificates.ts';
import { freeUrl } from '../support/member-flags.ts';
import { freePort } from '../support/ports.ts';
import { testServer } from '../support/test-server.ts';
import { launch } from './browser.ts';

it('the web UI works over TLS, even if --cors lists only other origins', async () => {
  const folder = await mkdtemp(join(tmpdir(), 'etcd-ui-tls-'));
  const authority = new Authority('authority', { folder });
  const { certFile, keyFile } = authority.issue({ names: ['127.0.0.1'] });
  const url = await freeUrl('https');
  const program = (await testServer({ url })).spawn([
    ...['--ext-ui', '--cors=http://example.org:80'],
    ...[`--cert-file=${certFile}`, `--key-file=${keyFile}`],
  ]);
  const browser = await launch();
  const client = connect(url, { tls: { ca: authority.cert } });
  try {
    await program.ready();
    const page = await browser.newPage({ ignoreHTTPSErrors: true });
    await page.goto(`${url}/ui/#watch`);
    await page.getByText('Waiting for a change.').waitFor();
    await client.put('greeting', 'hello');
    await page.getByText('greeting').waitFor();
    const protocol = 'performance.getEntriesByType("navigation")[0].nextHopProtocol';
    expect(await page.evaluate(protocol)).toBe('h2');
  } finally {
    await browser.close();
    await client.close();
    await rm(folder, { recursive: true, force: true });
  }
});

it("the web UI logs in with the browser's certificate, which pages of other origins cannot use", async () => {
  const folder = await mkdtemp(join(tmpdir(), 'etcd-ui-tls-'));
  onTestFinished(() => rm(folder, { recursive: true, force: true }));
  const authority = new Authority('authority', { folder });
  const { certFile, keyFile } = authority.issue();
  const root = authority.issue({ commonName: 'root' });
  const app = authority.issue({ commonName: 'app' });
  const port = await freePort();
  const url = `https://127.0.0.1:${port}`;
  const program = (await testServer({ url })).spawn([
    ...['--ext-gateway-cert-auth', '--client-cert-auth', `--trusted-ca-file=${authority.certFile}`],
    ...['--ext-ui', `--cert-file=${certFile}`, `--key-file=${keyFile}`],
  ]);
  await program.ready();
  const client = connect(url, { tls: { ca: authority.cert, cert: root.cert, key: root.key } });
  onTestFinished(() => client.close());
  for (const name of ['root', 'app']) {
    await client.auth.addUser(name, 'unused');
    await client.auth.addRole(name);
    await client.auth.grantRole(name, name);
  }
  await client.auth.grantPermission('app', 'readwrite', { prefix: '/app/' });
  await client.auth.enable();

  const other = createHttpServer((_request, response) => {
    response.setHeader('Content-Type', 'text/html').end(`<a href="${url}/ui/">etcd</a>`);
  }).listen(0, '127.0.0.1');
  onTestFinished(() => void other.close());
  await once(other, 'listening');
  const browser = await launch();
  onTestFinished(() => browser.close());
  const page = await browser.newPage({
    ignoreHTTPSErrors: true,
    clientCertificates: [{ origin: url, certPath: app.certFile, keyPath: app.keyFile }],
  });
  // What any page may send without CORS permission. It returns whether the WebSocket opened.
  const act = (key: string): Promise<boolean> =>
    page.evaluate(`(async () => {
      const options = { method: 'POST', mode: 'no-cors', credentials: 'include' };
      const body = JSON.stringify({ key: btoa('${key}') });
      await fetch('${url}/v3/kv/put', { ...options, body, referrerPolicy: 'origin' });
      const socket = new WebSocket('wss://127.0.0.1:${port}/v3/watch');
      return new Promise((resolve) => {
        socket.onopen = () => resolve(true);
        socket.onerror = () => resolve(false);
      });
    })()`);

  await page.goto(`http://127.0.0.1:${(other.address() as AddressInfo).port}/`);
  const refusal = page.waitForResponse(`${url}/v3/kv/put`);
  expect(await act('/app/foreign')).toBe(false);
  expect((await refusal).status()).toBe(403);
  expect(await client.get('/app/foreign')).toBeNull();

  await page.getByRole('link', { name: 'etcd' }).click();
  await page.getByRole('button', { name: 'Log out app' }).waitFor();
  await page.getByRole('link', { name: 'watch' }).click();
  await page.getByText('Waiting for a change.').waitFor();
  expect(await act('/app/own')).toBe(true);
  await page.getByText('/app/own').waitFor();
});
