// The published figures are those of bench/results. `npm run bench -- --publish` updates them.
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { SECTIONS } from './chart.ts';
import { comparisonTable } from './headlines.ts';
import { publishedFiles, readTrials, resultsPage, withTable } from './publish.ts';
import { planningFigure, type TrialResult } from './reconnect/series.ts';
import { machine, type Result, type Results, readResults, writeResults } from './results.ts';
import { rowsNamed } from './rows.ts';

const RESULTS = join(import.meta.dirname, 'results');
const FILES = readdirSync(RESULTS).filter((name) => name.endsWith('.json'));

const read = (path: string): string => readFileSync(join(import.meta.dirname, '..', path), 'utf8');
const saved = (file: string): Results => readResults(join(RESULTS, file));

/** One round, in which the sides measure 200 and 100. */
function resultOf(figure: string, more = {}): Result {
  const about = { title: 'load', commit: 'c', node: '26', machine: 'm', coldOnly: false };
  return {
    conditions: { ...about, sides: ['etcd-node', 'etcd 3.7.5'], ...more },
    ...{ date: 'd', syncMs: 1, bareMib: 40 },
    rounds: [[200, 100].map((value) => ({ [figure]: value }))],
  };
}

function pageOf(file: string, results: Results): string {
  const directory = mkdtempSync(join(tmpdir(), 'etcd-bench-test-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  writeResults(join(directory, file), results);
  return resultsPage(directory);
}

it.each(Object.entries(publishedFiles()).map(([path, text]) => ({ path, text })))(
  '$path has the figures of bench/results',
  ({ path, text }) => expect(read(path)).toBe(text),
);

it('the results are of one machine, except faults outside the chart, and the fleet of one commit', () => {
  const charted = SECTIONS.flatMap(({ lines }) => lines.map(([row]) => row));
  const exempt = rowsNamed(['faults']).map(({ name }) => name);
  const results = FILES.flatMap((file) => Object.entries(saved(file))).filter(
    ([name]) => charted.includes(name) || !exempt.includes(name),
  );
  expect(new Set(results.map(([, { conditions }]) => conditions.machine)).size).toBe(1);
  expect(new Set(readTrials(RESULTS).map(({ about }) => about.split(',')[0])).size).toBe(1);
});

it('two generations of a CPU are different machines, although they have one name', () => {
  const core = (family: number): string =>
    `cpu family\t: ${family}\nmodel\t\t: 1\nmodel name\t: AMD EPYC\n\n`;
  expect(machine(core(25).repeat(2))).toContain(' (family 25, model 1), ');
  expect(machine(core(26).repeat(2))).toContain(' (family 26, model 1), ');
});

it.each(FILES)('the commands of the benchmark page measure exactly the rows of %s', (file) => {
  const commands = read('bench/README.md').matchAll(/^measure (\S+) .*--rows (\S+)/gm);
  const names = [...commands].flatMap(([, out, rows = '']) =>
    out === file ? rows.split(',') : [],
  );
  const rows = rowsNamed(names).map(({ name }) => name);
  expect(rows.sort()).toEqual(Object.keys(saved(file)).sort());
});

it.each(['commit', 'machine', 'node'])(
  'rows that differ in their %s get separate tables',
  (key) => {
    const tables = (more: object) =>
      pageOf('node26.json', {
        'put-1': resultOf('warm.rate'),
        'txn-put': resultOf('warm.rate', more),
      }).match(/^Commit /gm);
    expect(tables({})).toHaveLength(1);
    expect(tables({ [key]: 'other' })).toHaveLength(2);
  },
);

it.each([
  ['better', [120, 130, 110]],
  ['worse', [80, 70, 90]],
  ['about equal', [102, 104, 101]],
  ['inconclusive', [120, 130, 90]],
  ['inconclusive', [80, 70, 110]],
])("the README's table says %s for the rates %j, where etcd has 100", (verdict, rates) => {
  const results = saved('node26.json');
  const sideOf = (rate: number) => ({ 'warm.rate': rate, 'cold.p99': 1 });
  const rounds = rates.map((rate) => [sideOf(rate), sideOf(100)]);
  Object.assign(results['three-put-500'] ?? {}, { rounds });
  expect(comparisonTable(results)).toContain(`| 100 | ${verdict} |`);
});

it("the README's table rounds both sides against etcd-node", () => {
  const results = saved('node26.json');
  const ours = { 'warm.rate': 200.9, 'cold.p99': 10.1, share: 1.01 };
  const theirs = { 'warm.rate': 100.1, 'cold.p99': 20.9, share: 2.09 };
  for (const row of ['three-put-500', 'light']) {
    Object.assign(results[row] ?? {}, { rounds: [[ours, theirs]] });
  }
  const table = comparisonTable(results);
  expect(table).toContain('| 200 | 101 |');
  expect(table).toContain('| 11 ms | 20 ms |');
  expect(table).toContain('| 1.1 % of a core | 2.0 % of a core |');
});

it('rows are published without their goals', () => {
  const page = pageOf('node26.json', { 'txn-put': resultOf('warm.rate') });
  expect(page).toContain('| 200 / 100 | 2.00 |');
});

it('a table replaces the marked part of a page, which must exist', () => {
  const page = (table: string): string => `a\n<!-- results -->\n${table}\n<!-- /results -->\nb`;
  expect(withTable(page('old'), 'new')).toBe(page('new'));
  expect(() => withTable('a', 'new')).toThrow('no place for the results');
});

it('the planning figure is the largest fleet that no event harmed on this build', () => {
  const figureOf = (...trials: object[]): string => {
    const good = { side: 'etcd-node', verdict: 'recovered', leasesLost: 0, demoted: 0 };
    return planningFigure(trials.map((trial) => ({ ...good, ...trial }) as TrialResult));
  };
  const kills = [300, 600].map((nodes) => ({ event: 'kill', nodes }));
  const harmless = { event: 'restart', nodes: 150 };
  const harmful = { event: 'restart', nodes: 300, demoted: 1 };
  expect(figureOf(...kills)).toContain('up to 600 ');
  expect(figureOf(...kills, harmless, harmful)).toContain('up to 150 ');
  expect(figureOf(...kills, harmful)).toContain('fewer than 300 ');
  expect(figureOf(...kills, { ...harmful, side: 'etcd 3.7.5' })).toContain('up to 600 ');
  expect(() => figureOf()).toThrow('no result to publish');
});
