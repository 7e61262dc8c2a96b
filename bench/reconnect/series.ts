/** Chooses the fleet sizes of a series of trials, and turns their results into tables. */

import { compareVersions } from '../../test/support/versions.ts';
import { grouped } from '../row.ts';
import { CONNECT_MS } from './client.ts';
import type { Outcome } from './trial.ts';

export interface TrialResult extends Outcome {
  readonly side: string;
  readonly event: string;
  readonly nodes: number;
  /** The commit, date, runtime and machine. */
  readonly about: string;
}

export interface Sizes {
  readonly first: number;
  readonly min: number;
  readonly max: number;
}

/** Doubles the fleet until it fails. If the first size fails, halves it until it recovers. */
export async function runSeries(
  { first, min, max }: Sizes,
  recovers: (nodes: number) => Promise<boolean>,
): Promise<void> {
  const grows = await recovers(first);
  const next = (nodes: number): number => (grows ? nodes * 2 : Math.floor(nodes / 2));
  for (let nodes = next(first); grows ? nodes <= max : nodes >= min; nodes = next(nodes)) {
    if ((await recovers(nodes)) !== grows) return;
  }
}

const rowOf = (cells: readonly unknown[]): string => `| ${cells.join(' | ')} |`;
const headOf = (cells: readonly string[]): string =>
  `${rowOf(cells)}\n${rowOf(cells.map(() => '---'))}`;

export const TRIALS_HEAD = headOf([
  'event',
  'server',
  'nodes',
  'result',
  'after, s',
  'nodes cut off',
  'leases lost',
  'primaries demoted',
  'logins',
  'generator: % of a core',
  'its longest lag, ms',
]);

/** A generator that is this busy or late may itself cause timeouts, or hold load back. */
function isGeneratorLimit({ generatorCpu, generatorLagMs }: Outcome): boolean {
  return generatorCpu >= 80 || generatorLagMs >= CONNECT_MS / 2;
}

export function trialRow(result: TrialResult): string {
  return rowOf([
    `\`${result.event}\``,
    result.side,
    grouped(result.nodes),
    result.verdict + (isGeneratorLimit(result) ? '; generator at its limit' : ''),
    result.seconds,
    result.cutOff,
    result.leasesLost,
    result.demoted,
    result.logins,
    result.generatorCpu,
    result.generatorLagMs,
  ]);
}

/** The smallest size that failed, and the largest size below it, which is 0 if there is none. */
function boundsOf(series: readonly TrialResult[], passes: (result: Outcome) => boolean) {
  const failed = Math.min(...series.filter((one) => !passes(one)).map(({ nodes }) => nodes));
  const below = series.map(({ nodes }) => nodes).filter((nodes) => nodes < failed);
  return { passed: Math.max(0, ...below), failed };
}

/** Names the largest size that passed and is below every size that failed. */
function largest(series: readonly TrialResult[], passes: (result: Outcome) => boolean): string {
  const { passed, failed } = boundsOf(series, passes);
  if (passed === 0) return `under ${grouped(failed)}`;
  return grouped(passed) + (Number.isFinite(failed) ? '' : ' or more');
}

function distinct(results: readonly TrialResult[], key: 'side' | 'event' | 'about'): string[] {
  return [...new Set(results.map((result) => result[key]))];
}

const recovered = ({ verdict }: Outcome): boolean => verdict === 'recovered';
const unharmed = (one: Outcome): boolean => recovered(one) && one.leasesLost + one.demoted === 0;

/** The figure of the manual: the largest fleet that every event left unharmed on this build. */
export function planningFigure(results: readonly TrialResult[]): string {
  const own = results.filter(({ side }) => side === 'etcd-node');
  if (own.length === 0) throw new Error('the fleet has no result to publish');
  const bounds = distinct(own, 'event').map((event) => {
    const series = own.filter((one) => one.event === event);
    return boundsOf(series, unharmed);
  });
  const passed = Math.min(...bounds.map((one) => one.passed));
  const failed = Math.min(...bounds.map((one) => one.failed));
  const size = passed === 0 ? `fewer than ${grouped(failed)}` : `up to ${grouped(passed)}`;
  return `**Plan for ${size} Patroni nodes on one etcd cluster.**`;
}

export function summaryTable(results: readonly TrialResult[]): string {
  const sides = distinct(results, 'side');
  const rows = distinct(results, 'event').map((event) => {
    const cells = sides.map((side) => {
      const series = results.filter((one) => one.side === side && one.event === event);
      if (series.length === 0) return 'not measured';
      return `${largest(series, recovered)} (${largest(series, unharmed)})`;
    });
    return rowOf([`\`${event}\``, ...cells]);
  });
  const head = headOf(['nodes that recover (with no lost lease or demotion)', ...sides]);
  return [...distinct(results, 'about'), '', head, ...rows].join('\n');
}

export function trialsTable(results: readonly TrialResult[]): string {
  const sorted = results.toSorted(
    (a, b) =>
      a.event.localeCompare(b.event) || compareVersions(b.side, a.side) || a.nodes - b.nodes,
  );
  return [TRIALS_HEAD, ...sorted.map(trialRow)].join('\n');
}
