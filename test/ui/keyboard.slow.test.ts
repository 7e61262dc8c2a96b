// The focus in the web UI, on a desk and on a phone.
import type { Page } from 'playwright-core';
import { afterAll, afterEach, expect, it } from 'vitest';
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
});

const focusOn = (page: Page, selector: string) => page.locator(`${selector}:focus`).waitFor();

it('each press of e focuses the text, which a phone does not capitalize', async () => {
  await client.put('k', 'value');
  const page = await shown.open('keys/k');
  await page.locator('.value').waitFor();
  for (const leave of [() => button(page, 'Value').click(), () => page.locator('h2').click()]) {
    await page.keyboard.press('e');
    await focusOn(page, 'textarea');
    await leave();
  }
  await page.keyboard.press('e');
  await focusOn(page, 'textarea');
  expect(await page.locator('textarea').getAttribute('autocapitalize')).toBe('none');
});

it("Delete's question focuses Cancel, and Escape gives the focus back", async () => {
  await client.put('k', 'value');
  const page = await shown.open('keys/k');
  await button(page, 'Delete').focus();
  for (const answer of ['Escape', 'Enter']) {
    await page.keyboard.press('Enter');
    await focusOn(page, '.sure button:text-is("Cancel")');
    await page.keyboard.press(answer);
    await focusOn(page, '.tabs > button:text-is("Delete")');
  }
  expect(await client.get('k')).toBe('value');
});

it('Enter opens the first result of a search, and leads from the name of a new key to its value', async () => {
  await client.put('a', 'one');
  await client.put('b', 'two');
  const page = await shown.open();
  await page.getByLabel('Key prefix').focus();
  await page.keyboard.type('b\n');
  await page.locator('.value', { hasText: 'two' }).waitFor();
  await focusOn(page, '.tree');
  await page.keyboard.press('n');
  await focusOn(page, '.pane input');
  await page.keyboard.type('c\nthree');
  await page.keyboard.press('Control+Enter');
  await expect.poll(() => client.get('c')).toBe('three');
});

it('in a narrow window, the arrow keys pass keys, Enter opens one, and Back returns to it', async () => {
  for (const key of ['a', 'b', 'c']) await client.put(key, `value of ${key}`);
  const page = await shown.open('', PHONE);
  await page.getByRole('treeitem', { name: 'c' }).waitFor();
  await page.getByRole('tree').focus();
  for (const key of ['ArrowDown', 'ArrowDown', 'Enter']) await page.keyboard.press(key);
  await page.locator('.value', { hasText: 'value of b' }).waitFor();
  await button(page, 'Back to the keys').press('Enter');
  await focusOn(page, '.tree');
  for (const key of ['ArrowDown', 'Enter']) await page.keyboard.press(key);
  await page.locator('.value', { hasText: 'value of c' }).waitFor();
});

it('a phone in landscape shows a value at its full height', async () => {
  await client.put('k', 'line\n'.repeat(20));
  const page = await shown.open('keys/k', { ...PHONE, viewport: { width: 780, height: 300 } });
  expect((await page.locator('.value').boundingBox())?.height).toBeGreaterThan(300);
});
