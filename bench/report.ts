/** Turns results into Markdown tables, and judges them against their goals. */

import { FAULT_COLUMNS, faultCells } from './faults/verdict.ts';
import { type Result, type Results, valuesOf } from './results.ts';
import { GROUPS, type Group, grouped, type Line, type Row } from './row.ts';
import { ROWS } from './rows.ts';
import { isInconclusive, median, percentile, ratioOf } from './statistics.ts';

/** Of peak RSS less a bare Node process, in every load. */
const MEMORY_GOAL = 1.5;
const LOAD_COLUMNS = [
  ...['run', 'per second', 'ratio', 'p99, ms', 'ratio'],
  ...['server CPU each, µs', 'peak RSS, MiB', 'ratio less bare Node'],
];
const OTHER_COLUMNS = ['measurement', 'median', 'ratio'];

function shown(value: number): string {
  return value >= 100 ? grouped(value) : String(Number(value.toPrecision(3)));
}

/** A figure that misses its goal is bold. */
function judged(text: string, value: number, goal: number | undefined, isRate = false): string {
  if (goal === undefined) return text;
  return (isRate ? value >= goal : value <= goal) ? text : `**${text}**`;
}

function named(goal: number | undefined): string {
  return goal === undefined ? '' : `; goal ${goal}`;
}

/** Both medians, and their ratio. `other` is the index of the side to compare with. */
function cells(result: Result, other: number, line: Omit<Line, 'what'>): [string, string] {
  const { figure, isRate, goal, limit } = line;
  const [ours, theirs] = [valuesOf(result, 0, figure), valuesOf(result, other, figure)];
  if (ours.length === 0) return ['', ''];
  const both = [ours, theirs].flatMap((values) => (values.length > 0 ? shown(median(values)) : []));
  const medians = judged(both.join(' / '), median(ours), limit) + named(limit);
  if (theirs.length === 0 || line.isCount) return [medians, ''];

  const ratio = ratioOf(ours, theirs);
  // Rounded against the build under test.
  const round = (value: number): string =>
    ((isRate ? Math.floor(value * 100 + 1e-9) : Math.ceil(value * 100 - 1e-9)) / 100).toFixed(2);
  let text = round(ratio.median);
  if (ours.length > 1) {
    text += ` (${round(ratio.min)}–${round(ratio.max)})`;
    if (isInconclusive(ratio)) text = `${text}, inconclusive`;
  }
  if (!result.conditions.sides[other]?.startsWith('etcd ')) return [medians, text];
  return [medians, judged(text, ratio.median, goal, isRate) + named(goal)];
}

/** `usual` is the side that the table's heading names. */
function linesOf(row: Row, result: Result, other: number, usual?: string): string[][] {
  const { name, lines, goals = {} } = row;
  const { title, sides, coldOnly } = result.conditions;
  const against = [usual, undefined].includes(sides[other]) ? '' : `, against ${sides[other]}`;
  const head = `\`${name}\`: ${title}${against}`;
  if (result.failure !== undefined) return [[head, `**failed**: ${result.failure}`]];
  if (row.group === 'faults') return [[head, ...faultCells(result, other)]];
  const of = (line: Omit<Line, 'what'>): [string, string] => cells(result, other, line);
  const body =
    lines?.map((line) => [line.what, ...of(line)]).filter(([, medians]) => medians !== '') ??
    (coldOnly ? (['cold'] as const) : (['cold', 'warm'] as const)).map((run) => [
      run,
      ...of({ figure: `${run}.rate`, isRate: true, goal: goals[run] }),
      ...of({ figure: `${run}.p99`, goal: run === 'warm' ? goals.p99 : undefined }),
      of({ figure: `${run}.cpu` })[0],
      of({ figure: `${run}.rss` })[0],
      of({ figure: `${run}.netRss`, goal: MEMORY_GOAL })[1],
    ]);
  return body.map((line, i) => [i === 0 ? head : '', ...line]);
}

function columnsOf({ group, lines }: Row): readonly string[] {
  if (group === 'faults') return FAULT_COLUMNS;
  return lines === undefined ? LOAD_COLUMNS : OTHER_COLUMNS;
}

interface Measured {
  readonly row: Row;
  readonly result: Result;
}

/** Those rows that have results, grouped by their commit, Node and machine. */
function comparable(rows: readonly Row[], results: Results): Measured[][] {
  const groups = new Map<string, Measured[]>();
  for (const row of rows) {
    const result = results[row.name];
    if (result === undefined) continue;
    const { commit, node, machine } = result.conditions;
    const key = [commit, node, machine].join();
    groups.set(key, [...(groups.get(key) ?? []), { row, result }]);
  }
  return [...groups.values()];
}

function tableOf(heads: readonly string[], measured: readonly Measured[]): string {
  const distinct = (of: (result: Result) => unknown): string =>
    [...new Set(measured.map(({ result }) => of(result)))].join(', ');
  const counts = measured.map(({ result }) => result.rounds.length);
  const usualCount = percentile(counts, 0.5);
  const exceptions = measured.flatMap(({ row }, i) =>
    counts[i] === usualCount ? [] : `${counts[i]} of \`${row.name}\``,
  );
  const rounds = `${usualCount}${exceptions.length > 0 ? `, but ${exceptions.join(', ')}` : ''}`;
  const middle = (of: (result: Result) => number): string =>
    shown(median(measured.map(({ result }) => of(result))));
  const about =
    `Commit ${distinct(({ conditions }) => conditions.commit)}, ${distinct(({ date }) => date)}; ` +
    `Node ${distinct(({ conditions }) => conditions.node)} ` +
    `(${middle(({ bareMib }) => bareMib)} MiB bare); ` +
    `${distinct(({ conditions }) => conditions.machine)}, ` +
    `fdatasync ${middle(({ syncMs }) => syncMs)} ms.\nRounds: ${rounds}.`;

  const [usual] = measured.flatMap(({ result }) => result.conditions.sides.slice(1));
  const sides = usual === undefined ? 'etcd-node' : `etcd-node / ${usual}`;
  const columns = [sides, ...heads];
  const body = measured.flatMap(({ row, result }) =>
    Array.from({ length: Math.max(1, result.conditions.sides.length - 1) }, (_, i) =>
      linesOf(row, result, i + 1, usual),
    ).flat(),
  );
  const table = [columns, columns.map(() => '---'), ...body].map((one) => `| ${one.join(' | ')} |`);
  return `${about}\n\n${table.join('\n')}\n`;
}

export function report(results: Results, groups: readonly Group[] = GROUPS): string {
  const rows = ROWS.filter(({ group }) => groups.includes(group));
  const tables = [LOAD_COLUMNS, OTHER_COLUMNS, FAULT_COLUMNS].flatMap((heads) => {
    const alike = rows.filter((row) => columnsOf(row) === heads);
    return comparable(alike, results).map((measured) => tableOf(heads, measured));
  });
  return tables.join('\n');
}

/** Judges each line of a row against etcd: a count by its sum, and any other by its median ratio. */
export function goalsOf(row: Row, result: Result): { passed: boolean; text: string }[] {
  const etcd = result.conditions.sides.findIndex((label) => label.startsWith('etcd '));
  if (etcd < 0) return [];
  return (row.lines ?? []).map(({ figure, what, isCount, goal = 1 }) => {
    const [ours, theirs] = [valuesOf(result, 0, figure), valuesOf(result, etcd, figure)];
    const sum = (values: number[]): number => values.reduce((all, one) => all + one, 0);
    const passed =
      ours.length > 0 &&
      (isCount ? sum(ours) <= goal * sum(theirs) : ratioOf(ours, theirs).median <= goal);
    const rounds = `${ours.map(shown).join(', ')} against ${theirs.map(shown).join(', ')}`;
    return { passed, text: `${passed ? 'ok  ' : 'FAIL'} ${row.name}, ${what}: ${rounds}` };
  });
}
