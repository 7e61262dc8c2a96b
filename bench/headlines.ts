/** The few figures of the README and the page on sizing. The page of results names their commits. */

import { type Result, type Results, valuesOf } from './results.ts';
import { grouped } from './row.ts';
import { isInconclusive, median, ratioOf } from './statistics.ts';

/** Medians within this factor of each other are about equal. */
const EQUAL_RATIO_MAX = 1.05;

type Shown = (value: number, round: typeof Math.round) => string;

const count: Shown = (value, round) => grouped(round(value));
const ms: Shown = (value, round) => `${count(value, round)} ms`;
const mib: Shown = (value, round) => `${count(value, round)} MiB`;
const percent: Shown = (value, round) => `${(round(10 * value) / 10).toFixed(1)} % of a core`;

type Compared = readonly [label: string, row: string, figure: string, shown: Shown];

/** Each label must make sense to a reader who has not seen the benchmark page. */
const COMPARED: readonly Compared[] = [
  ['Writes per second from 500 clients, after a warm-up', 'three-put-500', 'warm.rate', count],
  ['Write latency (p99) with 500 clients, without a warm-up', 'three-put-500', 'cold.p99', ms],
  ["Time to a new leader after the leader's process is killed", 'failover-kill', 'election', ms],
  ['CPU use of each member at ten writes a second', 'light', 'share', percent],
  ['Restart of a single member with a million keys', 'million', 'restartMs', ms],
  ['Peak memory of a single, empty member', 'start', 'rss', mib],
];

function resultOf(results: Results, row: string): Result {
  const result = results[row];
  if (result === undefined || result.failure !== undefined) {
    throw new Error(`the row ${row} has no result to publish`);
  }
  return result;
}

function tableOf(heads: readonly string[], body: readonly (readonly string[])[]): string {
  return [heads, heads.map(() => '---'), ...body].map((row) => `| ${row.join(' | ')} |`).join('\n');
}

/** It is better if the values of `first` are the higher ones. */
function verdictOf(first: readonly number[], second: readonly number[]): string {
  const gain = median(first) / median(second);
  if (Math.max(gain, 1 / gain) <= EQUAL_RATIO_MAX) return 'about equal';
  if (isInconclusive(ratioOf(first, second))) return 'inconclusive';
  return gain > 1 ? 'better' : 'worse';
}

/** Both sides are rounded against etcd-node. */
export function comparisonTable(results: Results): string {
  const body = COMPARED.map(([label, row, figure, shown]) => {
    const result = resultOf(results, row);
    const [ours, theirs] = [valuesOf(result, 0, figure), valuesOf(result, 1, figure)];
    const isRate = figure.endsWith('.rate');
    return [
      label,
      shown(median(ours), isRate ? Math.floor : Math.ceil),
      shown(median(theirs), isRate ? Math.ceil : Math.floor),
      isRate ? verdictOf(ours, theirs) : verdictOf(theirs, ours),
    ];
  });
  const etcd = resultOf(results, 'start').conditions.sides[1] ?? '';
  return tableOf(['', 'etcd-node', etcd, 'Result'], body);
}

export function memoryTable(executable: Results, npm: Results): string {
  const line = (label: string, results: Results, row: string, figure: string): string[] => [
    label,
    mib(median(valuesOf(resultOf(results, row), 0, figure)), Math.round),
  ];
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
    ],
  );
}
