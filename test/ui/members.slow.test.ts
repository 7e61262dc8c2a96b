// The web UI shows which members its own member cannot reach, and how many more may fail.
import { createRequire } from 'node:module';
import type { Page } from 'playwright-core';
import { afterAll, expect, it, onTestFinished } from 'vitest';
import { freeAddresses } from '../support/member-flags.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import { launch, login } from './browser.ts';

/** Only the built package has the files of the UI. */
const built: typeof import('../../src/index.ts') = createRequire(import.meta.url)(
  '../../dist/index.js',
);
const browser = await launch();
afterAll(() => browser.close());

async function open(url: string | undefined): Promise<Page> {
  const page = await browser.newPage();
  onTestFinished(() => page.close());
  await page.goto(`${url}/ui/#cluster`);
  return page;
}

async function expectShown(page: Page, state: RegExp, tolerance: string, unreachable: unknown[]) {
  const names = page.getByRole('row').filter({ hasText: 'unreachable' }).locator('td:first-child');
  const shown = async () => [
    await page.locator('.state b').textContent(),
    await page.locator('table + p').textContent(),
    (await names.allTextContents()).sort(),
  ];
  await expect
    .poll(shown, { timeout: 30_000 })
    .toEqual([expect.stringMatching(state), tolerance, unreachable]);
}

it("the web UI updates the cluster's health after crashes, a restart and a partition", {
  timeout: 120_000,
}, async () => {
  await using cluster = await built.startCluster(3, { extUi: true, behaveAs: '3.7' });
  const page = await open(cluster.member('m1').clientUrls[0]);
  await expectShown(page, /healthy/, '1 failure is tolerated.', []);
  await cluster.crash('m2');
  await expectShown(page, /degraded/, 'No further failure is tolerated.', ['m2']);
  await cluster.restart('m2');
  await expectShown(page, /healthy/, '1 failure is tolerated.', []);
  cluster.isolate('m3');
  await expectShown(page, /degraded/, 'No further failure is tolerated.', ['m3']);
  await cluster.crash('m2');
  await expectShown(page, /no (quorum|leader)/, 'This member cannot reach a quorum.', ['m2', 'm3']);
});

it('the web UI of a follower shows the cluster as degraded when the other follower freezes', async () => {
  await using cluster = await ProcessCluster.of(await freeAddresses(3), {
    flags: ['--ext-ui'],
  }).start();
  const [own, other] = cluster.followersOf(await cluster.leader());
  const page = await open(own?.url);
  await expectShown(page, /healthy/, '1 failure is tolerated.', []);
  other?.freeze();
  await expectShown(page, /degraded/, 'No further failure is tolerated.', [other?.name]);
});

it('the web UI does not count a learner toward fault tolerance, and shows "unknown" if /metrics fails', async () => {
  await using cluster = await built.startCluster(3, { extUi: true, behaveAs: '3.7' });
  await cluster.crash((await cluster.addMember({ isLearner: true })).name);
  const page = await open(cluster.member('m1').clientUrls[0]);
  await expectShown(page, /degraded/, '1 further failure is tolerated.', ['m4']);
  await page.route('**/metrics', (route) => route.fulfill({ status: 403 }));
  await page.getByText('Cannot read /metrics: HTTP status 403').waitFor();
  expect(await page.locator('.state b').textContent()).toBe('unknown');
});

it('the web UI of a learner links to the voters, and shows the keys after the promotion', async () => {
  await using cluster = await built.startCluster(1, { extUi: true, seed: { kept: 'its value' } });
  const learner = await cluster.addMember({ isLearner: true });
  const [page, staying] = [await open(learner.clientUrls[0]), await open(learner.clientUrls[0])];
  await page.goto(`${learner.clientUrls[0]}/ui/#keys/kept`);
  await page.reload();
  await page.getByRole('heading', { name: 'This member is a learner' }).waitFor();
  await page.getByRole('link', { name: 'm1' }).click();
  await page.locator('.value', { hasText: 'its value' }).waitFor();
  await staying.getByRole('link', { name: 'm1' }).waitFor();
  await cluster.promoteMember(learner.name);
  await expectShown(staying, /healthy/, 'No failure is tolerated.', []);
});

it('with auth, a learner names the voters only to a user, and serves nothing else', async () => {
  await using cluster = await built.startCluster(1, { extUi: true, auth: true });
  await cluster.client.auth.addUser('app', "app's");
  const [url] = (await cluster.addMember({ isLearner: true })).clientUrls;
  const refusalOf = async (path: string) =>
    (await fetch(`${url}/v3/${path}`, { method: 'POST', body: '{"key":"aw=="}' })).text();
  expect(await refusalOf('cluster/member/list?web-ui')).toContain('user name is empty');
  expect(await refusalOf('cluster/member/list')).toContain('not supported for learner');
  expect(await refusalOf('kv/range?web-ui')).toContain('not supported for learner');
  const page = await open(url);
  await page.getByText('Log in to see the voting members.').waitFor();
  await login(page, 'app');
  await page.getByRole('link', { name: 'm1' }).waitFor();
});

async function expectAlerts(page: Page, texts: readonly string[]): Promise<void> {
  const alerts = () => page.getByRole('alert').allTextContents();
  await expect.poll(alerts, { timeout: 30_000 }).toEqual(texts);
}

const NO_QUORUM = 'This member has no quorum. It cannot reach m2, m3.';

it('the web UI loads without a quorum, names the missing members, and shows keys once a quorum is back', async () => {
  await using cluster = await built.startCluster(3, { extUi: true, seed: { kept: '1' } });
  await cluster.crash('m2');
  await cluster.crash('m3');
  const page = await open(cluster.member('m1').clientUrls[0]);
  await expectShown(page, /no (quorum|leader)/, 'This member cannot reach a quorum.', ['m2', 'm3']);
  await page.getByRole('link', { name: 'keys' }).click();
  await expectAlerts(page, [NO_QUORUM]);
  await cluster.restart('m2');
  await page.getByRole('treeitem', { name: 'kept' }).waitFor();
  await expectAlerts(page, []);
});

it('the web UI loads a key that was opened without a quorum once the quorum is back', async () => {
  await using cluster = await built.startCluster(3, { extUi: true, seed: { kept: 'its value' } });
  const page = await open(cluster.member('m1').clientUrls[0]);
  await page.getByRole('link', { name: 'keys' }).click();
  await page.getByRole('treeitem').waitFor();
  await cluster.crash('m2');
  await cluster.crash('m3');
  await expectAlerts(page, [NO_QUORUM]);
  const failure = page.waitForResponse((one) => one.url().endsWith('/kv/range') && !one.ok());
  await page.getByRole('treeitem').click();
  await page.getByLabel('Key', { exact: true }).getByText('Loading…').waitFor();
  await failure;
  await cluster.restart('m2');
  await page.locator('.value', { hasText: 'its value' }).waitFor();
  expect(await cluster.member('m1').client.get('kept')).toBe('its value');
});

it('without a quorum, the web UI keeps a user logged in, and explains that a new login needs a quorum', async () => {
  await using cluster = await built.startCluster(3, { extUi: true, auth: true });
  await cluster.client.auth.addUser('app', 'secret');
  const page = await open(cluster.member('m1').clientUrls[0]);
  await page.getByLabel('User').fill('app');
  await page.getByLabel('Password').fill('secret');
  await expectAlerts(page, []);
  await page.getByLabel('Password').press('Enter');
  await page.getByText('healthy').waitFor();
  await cluster.crash('m2');
  await cluster.crash('m3');
  await page.reload();
  await expectAlerts(page, [NO_QUORUM]);
  await page.getByRole('button', { name: 'Log out app' }).click();
  await page.reload();
  await expectAlerts(page, ['This member has no leader. Logging in needs a quorum.']);
});

it('the web UI shows one error and no leader while the member that serves it is down', async () => {
  await using cluster = await built.startCluster(3, { extUi: true });
  const { name, clientUrls } = await cluster.leader();
  const page = await open(clientUrls[0]);
  await expectShown(page, /healthy/, '1 failure is tolerated.', []);
  await cluster.crash(name);
  const roles = async () => (await page.locator('td:nth-child(3)').allTextContents()).sort();
  await expect.poll(roles, { timeout: 30_000 }).toEqual(['unknown', 'unknown', 'unreachable']);
  expect(await page.locator('.state').textContent()).toBe('unreachable');
  await page.getByRole('link', { name: 'keys' }).click();
  await page.getByText('failed to load').waitFor();
  await expectAlerts(page, ['cannot reach the member']);

  // A failed save still has its own message.
  await page.getByRole('button', { name: 'New' }).click();
  await page.getByLabel('Key', { exact: true }).fill('a');
  await page.getByLabel(/^Value/).press('Control+Enter');
  await page.getByLabel('New key').getByRole('alert').waitFor();

  await page.getByRole('link', { name: 'cluster' }).click();
  await page.route('**/maintenance/status', (route) => route.fulfill({ status: 502, body: '<p>' }));
  await expectAlerts(page, ['HTTP status 502']);
  await page.unrouteAll();
  await cluster.restart(name);
  await expectShown(page, /healthy/, '1 failure is tolerated.', []);
  await expectAlerts(page, []);
});
