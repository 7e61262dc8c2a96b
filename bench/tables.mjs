// Renders a result file of `npm run bench` as Markdown.

import { LOADS } from './etcd-tool.mjs';
import { figure, spread, table } from './report.mjs';
import { machineText } from './sides.mjs';

/**
 * @typedef {import('./rounds.mjs').Comparison} Comparison
 * @typedef {{ date: string, commit: string, machine: Parameters<typeof machineText>[0],
 *   rounds: number, members: number, comparisons: Comparison[] }} Results
 */

/**
 * The ratios of ours to the other server, each taken within one round.
 * @param {number[][]} values by side, then by round
 */
export function ratioOf([ours, other]) {
  return spread(ours.map((value, round) => value / other[round]));
}

/**
 * A row for each load, cold and warm; `of` gives one of its figures by side and round.
 * @param {Comparison} comparison
 */
export function loadRows({ loads }) {
  return loads.flatMap(({ total, what, clients, rounds }) =>
    /** @type {const} */ (['cold', 'warm']).map((run) => ({
      title: `${figure(total)} ${what}, ${figure(clients)} client${clients > 1 ? 's' : ''}`,
      run,
      of: (/** @type {keyof import('./etcd-tool.mjs').ToolRun} */ name) =>
        rounds.map((side) => side.map((round) => round[run][name])),
    })),
  );
}

/** @param {number[][]} values */
function medians(values) {
  return values.map((side) => figure(spread(side).median)).join(' / ');
}

/** @param {number[][]} values */
function withRatio(values) {
  const { median, min, max } = ratioOf(values);
  const range = values[0].length > 1 ? ` (${min.toFixed(2)}–${max.toFixed(2)})` : '';
  return [medians(values), `${median.toFixed(2)}${range}`];
}

/** @param {Comparison} comparison */
function loadTable(comparison) {
  const head = ['run', 'requests/s', 'ratio', 'p99 latency, ms', 'ratio'];
  return table(
    [comparison.servers.join(' / '), ...head, 'server CPU per request, µs', 'peak RSS, MiB'],
    loadRows(comparison).map(({ title, run, of }) => [
      run === 'cold' ? title : '',
      run,
      ...withRatio(of('perSecond')),
      ...withRatio(of('p99Ms')),
      medians(of('cpuMicros')),
      medians(of('peakRssMib')),
    ]),
  );
}

/**
 * @param {readonly string[]} servers
 * @param {NonNullable<Comparison['startup']>} startup
 */
function startupTable(servers, { keys, rounds }) {
  const rows = /** @type {const} */ ([
    ['startMs', 'process start to first write, ms'],
    ['afterKillMs', `restart with ${figure(keys)} keys after SIGKILL, ms`],
    ['afterStopMs', 'restart after SIGTERM, ms'],
    ['emptyMib', 'RSS when empty, MiB'],
    ['restartedMib', 'RSS after the restarts, MiB'],
  ]);
  return table(
    [servers.join(' / '), 'median', 'ratio'],
    rows.map(([name, title]) => [
      title,
      ...withRatio(rounds.map((side) => side.map((round) => round[name]))),
    ]),
  );
}

/** @param {Results} results */
export function markdownOf({ date, commit, machine, rounds, members, comparisons }) {
  const [load] = comparisons[0].loads;
  const scale = load ? load.total / (LOADS.find(({ name }) => name === load.name)?.total ?? 1) : 1;
  const parts = [
    `### Node ${machine.node.slice(1)}${scale === 1 ? '' : `, ${figure(scale)} times the size`}`,
    `Commit ${commit}, ${date}; members: ${members}, rounds: ${rounds}.\n${machineText(machine)}.`,
  ];
  for (const comparison of comparisons) {
    if (comparison.loads.length > 0) parts.push(loadTable(comparison));
    if (comparison.startup) parts.push(startupTable(comparison.servers, comparison.startup));
  }
  return parts.join('\n\n');
}
