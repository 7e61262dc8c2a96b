// Starts Chromium and members of this build that serve the web UI. An unexpected error in the page
// fails the test.
import {
  type Browser,
  type BrowserContext,
  type BrowserContextOptions,
  chromium,
  type Locator,
  type Page,
} from 'playwright-core';
import { expect, onTestFinished } from 'vitest';
import { connect, type EtcdClient } from '../../src/client/client.ts';
import { Program } from '../support/program.ts';

export const PHONE = { viewport: { width: 390, height: 780 }, hasTouch: true, isMobile: true };
const DESK = { viewport: { width: 1280, height: 760 } };

export function launch(args: string[] = []): Promise<Browser> {
  const { CHROMIUM = '/usr/bin/chromium' } = process.env;
  return chromium.launch({ executablePath: CHROMIUM, args });
}

export function button(page: Page, name: string): Locator {
  return page.getByRole('button', { name, exact: true });
}

export async function login(page: Page, user: string, password = `${user}'s`): Promise<void> {
  await page.getByLabel('User').fill(user);
  await page.getByLabel('Password').fill(password);
  await page.getByLabel('Password').press('Enter');
}

export interface Shown {
  readonly url: string;
  readonly client: EtcdClient;
  /** A browser window of its own; `at` is what follows the `#`. */
  open(at?: string, how?: BrowserContextOptions): Promise<Page>;
  /** Kills the member, and starts an empty one on its port. */
  replace(): Promise<void>;
  /** Closes the windows. Rejects when one has met an error. */
  closeWindows(): Promise<void>;
  /** Also ends the member. */
  close(): Promise<void>;
}

/** `flags` are for `dev`. */
export async function show(browser: Browser, flags: readonly string[] = []): Promise<Shown> {
  const dev = [process.execPath, '--no-warnings', 'dist/etcd.js', 'dev', '--behave-as=etcd-node'];
  let program = new Program([...dev, '--port=0', ...flags]);
  await program.saw('/ui/\n');
  const [, url = ''] = /(http:\S+)\/ui\//.exec(program.output) ?? [];
  const client = connect(url);
  const contexts: BrowserContext[] = [];
  const errors: string[] = [];
  const closeWindows = async (): Promise<void> => {
    for (const context of contexts.splice(0)) await context.close();
    if (errors.length > 0) throw new Error(`in the page: ${errors.splice(0).join('\n')}`);
  };
  return {
    url,
    client,
    async open(at = '', how = DESK) {
      const context = await browser.newContext(how);
      contexts.push(context);
      // A loaded page's first route may miss the next requests, so interception is on from the start.
      await context.route('**/never', (route) => route.abort());
      const page = await context.newPage();
      page.on('pageerror', (error) => errors.push(String(error)));
      await page.goto(`${url}/ui/#${at}`);
      return page;
    },
    async replace() {
      await program.close();
      program = new Program([...dev, `--port=${new URL(url).port}`, ...flags]);
      await program.saw('/ui/\n');
    },
    closeWindows,
    async close() {
      await closeWindows();
      await client.close();
      await program.stop();
      await program.close();
    },
  };
}

/** Starts a member with auth, on which `app` may read `seen/`, and read and write `own/`. */
export async function guardedMember(browser: Browser, flags: readonly string[] = []) {
  const guarded = await show(browser, ['--bcrypt-cost=4', ...flags]);
  onTestFinished(() => guarded.close());
  const { auth } = guarded.client;
  for (const name of ['root', 'app']) {
    await auth.addUser(name, `${name}'s`);
    await auth.addRole(name);
    await auth.grantRole(name, name);
  }
  await auth.grantPermission('app', 'read', { prefix: 'seen/' });
  await auth.grantPermission('app', 'readwrite', { prefix: 'own/' });
  await auth.enable();
  const root = connect(guarded.url, { username: 'root', password: "root's" });
  onTestFinished(() => root.close());
  await root.put('own/k', 'first');
  const open = async (at: string): Promise<Page> => {
    const page = await guarded.open(at);
    await login(page, 'app');
    return page;
  };
  return { root, open };
}

/** The rows of the Watch tab without their times, newest first. */
export function expectRows(page: Page, rows: readonly unknown[]): Promise<void> {
  const texts = () => page.locator('.changes li > :nth-child(2)').allTextContents();
  return expect.poll(texts).toEqual(rows);
}
