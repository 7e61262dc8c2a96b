// Draws the pictures of docs/ui.md anew, from a fresh build: keys as two of etcd's users have them,
// on a desk and on a phone. Needs Chromium (see test/ui/browser.ts) and pngquant.

import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { chromium } from 'playwright-core';
import { startEtcd } from '../dist/index.mjs';

const DOCS = join(import.meta.dirname, '../docs');
const CONFIG = 'service/batman/config';
const SETTINGS = { ttl: 30, loop_wait: 10, retry_timeout: 10, maximum_lag_on_failover: 1_048_576 };
const POSTGRESQL = { use_pg_rewind: true, parameters: { max_connections: 100 } };

const etcd = await startEtcd({ name: 'etcd-1', extUi: true });
const { client } = etcd;
for (const [key, value] of Object.entries({
  [CONFIG]: { ...SETTINGS, postgresql: POSTGRESQL },
  'service/batman/initialize': '7584113205712261130',
  'service/batman/leader': 'pg-1',
  'service/batman/members/pg-1': { role: 'primary', state: 'running', timeline: 3 },
  'service/batman/members/pg-2': { role: 'replica', state: 'streaming', timeline: 3 },
  'service/batman/status': { optime: 67_396_048 },
})) {
  await client.put(key, typeof value === 'string' ? value : JSON.stringify(value));
}
const changed = { ...POSTGRESQL, parameters: { max_connections: 200, work_mem: '16MB' } };
await client.put(CONFIG, JSON.stringify({ ...SETTINGS, ttl: 20, postgresql: changed }));
for (const [kind, count] of Object.entries({ configmaps: 31, leases: 18, pods: 254 })) {
  for (let i = 0; i < count; i++) await client.put(`/registry/${kind}/default/${i}`, 'k8s\0');
}

const { CHROMIUM = '/usr/bin/chromium' } = process.env;
const browser = await chromium.launch({ executablePath: CHROMIUM });

/**
 * @param {string} name
 * @param {import('playwright-core').BrowserContextOptions} how
 */
async function draw(name, how) {
  const page = await browser.newPage(how);
  await page.goto(`${etcd.clientUrls[0]}/ui/#keys/${encodeURIComponent(CONFIG)}`);
  await page.getByRole('button', { name: 'History' }).click();
  await page.locator('ins').first().waitFor();
  // The rates of the first second.
  await page.waitForTimeout(2000);
  const path = join(DOCS, name);
  await page.screenshot({ path });
  execFileSync('pngquant', ['--force', '--strip', '--output', path, '32', path]);
}

await draw('ui-desk.png', { viewport: { width: 1080, height: 620 } });
const phone = { viewport: { width: 390, height: 620 }, isMobile: true, hasTouch: true };
await draw('ui-phone.png', { ...phone, colorScheme: 'dark' });
await browser.close();
await etcd.close();
