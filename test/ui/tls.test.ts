// Over TLS, browsers send requests by HTTP/2 and open separate connections for WebSockets.
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { connect } from '../../src/client/client.ts';
import { freePort } from '../compat/servers.ts';
import { Authority } from '../support/certificates.ts';
import { Program } from '../support/program.ts';
import { launch } from './browser.ts';

it('works over TLS, even if --cors lists only other origins', async () => {
  const folder = await mkdtemp(join(tmpdir(), 'etcd-ui-tls-'));
  const authority = new Authority('authority', { folder });
  const { certFile, keyFile } = authority.issue({ names: ['127.0.0.1'] });
  const [url, peer] = [
    `https://127.0.0.1:${await freePort()}`,
    `http://127.0.0.1:${await freePort()}`,
  ];
  const program = new Program([
    ...[
      process.execPath,
      '--no-warnings',
      'dist/etcd.js',
      '--ext-ui',
      '--cors=http://example.org:80',
    ],
    ...[`--data-dir=${join(folder, 'data')}`, `--cert-file=${certFile}`, `--key-file=${keyFile}`],
    ...[`--listen-client-urls=${url}`, `--advertise-client-urls=${url}`],
    ...[`--listen-peer-urls=${peer}`, `--initial-advertise-peer-urls=${peer}`],
    `--initial-cluster=default=${peer}`,
  ]);
  const browser = await launch();
  const client = connect(url, { tls: { ca: authority.cert } });
  try {
    await program.saw('successfully notified');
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
    await program.close();
    await rm(folder, { recursive: true, force: true });
  }
});
