// The HTML and JUnit results of a Patroni scenario, as Chromium reads them.

import type { Browser, Page } from 'playwright-core';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { pageOf as checkPageOf } from '../../src/lab/check/report/page.ts';
import { pageOf } from '../../src/lab/scenario/page.ts';
import { junitOf, type Result } from '../../src/lab/scenario/result.ts';
import {
  DEMANDS,
  END_MS,
  FAILOVER,
  finalOf,
  recordOf,
  resultOf,
  SPLIT,
  trialOf,
} from '../support/lab-result.ts';
import { launch, PHONE } from './browser.ts';

const EXPECT = ['no-lost-writes', 'one-primary', 'replicas-rejoin'];
const HOSTILE = `</td></style>]]><!-- "'><script>f()</script><img src=x onerror=f()>&lt;`;

let browser: Browser;
beforeAll(async () => {
  browser = await launch();
});
afterAll(() => browser.close());

/** Without the page's policy, which would hide a failure to escape. */
async function open(result: Result, how = {}): Promise<{ page: Page; requests: string[] }> {
  const page = await browser.newPage({ bypassCSP: true, offline: true, ...how });
  const requests: string[] = [];
  page.on('request', (request) => requests.push(request.url()));
  await page.setContent(pageOf(result));
  return { page, requests };
}

function splitBrain(text = 'Patroni is frozen'): Result {
  const record = recordOf(SPLIT);
  record.faults.push({ action: 'freeze', text, targets: ['pg1'], fromMs: 2000, toMs: 30_000 });
  record.messages.push({ atMs: 20_000, source: 'pg2', text });
  return resultOf(record, finalOf(record, 'pg2'), EXPECT);
}

/** The seconds that a bar covers on the screen. */
async function spanOf(page: Page, lane: string, bar: string): Promise<number[]> {
  const track = must(await page.locator('.axis').boundingBox(), 'an axis');
  const box = must(await page.getByLabel(lane).locator(bar).boundingBox(), 'a bar');
  return [box.x, box.x + box.width].map((x) =>
    Math.abs(Math.round((((x - track.x) / track.width) * END_MS) / 1000)),
  );
}

it("the lab's HTML report shows the verdict, and places roles, faults and lost writes on the timeline", async () => {
  const { page, requests } = await open(splitBrain());
  expect(await page.locator('header > *').allInnerTexts()).toEqual([
    'FAIL made-up',
    '2 of 3 expectations failed',
  ]);
  expect(await page.locator('.badge').allInnerTexts()).toEqual(['FAIL', 'FAIL', 'PASS']);
  expect(await spanOf(page, 'cluster', '.split')).toEqual([20, 30]);
  expect(await spanOf(page, 'pg1', '.bar.fault')).toEqual([2, 30]);
  expect(await spanOf(page, 'pg1', '.primary')).toEqual([0, 30]);
  expect(await spanOf(page, 'pg2', '.primary')).toEqual([20, 40]);
  expect(await spanOf(page, 'pg1', '.lost')).toEqual([20, 30]);
  expect(await page.locator('.bar.lost').allInnerTexts()).toEqual(['50 lost']);
  await page.getByLabel('pg2').getByRole('link').click();
  expect(await page.locator(':target td').allInnerTexts()).toEqual([
    '20.0 s',
    'pg2',
    'Patroni is frozen',
  ]);
  expect(requests).toEqual([]);
});

it("the lab's HTML report shows an outage on the timeline, and fits a phone screen", async () => {
  const record = recordOf(FAILOVER);
  const { page } = await open(resultOf(record, finalOf(record, 'pg2'), EXPECT), PHONE);
  expect(await page.title()).toBe('PASS made-up');
  expect(await spanOf(page, 'cluster', '.outage')).toEqual([10, 20]);
  expect(await page.locator('.bar.lost, .bar.split').count()).toBe(0);
  expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(PHONE.viewport.width);
});

it("the lab's HTML report escapes markup in logs, scenarios and configurations", async () => {
  const text = `${HOSTILE}\0\x1b\u202e${'x'.repeat(2000)}`;
  const shown = text.replace('\0\x1b\u202e', '\ufffd'.repeat(3));
  const { page, requests } = await open({
    ...splitBrain(text),
    ...{ name: text, description: text, error: text, steps: [{ line: 1, text, atMs: 0 }] },
    checks: [{ line: 1, text: HOSTILE, status: 'unknown', observed: text }],
    lab: {
      versions: { patroni: text, postgres: text, etcd: text },
      settings: { ttl: text },
      changes: [{ path: HOSTILE, kind: 'left out', reason: text }],
    },
  });
  expect(await page.locator('script, img, [onerror]').count()).toBe(0);
  expect(await page.title()).toBe(`FAIL ${shown}`);
  for (const selector of ['#log td', '#checks td', '#changes td', '#description', '.bar.fault']) {
    expect((await page.locator(selector).last().textContent())?.trim()).toBe(shown);
  }
  const dot = page.getByLabel('pg2').getByRole('link');
  expect(await dot.getAttribute('title')).toBe(`20.0 s: ${shown}`);
  expect(await page.evaluate('document.documentElement.scrollWidth <= innerWidth')).toBe(true);
  expect(requests).toEqual([]);
});

it('the JUnit report is well-formed, and lists a failed run or unknown result as an error', async () => {
  const { checks, ...result } = splitBrain();
  const unknown = { line: 1, text: HOSTILE, status: 'unknown', observed: '\0\ud800' } as const;
  const xml = junitOf({ ...result, name: HOSTILE, error: HOSTILE, checks: [...checks, unknown] });
  const page = await browser.newPage();
  const parsed = await page.evaluate(`
    [...new DOMParser().parseFromString(${JSON.stringify(xml)}, 'text/xml').querySelectorAll('*')]
      .map((node) => [node.tagName, ...[...node.attributes].map(({ value }) => value)])`);
  expect(parsed).toEqual([
    ['testsuites', '5', '2', '2'],
    ['testsuite', HOSTILE, '5', '2', '2', '2025-01-02T03:04:05', '40.000'],
    ...[
      ['testcase', HOSTILE, 'the lab runs'],
      ['error', HOSTILE],
    ],
    ...[
      ['testcase', HOSTILE, 'no-lost-writes'],
      ['failure', checks[0]?.observed],
    ],
    ...[
      ['testcase', HOSTILE, 'one-primary'],
      ['failure', checks[1]?.observed],
    ],
    ...[['testcase', HOSTILE, 'replicas-rejoin'], ['system-out']],
    ...[
      ['testcase', HOSTILE, HOSTILE],
      ['error', '\ufffd\ufffd'],
    ],
  ]);
});

it("the Patroni check's HTML report shows findings, advice and timelines, and fits a phone screen", async () => {
  const changes = [{ path: 'watchdog', kind: 'added', reason: HOSTILE }] as const;
  const affects = { hang: ['one-primary'] };
  const readings = [
    { rule: 'watchdog', id: 'watchdog', status: 'conditional', text: HOSTILE, affects },
  ] as const;
  const [bad, good] = [
    trialOf('patroni-hang', SPLIT, { changes }),
    trialOf('patroni-hang', FAILOVER, { demands: { ...DEMANDS, readings } }),
  ];
  const terms = { price: HOSTILE, precondition: HOSTILE, verify: HOSTILE, otherwise: HOSTILE };
  const advice = {
    ...{
      diff: HOSTILE,
      command: HOSTILE,
      prices: [HOSTILE],
      parts: [{ change: HOSTILE, ...terms }],
    },
    ...{ files: [{ original: HOSTILE, changed: HOSTILE }], recommendedFor: [bad.name] },
    ...{ reruns: [good], priceRuns: [], unsafeBefore: [], newDefects: [] },
  };
  const report = {
    ...{ ...bad, name: 'mine.yml', failures: [bad], notTested: [HOSTILE] },
    ...{ readings: [], nodes: { pg1: HOSTILE }, advice: [advice] },
  };
  const page = await browser.newPage({ bypassCSP: true, offline: true, ...PHONE });
  await page.setContent(checkPageOf(report));
  const textsOf = (selector: string) => page.locator(selector).allTextContents();
  expect(await textsOf('h1')).toEqual(['FAIL mine.yml']);
  expect((await textsOf('h2')).slice(0, 4)).toEqual([
    'The change',
    'Findings',
    'As it is',
    'With the change',
  ]);
  expect((await textsOf('#findings li')).join()).toContain('50 acknowledged rows were lost.');
  expect(await textsOf('#failures span')).toEqual(['50', 'for 9.8 s', 'none', 'yes']);
  expect(await textsOf('#changed .badge')).toEqual(['CONDITIONAL']);
  expect(await textsOf('.advice p')).toContain('The change is recommended for patroni-hang.');
  expect(await textsOf('pre, #not-tested li, script, img, sup')).toEqual([
    HOSTILE,
    HOSTILE,
    HOSTILE,
    `Supplied by the lab (${HOSTILE}): watchdog`,
  ]);
  expect(await page.locator('#not-tested').isVisible()).toBe(false);
  await page.getByText('Show all 2').click();
  expect(await page.locator('#not-tested').isVisible()).toBe(true);
  await page.locator('#changed').getByText('(a)').click();
  expect(await textsOf(':target')).toEqual([expect.stringContaining(`(a) ${HOSTILE} [`)]);
  const target = await page.locator('#changed').getByText('patroni-hang').getAttribute('href');
  expect(await textsOf(`${target}:has(.chart) h2`)).toEqual(['patroni-hang with the change']);
  expect(await page.locator('.bar.split').count()).toBe(1);
  const width = await page.evaluate('document.documentElement.scrollWidth');
  expect(width).toBe(page.viewportSize()?.width);

  await page.setContent(checkPageOf({ ...report, ...good, failures: [good], advice: [] }));
  expect(await textsOf('.is-conditional h1')).toEqual(['CONDITIONAL patroni-hang']);
});
