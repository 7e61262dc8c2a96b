/** The few figures that the README and the page on sizing show. */

import { type Result, type Results, valuesOf } from './results.ts';
import { grouped } from './row.ts';
import { isInconclusive, median, ratioOf } from './statistics.ts';

const REQUEST_TIMEOUT_MS = 7000;
/** Medians within this factor of each other are about equal. */
const EQUAL_RATIO_MAX = 1.05;

const ms = (value: number): string => `${grouped(value)} ms`;
const mib = (value: number): string => `${grouped(value)} MiB`;
const percent = (value: number): string => `${value.toFixed(1)} %`;
const wait = (value: number): string =>
  ms(value) + (value >= REQUEST_TIMEOUT_MS ? ": a request's timeout, not the election" : '');

type Compared = readonly [label: string, row: string, figure: string, shown: typeof ms];

const COMPARED: readonly Compared[] = [
  ['Writes per second, one client, cold', 'three-put-1', 'cold.rate', grouped],
  ['The same, warm', 'three-put-1', 'warm.rate', grouped],
  ['Writes per second, 500 clients, cold', 'three-put-500', 'cold.rate', grouped],
  ['The same, warm', 'three-put-500', 'warm.rate', grouped],
  ['Latency (p99) of those writes, cold', 'three-put-500', 'cold.p99', ms],
  ['CPU use at ten writes a second', 'light', 'share', percent],
  ['Longest wait when the leader is killed', 'failover-kill', 'wait', wait],
  ['Restart with a million keys', 'million', 'restartMs', ms],
  ['CPU time of a cold list of 100 000 aged keys', 'aged-small', 'list-first.cpu', ms],
  ['CPU time to compact them, with little to delete', 'aged-small', 'compact-routine.cpu', ms],
  ['Peak memory, empty', 'start', 'rss', mib],
  ['Private memory, empty', 'start', 'anon', mib],
  ['Peak memory, a million keys', 'million', 'rss', mib],
  ['Private memory, a million keys', 'million', 'anon', mib],
];

interface Line {
  readonly result: Result;
  readonly cells: readonly string[];
}

function resultOf(results: Results, row: string): Result {
  const result = results[row];
  if (result === undefined || result.failure !== undefined) {
    throw new Error(`the row ${row} has no result to publish`);
  }
  return result;
}

/** Results may be older than the figure for private memory. Any other figure must be there. */
function isLeftOut(result: Result, figure: string): boolean {
  return figure === 'anon' && valuesOf(result, 0, figure).length === 0;
}

/** A single commit is named below the table, and several get a column. */
function tableOf(heads: readonly string[], lines: readonly Line[]): string {
  const commits = lines.map(({ result }) => result.conditions.commit);
  const isMixed = new Set(commits).size > 1;
  const columns = isMixed ? [...heads, 'Commit'] : heads;
  const body = lines.map(({ cells }, i) => (isMixed ? [...cells, commits[i]] : cells));
  const rows = [columns, columns.map(() => '---'), ...body].map((row) => `| ${row.join(' | ')} |`);
  return rows.join('\n') + (isMixed ? '' : `\n\nThe figures are from commit ${commits[0]}.`);
}

/** It is better if the values of `first` are the higher ones. */
function verdictOf(first: readonly number[], second: readonly number[]): string {
  const gain = median(first) / median(second);
  if (Math.max(gain, 1 / gain) <= EQUAL_RATIO_MAX) return 'about equal';
  if (isInconclusive(ratioOf(first, second))) return 'inconclusive';
  return gain > 1 ? 'better' : 'worse';
}

export function comparisonTable(results: Results): string {
  const lines = COMPARED.flatMap(([label, row, figure, shown]) => {
    const result = resultOf(results, row);
    if (isLeftOut(result, figure)) return [];
    const [ours, theirs] = [valuesOf(result, 0, figure), valuesOf(result, 1, figure)];
    const verdict = figure.endsWith('.rate') ? verdictOf(ours, theirs) : verdictOf(theirs, ours);
    return { result, cells: [label, shown(median(ours)), shown(median(theirs)), verdict] };
  });
  const etcd = resultOf(results, 'start').conditions.sides[1] ?? '';
  return tableOf(['', 'etcd-node', etcd, 'Result'], lines);
}

export function memoryTable(executable: Results, npm: Results): string {
  const line = (label: string, results: Results, row: string, figure: string): Line[] => {
    const result = resultOf(results, row);
    if (isLeftOut(result, figure)) return [];
    return [{ result, cells: [label, mib(median(valuesOf(result, 0, figure)))] }];
  };
  return tableOf(
    ['Load', 'Peak memory of a member'],
    [
      line('One member, just started', executable, 'start', 'rss'),
      line('Its private memory, without the pages of files', executable, 'start', 'anon'),
      line('Three members, one writing client', executable, 'page-put-1', 'warm.rss'),
      line('Three members, 500 writing clients', executable, 'three-put-500', 'warm.rss'),
      line('The same with the npm package', npm, 'three-put-500', 'warm.rss'),
      line('Three members, 1 000 writing clients', executable, 'page-put-all', 'warm.rss'),
      line('One member, a million keys', executable, 'million', 'rss'),
    ].flat(),
  );
}
