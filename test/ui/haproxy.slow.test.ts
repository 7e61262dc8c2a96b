// The web UI behind a real HAProxy.
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Page, Route, WebSocket } from 'playwright-core';
import { afterAll, expect, it, onTestFinished } from 'vitest';
import { freePort } from '../support/ports.ts';
import { Program } from '../support/program.ts';
import { expectRows, launch } from './browser.ts';

/** Only the built package has the files of the UI. */
const built: typeof import('../../src/index.ts') = createRequire(import.meta.url)(
  '../../dist/index.js',
);
const browser = await launch();
afterAll(() => browser.close());

const IDLE_SECONDS = 20;

/** Starts HAProxy in front of `urls`, and returns its URL. `rules` are further lines for it. */
async function haproxy(urls: readonly string[], ...rules: string[]): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'ui-haproxy-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const address = `127.0.0.1:${await freePort()}`;
  const lines = [
    'listen etcd',
    'mode http',
    `bind ${address}`,
    'balance roundrobin',
    'option redispatch 1',
    ...['connect', 'client', 'server'].map((kind) => `timeout ${kind} ${IDLE_SECONDS}s`),
    ...rules,
    ...urls.map((url, i) => `server m${i + 1} ${new URL(url).host} check inter 500 fall 1`),
  ];
  const file = join(directory, 'haproxy.cfg');
  await writeFile(file, `${lines.join('\n')}\n`);
  const program = new Program(['/usr/sbin/haproxy', '-db', '-f', file]);
  onTestFinished(() => program.close());
  const responds = () => fetch(`http://${address}/version`).then(Boolean, () => false);
  await expect.poll(responds).toBe(true);
  return `http://${address}`;
}

async function newPage(): Promise<Page> {
  const page = await browser.newPage();
  onTestFinished(() => page.close());
  return page;
}

/** Waits for the state, and checks that it stays while members take turns to respond. */
async function expectLasting(page: Page, expected: readonly unknown[]): Promise<void> {
  const state = async () => [
    await page.locator('.state b').textContent(),
    await page.locator('table + p').allTextContents(),
    await page.locator('tr:has(.bad) td:first-child').allTextContents(),
    await page.getByRole('alert').getByText('has no').count(),
  ];
  await expect.poll(state, { timeout: 60_000 }).toEqual([...expected, 0]);
  for (let i = 0; i < 6; i++) {
    await page.waitForResponse('**/metrics');
    expect(await state()).toEqual([...expected, 0]);
  }
}

it('behind a load balancer, the web UI reports the health of the cluster, and names who serves it', async () => {
  await using cluster = await built.startCluster(3, { extUi: true, electionTimeout: 5000 });
  const page = await newPage();
  await page.goto(`${await haproxy(cluster.clientUrls)}/ui/#cluster`);
  await expectLasting(page, ['healthy', ['1 failure is tolerated.'], []]);
  await page.getByText('Several members have responded at this address: m1, m2, m3.').waitFor();
  expect(await page.getByText('(this one)').count()).toBe(0);

  const { name } = await cluster.follower();
  const degraded = ['degraded', ['No further failure is tolerated.'], [name]];
  // The member stays in the rotation, and reports that it has neither a quorum nor a leader.
  cluster.isolate(name);
  const metrics = () =>
    Promise.all(cluster.clientUrls.map(async (url) => (await fetch(`${url}/metrics`)).text()));
  await expect
    .poll(async () => (await metrics()).join('').match(/^etcd_network_active_peers.* 1$/gm), {
      timeout: 60_000,
    })
    .toHaveLength(2);
  await page.waitForResponse('**/metrics');
  await expectLasting(page, degraded);
  await cluster.crash(name);
  await expectLasting(page, degraded);
  await cluster.crash((await cluster.follower()).name);
  await page.getByText(/^Member m\d has no quorum/).waitFor();
});

it("behind a load balancer, one member's counters are not taken for another's requests", async () => {
  await using cluster = await built.startCluster(2, { extUi: true });
  for (let i = 0; i < 20; i++) await cluster.member('m1').client.put('k', '');
  const page = await newPage();
  // Each poll of the metrics goes to the other member.
  let polls = 0;
  await page.route('**/metrics', async (route) => {
    const response = await route.fetch({ url: `${cluster.clientUrls[polls++ % 2]}/metrics` });
    await route.fulfill({ response });
  });
  await page.goto(`${await haproxy(cluster.clientUrls)}/ui/#cluster`);
  const headings = () => page.getByRole('heading', { name: 'Requests' }).allTextContents();
  await expect
    .poll(async () => (await headings()).sort(), { timeout: 60_000 })
    .toEqual(['Requests per second on m1', 'Requests per second on m2']);
  expect(await page.locator('.facts div', { hasText: 'Put' }).count()).toBe(0);
  await page.unrouteAll({ behavior: 'wait' });
});

it('behind a load balancer, an open key leaves a member that is cut off', async () => {
  await using cluster = await built.startCluster(3, {
    extUi: true,
    electionTimeout: 5000,
    seed: { k: 'first' },
  });
  const [leader, follower] = [await cluster.leader(), await cluster.follower()];
  // Only the second watch has a cookie, and goes to the leader, as do all other requests.
  const url = await haproxy(
    cluster.clientUrls,
    `use-server ${follower.name} if { path /v3/watch } !{ req.cook(again) -m found }`,
    `use-server ${leader.name} if TRUE`,
  );
  const page = await newPage();
  const created = Promise.withResolvers();
  page.on('websocket', (socket) => socket.on('framereceived', created.resolve));
  await page.goto(`${url}/ui/#keys/k`);
  await created.promise;
  await page.context().addCookies([{ name: 'again', value: '1', url }]);
  cluster.isolate(follower.name);
  await leader.client.put('k', 'second');
  await page.locator('.value', { hasText: 'second' }).waitFor({ timeout: 90_000 });
});

it('a call that a learner behind the load balancer has refused is sent again', async () => {
  await using cluster = await built.startCluster(1, { extUi: true, seed: { k: 'first' } });
  const learner = await cluster.addMember({ isLearner: true });
  const page = await newPage();
  const refusals: string[] = [];
  const toLearner = async (route: Route): Promise<void> => {
    const response = await route.fetch({ url: `${learner.clientUrls[0]}/v3/kv/txn`, headers: {} });
    refusals.push((await response.json()).message);
    await route.fulfill({ response });
  };
  await page.route('**/kv/txn', toLearner, { times: 2 });
  await page.goto(`${cluster.clientUrls[0]}/ui/#keys/k`);
  await page.getByRole('button', { name: 'Edit' }).click();
  await page.locator('textarea').fill('second');
  await page.keyboard.press('Control+Enter');
  await expect.poll(() => cluster.member('m1').client.get('k')).toBe('second');
  expect(refusals).toEqual(Array(2).fill('etcdserver: rpc not supported for learner'));
});

it("an idle watch outlasts the proxy's timeout, and its revision keeps up with compactions", async () => {
  await using etcd = await built.startEtcd({ extUi: true, seed: { k: 'value' } });
  const url = await haproxy(etcd.clientUrls);
  const page = await newPage();
  const sockets: WebSocket[] = [];
  const sent: unknown[] = [];
  const received: string[] = [];
  page.on('websocket', (socket) => {
    sockets.push(socket);
    socket.on('framesent', (frame) => socket === sockets[1] && sent.push(frame));
    socket.on('framereceived', ({ payload }) => received.push(String(payload)));
  });
  await page.goto(`${url}/ui/#watch/quiet/`);
  await page.getByText('Waiting for a change.').waitFor();
  // The member responds to no progress request of this second watch, as long as the store is idle.
  await page.goto(`${url}/ui/#keys/k`);
  await expect.poll(() => sent.length, { timeout: 90_000 }).toBeGreaterThan(IDLE_SECONDS / 5 + 1);
  expect(sockets.map((socket) => socket.isClosed())).toEqual([false, false]);

  await page.getByRole('link', { name: 'watch' }).click();
  await expect.poll(() => sockets[1]?.isClosed()).toBe(true);
  await etcd.client.put('other', '');
  const { revision } = await etcd.client.put('other', '');
  await etcd.client.compact(revision);
  await expect.poll(() => received.at(-1)).toContain(`"revision":"${revision}"`);
  await etcd.restart();
  await etcd.client.put('quiet/k', '');
  await expectRows(page, ['quiet/k', expect.stringContaining('Reconnected')]);
});

it('the web UI works under a path of the proxy, also without the last slash', async () => {
  await using etcd = await built.startEtcd({ extUi: true, seed: { k: 'its value' } });
  const url = await haproxy(
    etcd.clientUrls,
    'http-request return status 404 unless { path_beg /etcd/ }',
    'http-request replace-path /etcd(/.*) \\1',
  );
  const page = await newPage();
  for (const path of ['/etcd/ui', '/etcd/']) {
    await page.goto(`${url}${path}#keys/k`);
    await page.locator('.value', { hasText: 'its value' }).waitFor();
    expect(page.url()).toBe(`${url}/etcd/ui/#keys/k`);
  }
});
