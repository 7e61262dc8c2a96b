import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, describe, expect, it } from 'vitest';
import { chartOf } from './chart.ts';
import {
  CALL_MS_MAX,
  type Call,
  checkEffects,
  checkHistory,
  figuresOf,
  KINDS,
  lateWrites,
  owesReason,
  resumedMs,
} from './faults/figures.ts';
import { KNOWN_LOSSES } from './faults/known-losses.ts';
import { faultCells, verdictOf } from './faults/verdict.ts';
import { Lanes } from './lanes.ts';
import { resultsPage } from './publish.ts';
import { type Result, readResults, writeResults } from './results.ts';
import type { Figures } from './row.ts';
import { rowsNamed } from './rows.ts';

const directory = mkdtempSync(join(tmpdir(), 'etcd-bench-test-'));
afterAll(() => rmSync(directory, { recursive: true }));

const HEALTHY: Figures = {
  ...{ put: 100, read: 100, renewal: 100, livez: 100, metrics: 100 },
  ...{ putMs: 5, wait: 20, elections: 0, leasesLost: 0, unexplained: 0 },
};
type Rounds = Record<string, number[]>;

/** Three rounds, which are healthy except for these figures. */
function resultOf(ours: Rounds, etcd: Rounds = {}): Result {
  const about = { title: 'fault', commit: 'c', node: '26', machine: 'm', coldOnly: false };
  const figures = (side: Rounds, round: number): Figures =>
    ({
      ...HEALTHY,
      ...Object.fromEntries(Object.entries(side).map(([name, all]) => [name, all[round]])),
    }) as Figures;
  return {
    conditions: { ...about, sides: ['etcd-node', 'etcd 3.7.5'] },
    ...{ date: 'd', syncMs: 1, bareMib: 40 },
    rounds: [0, 1, 2].map((round) => [figures(ours, round), figures(etcd, round)]),
  };
}

const thrice = (value: number): number[] => [value, value, value];

describe('the verdict of a fault benchmark', () => {
  it('is a failure if clients wait over 250 ms after the leader dies, even if they wait longer on etcd', () => {
    const passes = (ms: number) =>
      verdictOf('failover-kill', resultOf({ wait: thrice(ms) }, { wait: thrice(7000) })).passed;
    expect([passes(250), passes(251)]).toEqual([true, false]);
  });

  it.each<[string, Rounds, Rounds]>([
    ['writes, %: 90, 99, 95 against 100, 100, 100', { put: [90, 99, 95] }, {}],
    ['reads, %', { read: thrice(99.9) }, {}],
    ['renewals, %', { renewal: thrice(0) }, { renewal: thrice(1) }],
    ['`/livez`', { livez: thrice(80) }, {}],
    ['`/metrics`', { metrics: thrice(80) }, {}],
    ['median put', { putMs: thrice(105) }, {}],
    ['longest wait', { wait: [1100, 5000, 9000] }, { wait: [10, 1000, 20] }],
    ['wait at the faulty member', { struckWait: thrice(300) }, { struckWait: thrice(200) }],
    ['elections', { elections: thrice(1) }, {}],
    ['elections', { elections: thrice(2) }, { putMs: thrice(1300) }],
    ['leases lost', { leasesLost: thrice(1) }, {}],
    ['late writes', { late: thrice(1) }, { late: thrice(0) }],
    ['all resume', { resumed: [10, 301, 301] }, { resumed: thrice(6000) }],
    ['did not log why', { unexplained: [0, 1, 0] }, {}],
    ['writes, %: 100, 100 against', { put: [100, 100] }, {}],
    ['wait at the faulty member, ms: none against', {}, { struckWait: thrice(1) }],
  ])('is a failure that names the offending figure: "%s"', (reason, ours, etcd) => {
    expect(verdictOf('row', resultOf(ours, etcd))).toEqual({
      passed: false,
      text: expect.stringContaining(reason),
    });
  });

  it.each<[string, Rounds, Rounds]>([
    ['equal figures', {}, {}],
    ['better figures', {}, { put: thrice(50), wait: thrice(7000), leasesLost: thrice(3) }],
    ['shares within the spread', { put: [90, 95, 90] }, { put: [100, 95, 100] }],
    ['waits within 100 ms of the spread', { wait: [1099, 2000, 2000] }, { wait: [1, 1, 1000] }],
    ['one election that speeds up puts', { elections: thrice(1) }, { putMs: thrice(1300) }],
    ['a later expiry', { abandoned: thrice(9000) }, { abandoned: thrice(5000) }],
  ])('is a pass if the comparison with etcd shows %s', (_, ours, etcd) => {
    expect(verdictOf('row', resultOf(ours, etcd))).toEqual({ passed: true, text: 'ok   row' });
  });

  it('is a failure if the benchmark reported an error or ran no round', () => {
    expect(verdictOf('row', { ...resultOf({}), failure: 'why' }).text).toBe('FAIL row: why');
    expect(verdictOf('row', { ...resultOf({}), rounds: [] }).passed).toBe(false);
  });

  it('ignores wait times but not failed writes when it compares only counts', () => {
    expect(verdictOf('row', resultOf({ wait: thrice(7000) }), true).passed).toBe(true);
    expect(verdictOf('row', resultOf({ put: thrice(99) }), true).passed).toBe(false);
  });

  it("is published as one table row, with figures worse than etcd's in bold", () => {
    const result = resultOf({ put: thrice(99.99), resumed: thrice(9) }, { resumed: thrice(5900) });
    writeResults(join(directory, 'results/node26.json'), { 'failover-kill': result });
    expect(resultsPage(join(directory, 'results'))).toContain(
      '| `failover-kill`: fault | __99.9 / 100__ | 100 | 100 | 5 | 20 |  | 0 | 0 | 100 | 100 | ' +
        'resumed after 9 / 5 900 ms |\n',
    );
  });
});

describe('the list of accepted shortfalls against etcd', () => {
  const recorded = readResults(join(import.meta.dirname, 'results/node26.json'));

  it('lets every recorded fault benchmark result pass', () => {
    const texts = rowsNamed(['faults']).map(({ name }) => {
      const result = recorded[name];
      return result === undefined ? `no result for ${name}` : verdictOf(name, result).text;
    });
    expect(texts.filter((text) => !text.startsWith('ok '))).toEqual([]);
    expect(texts).toContainEqual(expect.stringContaining('kill-all (known loss: a member takes'));
  });

  it('names only benchmarks and figures that exist', () => {
    for (const [name, { bounds, unbounded = [] }] of Object.entries(KNOWN_LOSSES)) {
      const figures = Object.keys(recorded[name]?.rounds[0]?.[0] ?? {});
      expect(figures, name).toEqual(expect.arrayContaining([...Object.keys(bounds), ...unbounded]));
    }
  });

  it('has no bound so loose that a benchmark could never fail it', () => {
    for (const [name, { bounds }] of Object.entries(KNOWN_LOSSES)) {
      for (const [figure, bound] of Object.entries(bounds)) {
        const isShare = KINDS.some((kind) => kind === figure);
        // A put that fails counts as taking CALL_MS_MAX.
        const worst = isShare ? 0 : figure === 'putMs' ? CALL_MS_MAX : 2 * bound;
        const result = resultOf(
          { [figure]: thrice(worst) },
          { [figure]: thrice(isShare ? 100 : 1) },
        );
        expect(verdictOf(name, result).text).toMatch(/^FAIL .*with a bound of/);
      }
    }
  });

  it('has each figure without a bound disclosed in the verdict and in the README', () => {
    expect(verdictOf('cpu-bursts', resultOf({ metrics: thrice(0) }))).toEqual({
      passed: true,
      text: expect.stringContaining('not judged: metrics'),
    });
    const readme = readFileSync(join(import.meta.dirname, 'README.md'), 'utf8');
    for (const [name, { unbounded = [] }] of Object.entries(KNOWN_LOSSES)) {
      for (const figure of unbounded) {
        expect(readme).toMatch(new RegExp(`${figure}\` has no bound in \`${name}\``));
      }
    }
  });

  it('lets a result at its bound pass, while the report shows it as worse than etcd', () => {
    const result = resultOf({ put: [0, 73, 73], wait: [2200, 2200, 9000] });
    expect(verdictOf('kill-all', result).passed).toBe(true);
    expect(faultCells(result, 1)).toContain('__73 / 100__');
    expect(chartOf({ 'kill-all': result })).toContain('etcd-node does worse in 1.');
  });

  it('is not mentioned in the verdict of a run that is no worse than etcd', () => {
    expect(verdictOf('kill-all', resultOf({})).text).toBe('ok   kill-all');
  });

  it.each<[string, string, Rounds, string]>([
    ['another row', 'stall-all', { put: thrice(99) }, 'writes, %'],
    ['another column', 'kill-all', { leasesLost: thrice(1) }, 'leases lost'],
    ['a share beyond its bound', 'kill-all', { put: [72.9, 72.9, 99] }, 'a bound of 73'],
    ['a time beyond its bound', 'kill-all', { wait: [200, 2201, 2201] }, 'a bound of 2 200'],
    ['a missing figure', 'kill-all', { put: [99, 99] }, 'writes, %: 99, 99 against'],
    ['a silent member', 'kill-all', { unexplained: [0, 1, 0] }, 'did not log why'],
  ])('does not let a benchmark pass with a shortfall that involves %s', (_, name, ours, reason) => {
    expect(verdictOf(name, resultOf(ours))).toEqual({
      passed: false,
      text: expect.stringContaining(reason),
    });
  });
});

describe("the analysis of a round's calls", () => {
  const put = (sentMs: number, endMs: number, more: Partial<Call> = {}): Call => ({
    ...{ member: 0, kind: 'put', isCounted: true, isOk: true, sentMs, endMs },
    ...more,
  });
  const failed = { isOk: false };
  const oneOfEach = KINDS.map((kind) => put(0, 10, { kind }));
  const stored = (version: number, createRevision = 1) =>
    new Map([['k', { version, createRevision }]]);

  it("counts only calls in the measured window, and reports the faulty member's wait apart", () => {
    const calls = [put(0, 7000, { ...failed, member: 1 }), put(0, 9000, { isCounted: false })];
    expect(figuresOf([...oneOfEach, ...calls], [1], 5000)).toEqual({
      ...{ put: 50, read: 100, renewal: 100, livez: 100, metrics: 100 },
      ...{ wait: 10, struckWait: 7000, putMs: 10 },
    });
    expect(() => figuresOf([], [], 0)).toThrow('no put was sent');
  });

  it('measures the wait from a failed call until the same member serves another', () => {
    const calls = [...oneOfEach, put(100, 101, failed), put(200, 210, { member: 1 })];
    expect(figuresOf(calls, [], 5000)['wait']).toBe(4900);
    expect(figuresOf([...calls, put(900, 1100)], [], 5000)['wait']).toBe(1000);
  });

  it('measures the recovery time up to the end of the last call that waited during the fault', () => {
    const calls = [put(0, 7000, failed), put(1500, 1510), put(2000, 9000)];
    expect(resumedMs(calls, 0, { fromMs: 1500, toMs: 1501 })).toBe(5500);
  });

  it('counts a failed write that took effect after a later write', () => {
    const calls = [put(0, 500, { ...failed, key: 'k' }), put(600, 610, { revision: 5 })];
    expect([4, 6].map((revision) => lateWrites(calls, stored(1, revision)))).toEqual([0, 1]);
  });

  it('requires a logged reason from a member that ran but served no call', () => {
    const fault = { fromMs: 0, toMs: 12_000 };
    expect(owesReason([put(0, 3000), put(0, 7000, failed)], 0, fault, [])).toBe(true);
    expect(owesReason([put(0, 5000)], 0, fault, [])).toBe(false);
    expect(owesReason([put(0, 5000)], 1, fault, [])).toBe(true);
    expect(owesReason([], 0, fault, [{ fromMs: 0, toMs: 9000 }])).toBe(false);
    expect(owesReason([], 0, fault, [{ fromMs: 0, toMs: 1000 }])).toBe(true);
  });

  it('fails on a lost write, a write that is applied twice and a stale read', () => {
    const written = put(0, 10, { key: 'k', revision: 5 });
    const read = (sentMs: number): Call => put(sentMs, 30, { kind: 'read', revision: 4 });
    expect(() => checkHistory([written, read(9)], stored(1))).not.toThrow();
    expect(() => checkHistory([written], new Map())).toThrow('k is missing');
    expect(() => checkHistory([{ ...written, ...failed }], stored(2))).toThrow('has version 2');
    expect(() => checkHistory([written, read(11)], stored(1))).toThrow('missed k');
  });

  it('fails if a fault had no effect', () => {
    expect(() => checkEffects({})).toThrow('no fault struck');
    expect(() => checkEffects({ kills: 1, drops: 0 })).toThrow('no effect: no drops');
    expect(() => checkEffects({ drops: Number.NaN })).toThrow('no effect');
  });
});

it('Lanes limits the number of concurrent jobs, and starts the next after a failure', async () => {
  const lanes = new Lanes(2, 0);
  const ends: ((error: Error) => void)[] = [];
  const job = () => new Promise((_, reject) => ends.push(reject));
  const results = Promise.allSettled([0, 1, 2].map(() => lanes.run(job)));
  for (const [i, started] of [2, 3, 3].entries()) {
    await expect.poll(() => ends.length).toBe(started);
    ends[i]?.(new Error('failed'));
  }
  expect((await results).map(({ status }) => status)).toEqual(Array(3).fill('rejected'));
});

it('a name prefix selects all benchmarks whose names begin with it', () => {
  expect(rowsNamed(['failover'])).toHaveLength(9);
  expect(rowsNamed(['failover-kill'])).toHaveLength(1);
});

describe('a fault benchmark run', () => {
  function bench(...args: string[]) {
    const command = [join(import.meta.dirname, 'main.mjs'), '--rounds=1', '--against=none'];
    return promisify(execFile)(process.execPath, [...command, '--counts-only', ...args]);
  }

  it('injects each kind of fault, and keeps the logs', async () => {
    const effects = {
      'stall-follower': 'delayed syncs of m2',
      'cpu-follower': 'throttled periods',
      'pause-follower': 'pause of m2',
      'delay-follower': 'delayed messages of m2',
      'loss-follower': 'dropped packets',
      'give-up': 'dropped packets',
      'reset-follower': 'reset connections',
      'reset-one-end': 'hidden resets',
      'kill-all': 'kill of m1',
      'failover-silent-go': 'loss of m0',
    };
    const [out, logs] = [join(directory, 'run.json'), join(directory, 'logs')];
    await bench(`--rows=${Object.keys(effects)}`, `--out=${out}`, `--logs=${logs}`);
    for (const [name, effect] of Object.entries(effects)) {
      expect(readResults(out)[name]?.rounds[0]?.[0]?.[effect], name).toBeGreaterThan(0);
    }
    const log = readFileSync(join(logs, 'kill-all-1-etcd-node-m0.log'), 'utf8');
    expect(log.match(/ready to serve client requests/g)).toHaveLength(2);
  });

  /** Our server, after a line of JavaScript. */
  function buildWith(name: string, line: string): string {
    const dist = join(directory, name);
    const server = JSON.stringify(join(import.meta.dirname, '../dist/etcd.js'));
    mkdirSync(dist);
    writeFileSync(join(dist, 'etcd.js'), `${line}; import(${server});`);
    return `--dist=${dist}`;
  }

  it('exits with 1 if a member serves no calls and logs no reason', async () => {
    const silent = buildWith('silent', "process.argv.push('--log-level=error')");
    await expect(bench(silent, '--rows=one-way-to-follower')).rejects.toMatchObject({
      code: 1,
      stdout: expect.stringMatching(/FAIL one-way-to-follower: .*did not log why/),
    });
  });

  it('exits with 1 if the fault has no effect', async () => {
    const unsynced = buildWith('unsynced', "process.argv.push('--unsafe-no-fsync')");
    await expect(bench(unsynced, '--rows=slow-200-follower')).rejects.toMatchObject({
      code: 1,
      stdout: expect.stringContaining('the fault had no effect: no delayed syncs of m2'),
    });
  });
});
