// The web UI changes only what the user saw and meant. Each test checks the store itself.
import type { Page, Route } from 'playwright-core';
import { afterAll, afterEach, expect, it, onTestFinished } from 'vitest';
import { connect } from '../../src/client/client.ts';
import { button, launch, PHONE, show } from './browser.ts';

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
  for (const { id } of await leases()) await client.rpc.leaseRevoke({ id });
});

const leases = async () => (await client.rpc.leaseLeases()).leases;
const editor = (page: Page) => page.locator('textarea');

async function expectStored(key: string, value: string | Buffer): Promise<void> {
  await expect.poll(async () => (await client.find(key))?.bytes).toEqual(Buffer.from(value));
}

async function edit(key: string, device?: typeof PHONE): Promise<Page> {
  const page = await shown.open(`keys/${key}`, device);
  await button(page, 'Edit').click();
  await editor(page).waitFor();
  return page;
}

async function beginNew(page: Page, key: string, ttl = '0'): Promise<void> {
  await button(page, 'New').click();
  await page.getByLabel('New key').getByLabel('Key', { exact: true }).fill(key);
  await page.getByLabel('Expires after').fill(ttl);
}

async function paste(page: Page, text: string): Promise<void> {
  await page.context().grantPermissions(['clipboard-write']);
  await page.evaluate(`navigator.clipboard.writeText(${JSON.stringify(text)})`);
  await editor(page).press('Control+V');
}

it('Delete names its key while a folder is highlighted, and a double click does not confirm', async () => {
  await client.put('first', '1');
  await client.put('folder/a', '2');
  const page = await shown.open('keys/first');
  await page.getByRole('treeitem', { name: 'folder/' }).click();
  await button(page, 'Delete').click();
  await page.getByText('Delete the key first?').waitFor();
  await button(page, 'Delete').dispatchEvent('click', { detail: 2 });
  await button(page, 'Cancel').click();
  expect(await client.count({ prefix: '' })).toBe(2);
  await button(page, 'Delete').click();
  await button(page, 'Delete').click();
  await page.getByText('This key does not exist.').waitFor();
  expect([await client.get('first'), await client.get('folder/a')]).toEqual([null, '2']);
});

it('Delete and Revoke fail if the key or lease has changed since the question', async () => {
  const lease = await client.lease(600);
  await client.put('k', 'seen', { lease });
  const page = await shown.open('keys/k');
  await button(page, 'Delete').click();
  await client.put('k', 'unseen', { lease });
  await page.locator('.value', { hasText: 'unseen' }).waitFor();
  await button(page, 'Delete').click();
  await page.getByText('not deleted: the key was modified').waitFor();
  await expectStored('k', 'unseen');

  await page.getByRole('link', { name: 'leases' }).click();
  await button(page, 'Revoke').click();
  await client.put('later', 'v', { lease });
  await button(page, 'Revoke').click();
  await page.getByText('not revoked: the lease has new keys').waitFor();
  await expectStored('later', 'v');
});

it('an edited key whose lease has expired returns only with a TTL that the user gives', async () => {
  await using holder = connect(shown.url);
  await holder.put('leader', 'a', { lease: await holder.lease(5) });
  const page = await edit('leader');
  await editor(page).fill('b');
  // A closed client stops renewing its lease, and does not revoke it.
  await holder.close();
  await page.getByText('The key and its lease are gone.').waitFor();
  expect(await button(page, 'Overwrite').count()).toBe(0);
  await button(page, 'Save').click();
  await button(page, 'Create again').click();
  await page.locator('input:focus:invalid').waitFor();
  expect(await client.get('leader')).toBe(null);
  await page.getByLabel('Expires after').fill('500');
  await button(page, 'Create again').click();
  await expectStored('leader', 'b');
  expect(await leases()).toEqual([{ id: (await client.find('leader'))?.lease }]);
});

it('Overwrite saves with one click and keeps the lease that the key has now', async () => {
  await client.put('k', 'a');
  const page = await edit('k');
  await editor(page).fill('mine');
  const lease = await client.lease(600);
  await client.put('k', 'theirs', { lease });
  await page.getByText('It now has a new lease.').waitFor();
  await button(page, 'Overwrite').click();
  await expectStored('k', 'mine');
  expect((await client.find('k'))?.lease).toBe(lease.id);
});

it('Overwrite applies only to the version whose difference the banner shows', async () => {
  await client.put('k', 'first');
  const page = await edit('k');
  await editor(page).fill('mine');
  const added = () => page.getByLabel('Conflict').locator('ins').textContent();
  await client.put('k', 'second');
  await page.getByRole('alert').getByText('The key was modified').waitFor();
  expect(await added()).toBe('+ second\n');

  // The next change arrives while the request is on its way.
  const overtake = async (route: Route): Promise<void> => {
    await client.put('k', 'third');
    await route.continue();
  };
  await page.route('**/kv/txn', overtake, { times: 1 });
  await button(page, 'Overwrite').click();
  await page.getByText('not saved: the key was modified').waitFor();
  await page.getByRole('alert').getByText('changed again').waitFor();
  expect([await added(), await button(page, 'Overwrite').isDisabled()]).toEqual([
    '+ second\n',
    true,
  ]);

  await button(page, 'Show the latest change').click();
  await expect.poll(added).toBe('+ third\n');
  await client.put('k', 'fourth');
  await page.getByRole('alert').getByText('changed again').waitFor();
  await button(page, 'Overwrite').click({ force: true });
  await button(page, 'Show the latest change').click();
  await expect.poll(added).toBe('+ fourth\n');
  expect(await client.get('k')).toBe('fourth');
  await button(page, 'Overwrite').click();
  await expectStored('k', 'mine');
});

it.each([
  ['changed', () => client.put('k', 'theirs'), 'theirs'],
  ['deleted', () => client.delete('k'), null],
])(
  'a key or a tap that is meant for Save only saves, if the key has just been %s',
  async (_, change, left) => {
    for (const isTap of [false, true]) {
      await client.put('k', 'first');
      const page = await edit('k', PHONE);
      await editor(page).fill('mine');
      const { x = 0, y = 0 } = (await button(page, 'Save').boundingBox()) ?? {};
      await change();
      await page.getByLabel('Conflict').waitFor();
      if (isTap) {
        // The pane may have moved, but no part of the banner has come to that place.
        const banner = await page.getByLabel('Conflict').getByRole('button').boundingBox();
        expect(banner?.y).toBeGreaterThan(y + 80);
        await page.touchscreen.tap(x + 20, y + 5);
        await button(page, 'Save').tap();
      } else {
        await page.keyboard.press('Tab');
        await page.keyboard.press('Enter');
        await page.getByText('not saved').waitFor();
        await page.locator('button.main:focus').waitFor();
      }
      await page.getByText('not saved: the key was modified').waitFor();
      expect(await client.get('k')).toBe(left);
    }
  },
);

it('"Create again" offers a TTL of 0 only if the deleted version had no lease', async () => {
  await client.put('k', 'first');
  const page = await edit('k');
  const ttl = () => page.getByLabel('Expires after').inputValue();
  await client.delete('k');
  await expect.poll(ttl).toBe('0');
  const lease = await client.lease(600);
  await client.put('k', 'theirs', { lease });
  await lease.revoke();
  await page.getByText('The key and its lease are gone.').waitFor();
  expect(await ttl()).toBe('');
});

it('Delete says so if History shows an older version than the one that it deletes', async () => {
  const first = await client.put('k', 'first');
  const page = await shown.open('keys/k');
  await button(page, 'History').click();
  await page.getByRole('button', { name: `revision ${first.revision} ` }).click();
  await button(page, 'Delete').click();
  expect(await page.locator('.sure').textContent()).not.toContain('newer');
  await button(page, 'Cancel').click();
  const { revision } = await client.put('k', 'unseen');
  await page.getByRole('button', { name: `revision ${revision} ` }).waitFor();
  await button(page, 'Delete').click();
  await page.getByText(`a newer version than the one shown: revision ${revision}.`).waitFor();
});

it.each([
  ['CRLF', 'à\r\nb\r\n'],
  ['mixed line breaks', 'a\r\nb\nc\r'],
])('copy, cut and paste within a value with %s keep its bytes', async (_, value) => {
  await client.put('k', value);
  const page = await edit('k');
  for (const keys of ['A', 'C', 'V', 'A', 'X', 'V', 'V'])
    await editor(page).press(`Control+${keys}`);
  await button(page, 'Save').click();
  await expectStored('k', value + value);
});

it('Undo and Redo restore the line breaks that a paste has changed, and the text before Indent', async () => {
  await client.put('k', '[1,\r\n2]');
  const page = await edit('k');
  const shownAs = async () => [
    await page.locator('label:has(textarea)').evaluate((label) => label.firstChild?.textContent),
    await editor(page).inputValue(),
  ];
  const first = ['Value (CRLF line endings)', '[1,\n2]'];
  await editor(page).press('Control+A');
  await paste(page, '[3,\n4]');
  await expect.poll(shownAs).toEqual(['Value', '[3,\n4]']);
  await page.keyboard.type('x');
  for (const [keys, expected] of [
    ['Z', ['Value', '[3,\n4]']],
    ['Z', first],
    ['Shift+Z', ['Value', '[3,\n4]']],
    ['Z', first],
  ]) {
    await editor(page).press(`Control+${keys}`);
    await expect.poll(shownAs).toEqual(expected);
  }
  await button(page, 'Indent').click();
  await page.locator('textarea:focus').waitFor();
  await page.keyboard.press('Control+Z');
  await button(page, 'Save').click();
  await expect.poll(async () => (await client.find('k'))?.version).toBe(2);
  await expectStored('k', '[1,\r\n2]');
});

it('an old value that is copied in History replaces a binary one exactly', async () => {
  const { revision } = await client.put('k', 'disabled');
  await client.put('k', Buffer.from([0, 1, 0xff]));
  const page = await shown.open('keys/k');
  await button(page, 'History').click();
  await page.getByRole('button', { name: `revision ${revision} ` }).click();
  for (const name of ['Contents', 'Copy', 'Edit']) await button(page, name).click();
  for (const key of ['A', 'V', 'Enter']) await editor(page).press(`Control+${key}`);
  await expectStored('k', 'disabled');
});

it('dropped text with CRLF lands where it is dropped, and replaces no selection', async () => {
  await client.put('k', 'first\nlast');
  const page = await edit('k');
  await editor(page).press('Control+A');
  const { x = 0, y = 0 } = (await editor(page).boundingBox()) ?? {};
  const data = { items: [{ mimeType: 'text/plain', data: 'X\r\nY' }], dragOperationsMask: 1 };
  const browserInput = await page.context().newCDPSession(page);
  for (const type of ['dragEnter', 'dragOver', 'drop'] as const) {
    await browserInput.send('Input.dispatchDragEvent', { type, x: x + 300, y: y + 200, data });
  }
  await page.getByText('is a carriage return').waitFor();
  await button(page, 'Save').click();
  await expectStored('k', 'first\nlastX\r\nY');
});

it('Save fails if a new store has another value at the same revision', async () => {
  const own = await show(browser);
  onTestFinished(() => own.close());
  const first = await own.client.put('k', 'old');
  const page = await own.open('keys/k');
  await button(page, 'Edit').click();
  await editor(page).fill('mine');
  await own.replace();
  expect((await own.client.put('k', 'new')).revision).toBe(first.revision);
  await page.getByLabel('Conflict').waitFor();
  await button(page, 'Save').click();
  await page.getByText('not saved').waitFor();
  expect(await own.client.get('k')).toBe('new');
});

it('the error of a failed Delete or Save goes away when the user carries on', async () => {
  await client.put('k', 'first');
  const page = await shown.open('keys/k');
  await button(page, 'Delete').click();
  await client.put('k', 'second');
  await page.locator('.value', { hasText: 'second' }).waitFor();
  await button(page, 'Delete').click();
  await page.getByText('not deleted').waitFor();
  await button(page, 'Edit').click();
  await button(page, 'base64').click();
  await page.getByLabel('Value (base64)').fill('!');
  await button(page, 'Save').click();
  await page.getByText('not valid base64').waitFor();
  await editor(page).fill(btoa('third'));
  await page.getByText('not valid base64').waitFor({ state: 'detached' });
  await button(page, 'Save').click();
  await editor(page).waitFor({ state: 'detached' });
  expect(await page.getByRole('alert').count()).toBe(0);
});

it('the editor stores pasted line breaks as they are, and keeps a lone CR', async () => {
  const page = await shown.open();
  for (const [key, text] of Object.entries({
    dos: 'à\r\nb\r\n',
    mixed: 'a\r\nb\nc\r',
    lf: 'a\nb',
  })) {
    await beginNew(page, key);
    await paste(page, text);
    await page.keyboard.type('!');
    await button(page, 'Save').click();
    await expectStored(key, `${text}!`);
    await page.getByRole('heading', { name: key }).waitFor();
  }
  await client.put('lone', 'a\rb');
  await page.getByRole('treeitem', { name: 'lone' }).click();
  await page.getByRole('heading', { name: 'lone' }).waitFor();
  await button(page, 'Edit').click();
  await editor(page).press('End');
  await page.keyboard.type('c');
  await button(page, 'Save').click();
  await expectStored('lone', 'a\rbc');
});

it('the editor creates a binary value, and explains bad base64', async () => {
  const page = await shown.open();
  await beginNew(page, 'binary');
  await button(page, 'base64').click();
  await page.getByLabel('Value (base64)').fill('not base64!');
  await button(page, 'Save').click();
  await page.getByText('the value is not valid base64').waitFor();
  expect(await client.get('binary')).toBe(null);
  await editor(page).fill('/wAN');
  await button(page, 'base64').click();
  await page.getByText('the value is not text').waitFor();
  await button(page, 'Save').click();
  await expectStored('binary', Buffer.from([0xff, 0, 0x0d]));
});

it('a slow save shows progress, and a repeated one makes no second lease', async () => {
  const page = await shown.open();
  const held: Route[] = [];
  await page.route('**/lease/grant', (route) => void held.push(route));
  await beginNew(page, 'k', '600');
  await editor(page).fill('v');
  await button(page, 'Save').dblclick();
  await editor(page).press('Control+Enter');
  await button(page, 'Saving…').waitFor();
  await page.unroute('**/lease/grant');
  await expectStored('k', 'v');
  expect(held).toHaveLength(1);
  expect(await leases()).toHaveLength(1);
});

it('a failed creation leaves no lease, but one whose response was lost keeps its key', async () => {
  await client.put('taken', 'theirs');
  const page = await shown.open();
  await beginNew(page, 'taken', '600');
  await editor(page).fill('v');
  await button(page, 'Save').click();
  await page.getByText('not saved: the key already exists').waitFor();
  expect(await leases()).toEqual([]);

  const loseResponse = async (route: Route): Promise<void> => {
    await route.fetch();
    await route.abort();
  };
  await page.getByLabel('New key').getByLabel('Key', { exact: true }).fill('free');
  await page.route('**/lease/grant', loseResponse, { times: 1 });
  await page.route('**/lease/revoke', (route) => route.abort(), { times: 1 });
  await button(page, 'Save').click();
  await page.getByText('cannot reach the member', { exact: true }).waitFor();
  expect(await leases()).toHaveLength(1);

  await page.route('**/kv/txn', loseResponse, { times: 1 });
  await button(page, 'Save').click();
  await page.getByText('the change may have been applied').waitFor();
  await expectStored('free', 'v');
  expect(await leases()).toEqual([{ id: (await client.find('free'))?.lease }]);
});

it('leaving a changed draft needs a confirmation, and leaving an unchanged one does not', async () => {
  await client.put('a', '1');
  await client.put('b', '2');
  const page = await edit('b');
  const questions: string[] = [];
  let agrees = false;
  page.on('dialog', (dialog) => {
    questions.push(dialog.type());
    void (agrees ? dialog.accept() : dialog.dismiss());
  });
  await page.getByRole('treeitem', { name: 'a' }).click();
  await page.getByRole('heading', { name: 'a' }).waitFor();
  expect(questions).toEqual([]);

  await button(page, 'Edit').click();
  await editor(page).fill('draft');
  const ways = [
    () => page.getByRole('treeitem', { name: 'b' }).click(),
    () => page.getByRole('link', { name: 'watch' }).click(),
    () => button(page, 'New').click(),
    () => page.evaluate('history.back()'),
    () => editor(page).press('Escape'),
    () => button(page, 'Cancel').click(),
    () => page.evaluate('location.reload()'),
  ];
  for (const [i, leave] of ways.entries()) {
    await leave();
    await expect.poll(() => questions.length).toBe(i + 1);
    expect(await editor(page).inputValue()).toBe('draft');
    expect(await page.evaluate('location.hash')).toBe('#keys/a');
    expect(await page.getByRole('treeitem', { selected: true }).textContent()).toBe('a');
  }
  agrees = true;
  await page.getByRole('treeitem', { name: 'b' }).click();
  await page.getByRole('heading', { name: 'b' }).waitFor();
  expect(questions).toHaveLength(ways.length + 1);
  await expectStored('a', '1');
});
