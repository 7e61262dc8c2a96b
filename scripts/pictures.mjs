// Redraws the pictures in docs/. Needs a build, Chromium (see test/ui/browser.ts) and pngquant.
//   node scripts/pictures.mjs ui                 the web UI, on a desk and on a phone
//   node scripts/pictures.mjs lab [RESULT.html]  a split brain; runs the lab if given no result

import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { chromium } from 'playwright-core';
import { startEtcd } from '../dist/index.mjs';

const DOCS = join(import.meta.dirname, '../docs');
const PROGRAM = join(import.meta.dirname, '../dist/etcd.js');
const SCENARIO = 'patroni-hang';
const CONFIG = 'service/batman/config';
const SETTINGS = { ttl: 30, loop_wait: 10, retry_timeout: 10, maximum_lag_on_failover: 1_048_576 };
const POSTGRESQL = { use_pg_rewind: true, parameters: { max_connections: 100 } };

/** A member with keys like those of Patroni and Kubernetes. */
async function startFilledMember() {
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
  return etcd;
}

/**
 * @param {import('playwright-core').Page} page
 * @param {string} name
 * @param {import('playwright-core').PageScreenshotOptions} [options]
 */
async function save(page, name, options) {
  const path = join(DOCS, name);
  await page.screenshot({ ...options, path });
  execFileSync('pngquant', ['--force', '--strip', '--output', path, '32', path]);
}

/** @param {import('playwright-core').Browser} browser */
async function drawUi(browser) {
  const etcd = await startFilledMember();
  const phone = { viewport: { width: 390, height: 620 }, isMobile: true, hasTouch: true };
  /** @type {Record<string, import('playwright-core').BrowserContextOptions>} */
  const devices = {
    'operating/ui-desk.png': { viewport: { width: 1080, height: 620 } },
    'operating/ui-phone.png': { ...phone, colorScheme: 'dark' },
  };
  for (const [name, device] of Object.entries(devices)) {
    const page = await browser.newPage(device);
    await page.goto(`${etcd.clientUrls[0]}/ui/#keys/${encodeURIComponent(CONFIG)}`);
    await page.getByRole('button', { name: 'History' }).click();
    await page.locator('ins').first().waitFor();
    // The rates of the first second.
    await page.waitForTimeout(2000);
    await save(page, name);
  }
  await etcd.close();
}

/**
 * The top of a result's page: the verdict and the timeline.
 * @param {import('playwright-core').Browser} browser
 * @param {string} result
 */
async function drawResult(browser, result) {
  const width = 1232;
  const page = await browser.newPage({
    viewport: { width, height: 1000 },
    deviceScaleFactor: 1.25,
  });
  await page.goto(pathToFileURL(result).href);
  const isSplit = (await page.locator('#chart .bar.split').count()) > 0;
  const chart = isSplit ? await page.locator('#chart').boundingBox() : null;
  if (chart === null) throw new Error(`${result} does not show two primaries`);
  const legend = await page.locator('#chart + .note').boundingBox();
  const { y, height } = legend ?? chart;
  await save(page, 'patroni/timeline.png', {
    clip: { x: 0, y: 0, width, height: y + height + 12 },
  });
}

/** @param {import('playwright-core').Browser} browser */
async function drawLab(browser) {
  const out = mkdtempSync(join(tmpdir(), 'pictures-'));
  try {
    const args = [PROGRAM, 'lab', 'patroni', 'run', SCENARIO, '--out', out];
    const { status } = spawnSync(process.execPath, args, { stdio: 'inherit' });
    if (status !== 1) throw new Error(`${SCENARIO} exited with code ${status} instead of 1`);
    await drawResult(browser, join(out, `${SCENARIO}.html`));
  } finally {
    rmSync(out, { recursive: true });
  }
}

const [picture, result] = process.argv.slice(2);
if (picture !== undefined && picture !== 'ui' && picture !== 'lab') {
  throw new Error('usage: node scripts/pictures.mjs [ui | lab [RESULT.html]]');
}
const { CHROMIUM = '/usr/bin/chromium' } = process.env;
const browser = await chromium.launch({ executablePath: CHROMIUM });
try {
  if (picture !== 'lab') await drawUi(browser);
  if (picture !== 'ui') await (result ? drawResult(browser, result) : drawLab(browser));
} finally {
  await browser.close();
}
