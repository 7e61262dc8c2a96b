// A tree of 100 000 keys stays responsive. The test bounds the rows drawn and the CPU time of each
// main-thread task, which other processes on the machine do not affect.
import type { Browser } from 'playwright-core';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { op } from '../../src/client/kv/txn.ts';
import { launch, type Shown, show } from './browser.ts';

const KEYS = 100_000;
const PUTS_MAX = 100;
const TXNS_AT_ONCE = 20;
/** Beyond this browsers speak of a long task. */
const TASK_MS_MAX = 50;
const ROWS_DRAWN_MAX = 60;
/** Chromium's events about all that its threads do. */
const EVENTS = 'toplevel';
const TASK = 'ThreadControllerImpl::RunTask';
const PAGE_THREAD = 'CrRendererMain';

interface TraceEvent {
  readonly name: string;
  readonly pid: number;
  readonly tid: number;
  /** CPU time, in microseconds. */
  readonly tdur?: number;
  readonly args?: { readonly name?: string };
}

let browser: Browser;
let shown: Shown;

beforeAll(async () => {
  browser = await launch();
  shown = await show(browser);
  const keyOf = (i: number) =>
    i % 2 === 0 ? `flat/${String(i).padStart(6, '0')}` : `deep/${i % 500}/${i}`;
  const fill = async (from: number): Promise<void> => {
    const puts = Array.from({ length: PUTS_MAX }, (_, i) => op.put(keyOf(from + i), 'x'));
    const txn = shown.client.txn().do(...puts);
    await txn.commit();
  };
  for (let at = 0; at < KEYS; at += TXNS_AT_ONCE * PUTS_MAX) {
    await Promise.all(Array.from({ length: TXNS_AT_ONCE }, (_, i) => fill(at + i * PUTS_MAX)));
  }
});
afterAll(async () => {
  await shown.close();
  await browser.close();
});

it('the web UI loads and renders only the visible part of 100 000 keys, in short tasks', async () => {
  const page = await shown.open();
  let ranges = 0;
  page.on('request', (request) => {
    if (request.url().endsWith('/kv/range')) ranges++;
  });
  const rows = page.getByRole('treeitem');
  const tree = page.getByRole('tree');
  await browser.startTracing(page, { categories: [EVENTS] });
  await expect.poll(() => rows.allTextContents()).toEqual(['▸deep/50,000', '▸flat/50,000']);
  // Folders are jumped over.
  expect(ranges).toBeLessThan(5);

  await rows.last().click();
  const readOn = async () => {
    await tree.press('End');
    const texts = await rows.allTextContents();
    expect(texts.length).toBeLessThan(ROWS_DRAWN_MAX);
    return texts.at(-1);
  };
  await expect.poll(readOn, { timeout: 90_000, interval: 20 }).toBe('099998');
  await tree.hover();
  for (let i = 0; i < 10; i++) await page.mouse.wheel(0, -20_000);
  await tree.press('Home');

  const tasks = tasksOf(JSON.parse(String(await browser.stopTracing())));
  expect(tasks.length).toBeGreaterThan(100);
  expect(Math.max(...tasks)).toBeLessThan(TASK_MS_MAX);
});

/** The CPU time of each task of the page, in milliseconds. */
function tasksOf(trace: { readonly traceEvents: readonly TraceEvent[] }): readonly number[] {
  const isPage = ({ name, args }: TraceEvent) =>
    name === 'thread_name' && args?.name === PAGE_THREAD;
  const threads = trace.traceEvents.filter(isPage).map(({ pid, tid }) => `${pid} ${tid}`);
  return trace.traceEvents
    .filter(({ name, pid, tid }) => name === TASK && threads.includes(`${pid} ${tid}`))
    .map(({ tdur = 0 }) => tdur / 1000);
}
