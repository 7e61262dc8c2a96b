// The web UI keeps the user's place across tabs, logins and refreshes.
import type { Page, Route } from 'playwright-core';
import { afterAll, afterEach, expect, it, onTestFinished } from 'vitest';
import { connect } from '../../src/client/client.ts';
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

const watching = (page: Page) => page.getByText('Waiting for a change.').waitFor();
const prefixOf = (page: Page) => page.getByLabel('Watch').getByLabel('Key prefix');

it('the watch goes on under other tabs, and its prefix is in the address', async () => {
  const page = await shown.open('watch');
  await prefixOf(page).fill('app/é');
  await watching(page);
  await client.put('other', '');
  await client.put('app/é1', '');
  await page.locator('.changes').getByRole('button', { name: 'app/é1' }).click();
  await page.getByRole('heading', { name: 'app/é1' }).waitFor();
  await client.put('app/é2', '');
  await page.goBack();
  await expectRows(page, ['app/é2', 'app/é1']);
  await page.getByRole('link', { name: 'leases' }).click();
  await page.getByRole('link', { name: 'watch' }).click();
  await expectRows(page, ['app/é2', 'app/é1']);
  await page.goto(`${shown.url}/ui/#watch`);
  await watching(page);
  await page.goBack();
  await expectRows(page, ['app/é2', 'app/é1']);
  await page.reload();
  await watching(page);
  expect(await prefixOf(page).inputValue()).toBe('app/é');
});

it('a typed address opens a key in any script, and every byte of a key survives a reload', async () => {
  for (const key of ['ключ/你好', 'é', '100%', 'a b#c']) {
    await client.put(key, `value of ${key}`);
    const page = await shown.open(`keys/${key}`);
    await page.locator('.value', { hasText: `value of ${key}` }).waitFor();
  }
  await client.put(Buffer.from('\xff%41', 'latin1'), 'binary');
  const page = await shown.open();
  await page.getByRole('treeitem', { name: '\\xff%41' }).click();
  await page.reload();
  await page.locator('.value', { hasText: 'binary' }).waitFor();
});

it('after a restart, the login form says why it is there, and the watch then continues', async () => {
  const server = await Server.start({ flags: ['--ext-ui', '--bcrypt-cost=4'] });
  onTestFinished(() => server.close());
  await using anonymous = connect(server.url);
  for (const name of ['root', 'other']) {
    await anonymous.auth.addUser(name, `${name}'s`);
    await anonymous.auth.grantRole(name, 'root');
  }
  await anonymous.auth.enable();
  await using root = connect(server.url, { username: 'root', password: "root's" });
  const page = await browser.newPage();
  onTestFinished(() => page.close());
  await page.goto(`${server.url}/ui/#watch/app/`);
  await login(page, 'root');
  await watching(page);
  await root.put('app/before', '');
  await expectRows(page, ['app/before']);

  const restart = async (): Promise<void> => {
    await server.stop();
    await server.start();
    await page.getByText('The login of root has expired, or the member has restarted.').waitFor();
  };
  await restart();
  await root.put('app/meanwhile', '');
  await login(page, 'root');
  await expectRows(page, ['app/meanwhile', 'app/before']);
  expect(await prefixOf(page).inputValue()).toBe('app/');
  await expect.poll(() => page.getByRole('alert').count()).toBe(0);

  await restart();
  await login(page, 'other');
  await watching(page);
  await expectRows(page, []);
});

it("another application's cookie named token does not log the user out", async () => {
  const { root, open } = await guardedMember(browser);
  const page = await open('leases');
  await button(page, 'Log out app').waitFor();
  await page.evaluate(`document.cookie = 'token=foreign; path=/'`);
  await page.getByRole('link', { name: 'watch' }).click();
  await watching(page);
  await root.put('own/k', 'second');
  await page.locator('.changes').getByRole('button', { name: 'own/k' }).click();
  await page.locator('.value', { hasText: 'second' }).waitFor();
  await root.put('own/k', 'third');
  await page.locator('.value', { hasText: 'third' }).waitFor();
});

it('a refresh of the tree undoes no click on a folder', async () => {
  for (const folder of ['a', 'b', 'c']) await client.put(`${folder}/in-${folder}`, '');
  const page = await shown.open();
  const row = (name: string) => page.getByRole('treeitem', { name });
  for (const folder of ['a', 'c']) {
    await row(`${folder}/`).click();
    await row(`in-${folder}`).waitFor();
  }
  // The refresh reads the open folders in order, and is held at the last one.
  const held = Promise.withResolvers<Route>();
  let isHeld = false;
  await page.route('**/kv/range', (route) => {
    if (isHeld || route.request().postDataJSON().key !== btoa('c/')) return route.continue();
    isHeld = true;
    return held.resolve(route);
  });
  await client.put('new', '');
  const route = await held.promise;
  await row('a/').click();
  await row('b/').click();
  await route.continue();
  await row('new').waitFor();
  const names = await page.locator('.row .name').allTextContents();
  expect(names).toEqual(['a/', 'b/', 'in-b', 'c/', 'in-c', 'new']);
});
