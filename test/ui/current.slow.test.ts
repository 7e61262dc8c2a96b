// What the web UI shows is complete and current, or it says what is missing.
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Locator, Page, WebSocketRoute } from 'playwright-core';
import { afterAll, afterEach, expect, it, onTestFinished } from 'vitest';
import { connect, type EtcdClient } from '../../src/client/client.ts';
import { op } from '../../src/client/kv/txn.ts';
import { Server } from '../support/server.ts';
import { button, expectRows, guardedMember, launch, login, show } from './browser.ts';

const browser = await launch();
const shown = await show(browser);
const { client } = shown;
afterAll(async () => {
  await shown.close();
  await browser.close();
});
afterEach(async () => {
  await shown.closeWindows();
  await client.delete({ prefix: '' });
});

function rendered(element: Locator): Promise<string> {
  return element.innerText();
}

/** Checks that the Watch tab shows for each put the value that the store has at its revision. */
async function expectStoredValues(page: Page, store: EtcdClient, count: number): Promise<void> {
  const rows = await page.locator('.changes li:has(code)').all();
  expect(rows.length).toBeGreaterThanOrEqual(count);
  for (const row of rows.slice(0, count)) {
    const revision = Number((await row.getByTitle('revision').getAttribute('title'))?.slice(9));
    const stored = await store.get(await rendered(row.getByRole('button')), { revision });
    expect(await row.locator('code').textContent()).toBe(stored);
  }
}

/** Opens the Watch tab behind a link that the test can cut. */
async function openWatch() {
  const page = await shown.open('leases');
  const sockets: WebSocketRoute[] = [];
  let isCut = false;
  await page.routeWebSocket('**/v3/watch?*', (socket) => {
    if (isCut) return void socket.close();
    sockets.push(socket);
    socket.connectToServer();
  });
  await page.reload();
  await page.getByRole('link', { name: 'watch' }).click();
  await page.getByText('Waiting for a change.').waitFor();
  const whileCut = async (work: () => Promise<unknown>): Promise<void> => {
    isCut = true;
    await page.route('**/kv/range', (route) => route.abort());
    for (const socket of sockets.splice(0)) await socket.close();
    await work();
    await page.unroute('**/kv/range');
    isCut = false;
  };
  return { page, whileCut };
}

it('the Watch tab and an open key go on after a SIGTERM and a restart', async () => {
  const server = await Server.start({ flags: ['--ext-ui'] });
  onTestFinished(() => server.close());
  const own = connect(server.url);
  onTestFinished(() => own.close());
  const context = await browser.newContext();
  onTestFinished(() => context.close());
  const [watch, key] = [await context.newPage(), await context.newPage()];
  await watch.goto(`${server.url}/ui/#watch`);
  await watch.getByText('Waiting for a change.').waitFor();
  await own.put('k', 'before');
  await key.goto(`${server.url}/ui/#keys/k`);
  await key.locator('.value', { hasText: 'before' }).waitFor();
  await expectRows(watch, ['k']);
  await server.stop();
  await server.start();
  await own.put('k', 'after');
  await key.locator('.value', { hasText: 'after' }).waitFor();
  await expectRows(watch, ['k', 'k']);
  await expectStoredValues(watch, own, 2);
  expect(await key.locator('.value').textContent()).toBe(await own.get('k'));
  await expect.poll(() => watch.getByRole('alert').count()).toBe(0);
});

it('the Watch tab marks a gap after a compaction, and none after a plain reconnection', async () => {
  const { page, whileCut } = await openWatch();
  await client.put('a', '');
  await expectRows(page, ['a']);
  await whileCut(() => client.put('b', ''));
  await expectRows(page, ['b', 'a']);
  await whileCut(async () => {
    await client.put('lost', '');
    await client.compact((await client.put('c', 'kept')).revision);
  });
  const gap = expect.stringMatching(/^Changes may be missing: revisions .* were compacted/);
  await expectRows(page, ['c', gap, expect.stringContaining('Reconnected'), 'b', 'a']);
  await expectStoredValues(page, client, 1);
});

it('a gap in the Watch tab outlasts 300 further changes, and is not counted as a change', async () => {
  const { page, whileCut } = await openWatch();
  await whileCut(async () => {
    await client.put('lost', '');
    await client.compact((await client.put('kept', '')).revision);
  });
  await page.getByText('This watch has a gap').waitFor();
  for (let i = 0; i < 4; i++) {
    const puts = Array.from({ length: 100 }, (_, j) => op.put(`${i}/${j}`, ''));
    const txn = client.txn().do(...puts);
    await txn.commit();
  }
  await page.getByText('keeps the last 300 changes, and has dropped 101.').waitFor();
  expect(await page.locator('.changes li').count()).toBe(301);
  expect(await page.locator('.changes li').last().textContent()).toContain('were compacted');
  expect(await page.getByText('This watch has a gap').isVisible()).toBe(true);
});

it('the Watch tab marks a gap after dev was killed, whether the new store is behind or ahead', async () => {
  const { page, whileCut } = await openWatch();
  const gap = expect.stringContaining('Changes may be missing: the store was replaced');
  await client.put('other', '');
  await client.put('a', '');
  await expectRows(page, ['a', 'other']);
  await shown.replace();
  await expectRows(page, [gap, 'a', 'other']);
  await client.put('b', 'new');
  await expectRows(page, ['b', gap, 'a', 'other']);
  await expectStoredValues(page, client, 1);
  await whileCut(async () => {
    await shown.replace();
    for (const key of ['x', 'y', 'z']) await client.put(key, '');
  });
  await expectRows(page, [gap, 'b', gap, 'a', 'other']);
});

it('the Watch tab says how many changes a pause has dropped, and shows long text as text', async () => {
  const page = await shown.open('watch');
  await page.getByText('Waiting for a change.').waitFor();
  await client.put('text', '你'.repeat(1000));
  await expect.poll(() => page.locator('.changes code').textContent()).toMatch(/^你{100,}…$/);
  const start = (await rendered(page.locator('.changes code'))).slice(0, -1);
  expect((await client.get('text'))?.slice(0, start.length)).toBe(start);
  await button(page, 'Pause').click();
  for (let i = 0; i < 4; i++) {
    const puts = Array.from({ length: 100 }, (_, j) => op.put(`${i}/${j}`, `${j}`));
    const txn = client.txn().do(...puts);
    await txn.commit();
  }
  await page.getByText('400 more since the pause.').waitFor();
  expect(await page.getByText('has dropped').count()).toBe(0);
  await button(page, 'Resume').click();
  await page.getByText('keeps the last 300 changes, and has dropped 101.').waitFor();
  expect(await client.count({ prefix: '' })).toBe(300 + 101);
  await expectStoredValues(page, client, 3);
});

it('the Watch tab, the heading and the question of Delete show white space as it is stored', async () => {
  const page = await shown.open('watch');
  await page.getByText('Waiting for a change.').waitFor();
  await client.put('a  b', 'à\r\n  \t你');
  expect(await rendered(page.locator('.changes code'))).toBe('à\\r\\n  \\t你');
  expect(await rendered(page.locator('.changes .link'))).toBe('a  b');
  await page.locator('.changes .link').click();
  expect(await rendered(page.locator('h2'))).toBe('a  b');
  await button(page, 'Delete').click();
  expect(await rendered(page.locator('.sure'))).toContain('Delete the key a  b?');
});

async function openHistory(key: string): Promise<Page> {
  const page = await shown.open(`keys/${key}`);
  await button(page, 'History').click();
  return page;
}

function expectDifference(page: Page, removed: unknown[], added: unknown[]): Promise<void> {
  const texts = () => Promise.all(['del', 'ins'].map((tag) => page.locator(tag).allTextContents()));
  return expect.poll(texts).toEqual([removed, added]);
}

it('History has the version that a compaction kept, and does not show it as new', async () => {
  await client.put('k', 'compacted');
  const kept = await client.put('k', 'kept');
  const { revision } = await client.put('other', '');
  await client.compact(revision);
  await client.put('k', 'latest');
  const page = await openHistory('k');
  await expectDifference(page, ['− kept\n'], ['+ latest\n']);
  await page.getByText('Any earlier versions were compacted').waitFor();
  expect(await page.locator('.versions li').count()).toBe(2);
  await page.getByRole('button', { name: `revision ${kept.revision} ` }).click();
  await expectDifference(page, [], []);
  const stored = await client.get('k', { revision });
  expect([await page.locator('.value').textContent(), stored]).toEqual(['kept', 'kept']);
});

it('History shows the real difference of values with CRLF, and of long ones', async () => {
  await client.put('k', 'a\r\nb\r\n');
  await client.put('k', 'a\r\nc\r\n');
  const page = await openHistory('k');
  await expectDifference(page, ['− b␍\n'], ['+ c␍\n']);
  expect(await client.get('k')).toBe('a\r\nc\r\n');
  await client.put('k', '[1]\r\n');
  await client.put('k', '[1]\n');
  await expectDifference(page, ['− [1]␍\n'], ['+ [1]\n']);

  const long = 'x'.repeat(100_000);
  await client.put('k', `${long}old${long}`);
  await client.put('k', `${long}new${long}`);
  const around = (word: string) => expect.stringMatching(`^. ⋯.*⋯x{200}${word}x{200}⋯.*⋯\n$`);
  await expectDifference(page, [around('old')], [around('new')]);
  const other = `${'y'.repeat(100_000)}end`;
  await client.put('k', other);
  await button(page, 'Show the whole difference').click();
  expect(await page.locator('ins').textContent()).toBe(`+ ${await client.get('k')}\n`);
});

it('History shows an old value whole, and copies it as it is stored', async () => {
  const lines = Array.from({ length: 40 }, (_, i) => `line ${i} é\r\n`).join('');
  await client.put('k', `${lines}first`);
  const { revision } = await client.put('k', `${lines}second`);
  await client.put('k', 'latest');
  const page = await openHistory('k');
  await page.getByRole('button', { name: `revision ${revision} ` }).click();
  await page.getByText('⋯ 34 lines').waitFor();
  await button(page, 'Contents').click();
  await expect.poll(() => page.locator('.value').textContent()).toBe(`${lines}second`);
  await button(page, 'Copy').click();
  await button(page, 'Copied').waitFor();
  await page.context().grantPermissions(['clipboard-read']);
  expect(await page.evaluate('navigator.clipboard.readText()')).toBe(`${lines}second`);
});

it('the Leases tab reaches every lease, and shows IDs as etcdctl does', async () => {
  const ids = Array.from({ length: 101 }, (_, i) => BigInt(i + 1));
  await Promise.all(ids.map((id) => client.rpc.leaseGrant({ id, ttl: 600 })));
  const page = await shown.open('leases');
  await page.getByText('1 to 100 of 101 leases').waitFor();
  await button(page, 'Next').click();
  await expect.poll(() => page.locator('td code').allTextContents()).toEqual(['0000000000000065']);
  await button(page, 'Revoke').click();
  await button(page, 'Revoke').click();
  await page.getByText('0000000000000001').waitFor();
  expect((await client.rpc.leaseTimeToLive({ id: 101n })).ttl).toBe(-1);
});

it('a search without results says so', async () => {
  await client.put('k', 'v');
  const page = await shown.open('keys/k');
  await page.getByLabel('Key prefix').fill('nothing');
  await page.getByText('There are no keys with the prefix nothing.').waitFor();
});

it('no idle tab adds a Raft entry', async () => {
  const { root, open } = await guardedMember(browser);
  await root.put('own/k', 'leased', { lease: await root.lease(600) });
  const tabs = {
    [`keys/${encodeURIComponent('own/k')}`]: 'expires in',
    watch: 'Waiting for a change.',
    leases: 'own/k',
    cluster: '(this one)',
  };
  const pages: Page[] = [];
  for (const [at, text] of Object.entries(tabs)) {
    const page = await open(at);
    await button(page, 'Log out app').waitFor();
    await page.getByText(text).waitFor();
    pages.push(page);
  }
  const { raftIndex } = await root.rpc.status();
  // Five polls of the status take longer than the slowest poll of a tab.
  for (let i = 0; i < 5; i++) {
    await Promise.all(pages.map((page) => page.waitForResponse('**/maintenance/status')));
  }
  expect((await root.rpc.status()).raftIndex).toBe(raftIndex);
});

it('an open key shows the refusal once its prefix is revoked, and cannot be saved', async () => {
  const { root, open } = await guardedMember(browser);
  const page = await open(`keys/${encodeURIComponent('own/k')}`);
  await button(page, 'Edit').click();
  await page.locator('textarea').fill('mine');
  await root.auth.revokePermission('app', { prefix: 'own/' });
  await button(page, 'Save').click();
  await page.locator('.editor').getByText('permission denied').waitFor();
  expect(await root.get('own/k')).toBe('first');
  await root.put('own/k', 'secret');
  await page
    .getByLabel('Key', { exact: true })
    .getByRole('button', { name: 'Try again' })
    .waitFor();
  expect(await page.locator('textarea').inputValue()).toBe('mine');
});

it('a revocation without permission shows the refusal, and so does a revoked prefix', async () => {
  const { root, open } = await guardedMember(browser);
  await root.put('seen/k', 'leased', { lease: await root.lease(600) });
  const page = await open('leases');
  await button(page, 'Revoke').click();
  await button(page, 'Revoke').click();
  await page.getByRole('row').getByText('permission denied').waitFor();
  expect(await root.get('seen/k')).toBe('leased');

  await page.getByRole('link', { name: 'watch' }).click();
  await page.getByText('Waiting for a change.').waitFor();
  await root.auth.revokePermission('app', { prefix: 'seen/' });
  await root.put('seen/k', 'secret');
  await page.getByText('permission denied').waitFor();
  await root.put('own/k', 'second');
  await button(page, 'Try again').click();
  await page.getByText('second').waitFor();
  await expect.poll(() => page.getByRole('alert').count()).toBe(0);

  await page.getByRole('link', { name: 'keys' }).click();
  await page.getByRole('treeitem', { name: 'own/' }).waitFor();
  await root.auth.revokePermission('app', { prefix: 'own/' });
  await page.getByRole('treeitem', { name: 'own/' }).click();
  await page.getByText('permission denied').waitFor();
  await button(page, 'Try again').click();
  await page.getByText('You do not have permission to read any keys.').waitFor();
});

it('an outdated JWT leads to a login, which keeps a draft, and asks before another user discards it', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'ui-jwt-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const key = join(directory, 'key');
  await writeFile(key, 'k'.repeat(64));
  const { root, open } = await guardedMember(browser, [
    `--auth-token=jwt,sign-method=HS256,priv-key=${key}`,
  ]);
  const page = await open(`keys/${encodeURIComponent('own/k')}`);
  const saveWithOldToken = async (text: string): Promise<void> => {
    await button(page, 'Edit').click();
    await page.locator('textarea').fill(text);
    await root.auth.grantPermission('app', 'read', text);
    await page.locator('textarea').dispatchEvent('keydown', { key: 'Enter', ctrlKey: true });
    await page.getByText('Log in again to continue your unsaved edit.').waitFor();
  };
  await saveWithOldToken('second');
  expect(await root.get('own/k')).toBe('first');
  await login(page, 'app');
  await button(page, 'Save').click();
  await page.locator('.value', { hasText: 'second' }).waitFor();
  expect(await root.get('own/k')).toBe('second');

  await saveWithOldToken('third');
  const refusal = page.waitForEvent('dialog').then((dialog) => dialog.dismiss());
  await login(page, 'root');
  await refusal;
  await button(page, 'Log in').waitFor();
  expect(await page.locator('textarea').inputValue()).toBe('third');
  page.once('dialog', (dialog) => void dialog.accept());
  await login(page, 'root');
  await button(page, 'Log out root').waitFor();
  await page.locator('.value', { hasText: 'second' }).waitFor();
  expect(await page.locator('textarea').count()).toBe(0);

  await page.getByRole('link', { name: 'watch' }).click();
  await page.getByText('Waiting for a change.').waitFor();
  await root.auth.addRole('another');
  await page.getByLabel('Key prefix').fill('own/');
  await page.getByLabel('Password').waitFor();
});
