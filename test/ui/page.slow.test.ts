// The web UI with a mouse, with only a keyboard, on a phone, with and without permissions, and with
// keys and values that attempt script injection.
import type { Browser, Request, Route, WebSocketRoute } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { connect } from '../../src/client/client.ts';
import { AlarmAction, AlarmType } from '../../src/codec/gen/etcdserverpb.ts';
import { launch, login, PHONE, type Shown, show } from './browser.ts';

let browser: Browser;
let shown: Shown;

beforeAll(async () => {
  browser = await launch();
  shown = await show(browser);
});
afterAll(async () => {
  await shown.close();
  await browser.close();
});
afterEach(async () => {
  await shown.closeWindows();
  await shown.client.delete({ prefix: '' });
});

it('the web UI shows a key, its history, and live updates from other clients', async () => {
  const { client } = shown;
  await client.put('app/config', '{"port":1,"id":12345678901234567890}');
  await client.put('app/config', '{"port":2,"id":12345678901234567890}');
  const page = await shown.open();
  await page.getByRole('treeitem', { name: 'app/' }).click();
  await page.getByRole('treeitem', { name: 'config' }).click();
  const value = page.locator('.value');
  await expect
    .poll(() => value.textContent())
    .toBe('{\n  "port": 2,\n  "id": 12345678901234567890\n}');

  await page.getByRole('button', { name: 'History' }).click();
  await expect.poll(() => value.locator('del').textContent()).toBe('−   "port": 1,\n');
  expect(await value.locator('ins').textContent()).toBe('+   "port": 2,\n');
  expect(await page.locator('.versions button').allTextContents()).toEqual([
    'revision 3 · 36 B',
    'revision 2 · 36 B',
  ]);

  await client.put('app/config', Buffer.from([0xff, 0x41]));
  await page.getByRole('button', { name: 'Value' }).click();
  await expect.poll(() => value.textContent()).toMatch(/^000000 {2}ff 41 .* ·A$/);
  await client.delete('app/config');
  await page.getByText('This key does not exist.').waitFor();
});

it('the web UI works with only the keyboard', async () => {
  await shown.client.put('a/first', 'one');
  await shown.client.put('b', 'two');
  const page = await shown.open();
  const keys = page.keyboard;
  await page.getByRole('treeitem').first().waitFor();
  while ((await page.evaluate('document.activeElement.role')) !== 'tree') await keys.press('Tab');
  await keys.press('ArrowDown');
  await keys.press('ArrowRight');
  await page.getByRole('treeitem', { name: 'first' }).waitFor();
  await keys.press('ArrowRight');
  await page.getByText('one').waitFor();

  await keys.press('e');
  await page.locator('textarea:focus').waitFor();
  await keys.press('Control+A');
  await keys.type('changed');
  await keys.press('Control+Enter');
  await page.locator('.value', { hasText: 'changed' }).waitFor();
  expect(await shown.client.get('a/first')).toBe('changed');

  await keys.press('n');
  await page.locator('input:focus').waitFor();
  await keys.press('Control+A');
  await keys.type('c/new');
  await keys.press('Tab');
  await keys.type('three');
  await keys.press('Control+Enter');
  await page.getByRole('treeitem', { name: 'c/' }).waitFor();
  expect(await shown.client.get('c/new')).toBe('three');

  await keys.press('/');
  await keys.type('b');
  await expect.poll(() => page.getByRole('treeitem').allTextContents()).toEqual(['b']);
});

it('the web UI does not silently overwrite a concurrent change', async () => {
  const { client } = shown;
  await client.put('shared', 'theirs');
  const page = await shown.open('keys/shared');
  await page.getByRole('button', { name: 'Edit' }).click();
  await page.getByLabel('Value', { exact: true }).fill('mine');
  await client.put('shared', 'theirs, later');
  await page.getByText('The key was modified while you were editing.').waitFor();
  await page.getByRole('button', { name: 'Save' }).click();
  await page.getByText('not saved').waitFor();
  expect(await client.get('shared')).toBe('theirs, later');
  await page.getByRole('button', { name: 'Overwrite' }).click();
  await expect.poll(() => client.get('shared')).toBe('mine');

  await page.getByRole('button', { name: 'Delete' }).click();
  expect(await client.get('shared')).toBe('mine');
  await page.getByRole('button', { name: 'Delete' }).click();
  await page.getByText('This key does not exist.').waitFor();
  expect(await client.get('shared')).toBe(null);
});

it('the web UI preserves line breaks and binary values when editing', async () => {
  const { client } = shown;
  const page = await shown.open();
  const values = { dos: 'a\r\nb', mixed: 'a\r\nb\nc', bytes: Buffer.from([0xff, 0x0a]) };
  for (const [key, value] of Object.entries(values)) {
    await client.put(key, value);
    await page.getByRole('treeitem', { name: key }).click();
    await page.getByRole('button', { name: 'Edit' }).click();
    await page.getByRole('button', { name: 'Save' }).click();
    await expect.poll(async () => (await client.find(key))?.version).toBe(2);
    expect((await client.find(key))?.bytes).toEqual(Buffer.from(value));
  }
  // An unfinished edit survives viewing the value.
  await page.getByRole('treeitem', { name: 'dos' }).click();
  await page.getByRole('button', { name: 'Edit' }).click();
  await page.getByLabel(/^Value/).fill('begun');
  await page.getByRole('button', { name: 'Value' }).click();
  await page.getByRole('button', { name: 'Edit' }).click();
  expect(await page.getByLabel(/^Value/).inputValue()).toBe('begun');
});

it('the web UI reports an unreachable member, and recovers when it is back', async () => {
  await shown.client.put('a', 'b');
  const page = await shown.open();
  await page.getByRole('treeitem', { name: 'a' }).waitFor();
  await page.context().setOffline(true);
  await page.getByText('unreachable').waitFor();
  await shown.client.put('later', 'c');
  await page.context().setOffline(false);
  await page.getByText('healthy').waitFor();
  await page.getByRole('treeitem', { name: 'later' }).waitFor();
});

it('the web UI shows a key that is written while its first status request is pending', async () => {
  await shown.client.put('a', 'b');
  const page = await shown.open();
  const held: Route[] = [];
  await page.route('**/maintenance/status', (route) => void held.push(route));
  await page.reload();
  await page.getByRole('treeitem', { name: 'a' }).waitFor();
  await shown.client.put('later', 'c');
  await page.route('**/maintenance/status', (route) => route.continue());
  // A request from before the reload may be gone.
  await Promise.allSettled(held.map((route) => route.continue()));
  await page.getByRole('treeitem', { name: 'later' }).waitFor();
});

it('the web UI shows "Waiting for a change" only once its watch is open, and misses no event on reconnect', async () => {
  const page = await shown.open();
  const sockets: WebSocketRoute[] = [];
  const requests: string[] = [];
  await page.routeWebSocket('**/v3/watch?*', (socket) => {
    sockets.push(socket);
    socket.onMessage((request) => requests.push(String(request)));
  });
  const connectNext = async () => {
    await expect.poll(() => requests.length).toBe(1);
    const socket = sockets.pop();
    socket?.connectToServer().send(String(requests.pop()));
    return socket;
  };
  await page.reload();
  await page.getByRole('link', { name: 'watch' }).click();
  await expect.poll(() => requests.length).toBe(1);
  expect(await page.getByText('Waiting for a change.').count()).toBe(0);
  const first = await connectNext();
  await page.getByText('Waiting for a change.').waitFor();

  await first?.close();
  await page.getByText('no connection').waitFor();
  await shown.client.put('meanwhile', 'x');
  await connectNext();
  await page.getByText('meanwhile').waitFor();
});

it('the web UI live-updates a key last modified before a compaction, without a compacted-watch error', async () => {
  const { client } = shown;
  await client.put('old', 'first');
  await client.put('other', '1');
  await client.compact((await client.put('other', '2')).revision);
  const page = await shown.open('leases');
  const received: string[] = [];
  page.on('websocket', (socket) =>
    socket.on('framereceived', ({ payload }) => received.push(String(payload))),
  );
  await page.goto(`${shown.url}/ui/#keys/old`);
  await expect.poll(() => received.length).toBeGreaterThan(0);
  await client.put('old', 'second');
  await page.locator('.value', { hasText: 'second' }).waitFor();
  expect(received.join()).not.toContain('compact_revision');
});

describe('with auth enabled, the web UI', () => {
  const SECRET = /secret/;
  let guarded: Shown;

  beforeAll(async () => {
    guarded = await show(browser);
    const { client } = guarded;
    await client.put('mine/a', 'my value');
    await client.put('others/secret', 'secret value');
    await client.put('one', '1');
    await client.put('one more', '2');
    for (const user of ['root', 'reader', 'nobody']) await client.auth.addUser(user, `${user}'s`);
    for (const role of ['root', 'readers']) await client.auth.addRole(role);
    await client.auth.grantPermission('readers', 'read', { prefix: 'mine/' });
    await client.auth.grantPermission('readers', 'read', 'one');
    await client.auth.grantRole('root', 'root');
    await client.auth.grantRole('reader', 'readers');
    await client.auth.enable();
  });
  afterEach(() => guarded.closeWindows());
  afterAll(() => guarded.close());

  it('shows only the keys that the user may read', async () => {
    const page = await guarded.open();
    // The page keeps polling. A body cannot be read once its window has closed, so the test stops
    // listening and awaits every body before it ends.
    const bodies: Promise<string | undefined>[] = [];
    const record = (request: Request) => {
      bodies.push(request.response().then((response) => response?.text()));
    };
    page.on('requestfinished', record);
    await login(page, 'reader', 'guessed');
    await page.getByText('authentication failed').waitFor();
    await login(page, 'reader');
    await page.getByRole('treeitem').first().waitFor();
    const rows = page.getByRole('treeitem');
    await expect.poll(() => rows.allTextContents()).toEqual(['▸mine/1', 'one']);

    await page.goto(`${guarded.url}/ui/#keys/${encodeURIComponent('others/secret')}`);
    await page.getByText('permission denied').first().waitFor();
    await page.getByRole('link', { name: 'watch' }).click();
    await page.getByText('Waiting for a change.').waitFor();
    const root = connect(guarded.url, { username: 'root', password: "root's" });
    await root.put('others/secret', 'secret again');
    await root.put('mine/a', 'changed');
    await root.close();
    await page.getByText('changed').waitFor();
    expect(await page.locator('.changes').textContent()).not.toMatch(SECRET);
    page.off('requestfinished', record);
    const told = await Promise.all(bodies);
    expect(told.join()).toContain(btoa('mine/a'));
    expect(told.join()).not.toContain(btoa('others/secret'));
  });

  it('stays logged in when a request from before the login is refused late', async () => {
    const page = await guarded.open();
    await page.goto('about:blank');
    const held: Route[] = [];
    await page.route('**/maintenance/status', (route) => void held.push(route));
    await page.goto(`${guarded.url}/ui/`);
    await login(page, 'root');
    await page.getByRole('button', { name: 'Log out root' }).waitFor();
    const refusal = page.waitForResponse('**/maintenance/status');
    await held[0]?.continue();
    expect(await (await refusal).text()).toContain('user name is empty');
    await page.getByRole('link', { name: 'watch' }).click();
    await page.getByText('Waiting for a change.').waitFor();
  });

  it('shows no keys without read permission, and clears the session on logout', async () => {
    const page = await guarded.open();
    await login(page, 'nobody');
    await page.getByText('You do not have permission to read any keys.').waitFor();
    await page.getByRole('button', { name: 'Log out nobody' }).click();
    await login(page, 'root');
    const rows = page.getByRole('treeitem');
    await expect
      .poll(() => rows.allTextContents())
      .toEqual(['▸mine/1', 'one', 'one more', '▸others/1']);
    await page.reload();
    await page.getByRole('treeitem').first().waitFor();
    await page.getByRole('button', { name: 'Log out root' }).click();
    await page.reload();
    await page.getByLabel('Password').waitFor();
    expect(await page.evaluate('document.cookie + sessionStorage.length')).toBe('0');
  });
});

it('the web UI renders keys and values as text, never as HTML', async () => {
  const { client } = shown;
  const attack = `<img src=x onerror="document.title='run'"><script>document.title='run'</script>`;
  const lease = await client.lease(60);
  await client.put(attack, attack, { lease });
  await client.put(attack, JSON.stringify({ [attack]: attack }), { lease });
  const page = await shown.open(`keys/${encodeURIComponent(attack)}`);
  const isText = async () => {
    await page.getByText("document.title='run'").first().waitFor();
    expect(await page.locator('img, script:not([src])').count()).toBe(0);
    expect(await page.title()).toBe('etcd');
  };
  await isText();
  for (const view of ['History', 'Edit']) {
    await page.getByRole('button', { name: view }).click();
    await isText();
  }
  await page.getByRole('link', { name: 'leases' }).click();
  await isText();
  await page.getByRole('link', { name: 'watch' }).click();
  await page.getByText('Waiting for a change.').waitFor();
  await client.put(attack, attack);
  await isText();
  // Were there a way in, nothing would run.
  await page.evaluate(`
    const script = document.createElement('script');
    script.append("document.title = 'run'");
    document.head.append(script);
  `);
  expect(await page.title()).toBe('etcd');
  await lease.revoke();
});

it('the web UI shows the cluster, its request rates and its problems', async () => {
  const { client } = shown;
  const [member] = await client.cluster.members();
  const page = await shown.open('cluster');
  const row = page.getByRole('row').last();
  await expect.poll(() => row.textContent()).toContain(`(this one)${member?.id}leader`);
  const write = async () => {
    await client.put('a', 'b');
    return page.getByText('Requests per second').count();
  };
  await expect.poll(write).toBe(1);
  await page.locator('.facts div', { hasText: 'Put' }).waitFor();
  const { revision } = await client.put('a', 'c');
  await page.getByText(`rev ${revision}`).waitFor();
  await client.rpc.alarm({ action: AlarmAction.ACTIVATE, alarm: AlarmType.NOSPACE });
  await page.getByRole('alert').getByText('Alarm NOSPACE').waitFor();
  for (const alarm of await client.maintenance.alarms()) await client.maintenance.disarm(alarm);
});

it('the web UI lists leases with their TTLs, and revokes them', async () => {
  const { client } = shown;
  const lease = await client.lease(600);
  await client.put('session', 'x', { lease });
  const page = await shown.open('leases');
  const row = page.getByRole('row').last();
  await expect.poll(() => row.textContent()).toMatch(/\d+ of 600 ssession/);
  await row.getByRole('button', { name: 'Revoke' }).click();
  await row.getByText('Deletes 1 key.').waitFor();
  expect(await client.get('session')).toBe('x');
  await row.getByRole('button', { name: 'Revoke' }).click();
  await page.getByText('There are no leases.').waitFor();
  expect(await client.get('session')).toBe(null);
});

it('the web UI fits on a phone', async () => {
  const key = `long/${'name-'.repeat(30)}`;
  await shown.client.put(key, 'x'.repeat(500));
  const page = await shown.open('', PHONE);
  const fits = async () => {
    const boxes = `[...document.querySelectorAll('html, main, .pane, .tree')]`;
    const tooWide = `${boxes}.filter((one) => one.scrollWidth > one.clientWidth).length`;
    expect(await page.evaluate(tooWide)).toBe(0);
  };
  await page.getByRole('treeitem', { name: 'long/' }).tap();
  await fits();
  await page.getByRole('treeitem', { name: 'name-' }).tap();
  await page.getByText('xxx').waitFor();
  await fits();
  expect(await page.getByRole('tree').isVisible()).toBe(false);
  await page.getByRole('button', { name: 'Back to the keys' }).tap();
  await page.getByRole('tree').waitFor();
  for (const view of ['watch', 'leases', 'cluster']) {
    await page.getByRole('link', { name: view }).tap();
    await page.getByLabel(view).last().waitFor();
    await fits();
  }
});
