/** Judges a row of the fault matrix against etcd, and writes its line of the table. */

import { type Result, valuesOf } from '../results.ts';
import { grouped } from '../row.ts';
import { median } from '../statistics.ts';
import { KNOWN_LOSSES, type KnownLoss } from './known-losses.ts';

/** Times that differ by less are a tie. */
const TIE_MS = 100;

/** The highest acceptable median of the longest wait, in the rows that have one. */
const WAIT_MS_MAX: Readonly<Record<string, number>> = {
  'failover-kill': 250,
  'failover-kill-tls': 250,
};

interface Column {
  readonly figure: string;
  readonly what: string;
  /** More is better only for a share. */
  readonly unit: 'share' | 'count' | 'ms';
  /** Only some rows have it. */
  readonly isOptional?: true;
  /** It has no cell of its own, and replaces the `#` of this text in the last one. */
  readonly note?: string;
  /** It is not compared with etcd's. */
  readonly isOwn?: true;
  /** The highest acceptable median. */
  readonly limit?: number;
}

const COLUMNS: readonly Column[] = [
  { figure: 'put', what: 'writes, %', unit: 'share' },
  { figure: 'read', what: 'reads, %', unit: 'share' },
  { figure: 'renewal', what: 'renewals, %', unit: 'share' },
  { figure: 'putMs', what: 'median put, ms', unit: 'ms' },
  { figure: 'wait', what: 'longest wait, ms', unit: 'ms' },
  { figure: 'struckWait', what: 'wait at the faulty member, ms', unit: 'ms', isOptional: true },
  { figure: 'elections', what: 'elections', unit: 'count' },
  { figure: 'leasesLost', what: 'leases lost', unit: 'count' },
  { figure: 'livez', what: '`/livez`, %', unit: 'share' },
  { figure: 'metrics', what: '`/metrics`, %', unit: 'share' },
  {
    figure: 'resumed',
    what: 'from the election until all resume, ms',
    unit: 'ms',
    isOptional: true,
    note: 'resumed after # ms',
    limit: 300,
  },
  { figure: 'late', what: 'late writes', unit: 'count', isOptional: true, note: '# late writes' },
  {
    figure: 'abandoned',
    what: 'an abandoned lease expires, ms',
    unit: 'ms',
    isOptional: true,
    note: 'expiry after # ms',
    isOwn: true,
  },
];

export const FAULT_COLUMNS = [...COLUMNS.flatMap((one) => (one.note ? [] : one.what)), 'also'];

/** Whether even the best round of `a` is worse than the worst round of `b`. */
function isWorse({ unit }: Column, a: readonly number[], b: readonly number[]): boolean {
  if (unit === 'share') return Math.max(...a) < Math.min(...b);
  const excess = Math.min(...a) - Math.max(...b);
  return unit === 'ms' ? excess >= TIE_MS : excess > 0;
}

function isWithin({ unit }: Column, value: number, bound: number): boolean {
  return unit === 'share' ? value >= bound : value <= bound;
}

/** A leader that gives way costs one election, which faster puts must repay. */
function isRepaid(result: Result, etcd: number): boolean {
  const excess = (figure: string, side: number, other: number): number =>
    Math.min(...valuesOf(result, side, figure)) - Math.max(...valuesOf(result, other, figure));
  return excess('elections', 0, etcd) <= 1 && excess('putMs', etcd, 0) >= TIE_MS;
}

/** A median that is no worse than `bound` may be worse than etcd's. */
function fails(column: Column, result: Result, countsOnly: boolean, bound?: number): boolean {
  const { figure, unit, isOptional, isOwn, limit = Infinity } = column;
  const { rounds, conditions } = result;
  const values = conditions.sides.map((_, side) => valuesOf(result, side, figure));
  const [ours = []] = values;
  if (isOptional && values.flat().length === 0) return false;
  if (rounds.length === 0 || values.some(({ length }) => length !== rounds.length)) return true;
  if (isOwn || (countsOnly && unit === 'ms')) return false;
  if (median(ours) > limit) return true;
  if (bound !== undefined && isWithin(column, median(ours), bound)) return false;
  const etcd = conditions.sides.findIndex((label) => label.startsWith('etcd '));
  if (etcd < 0 || !isWorse(column, ours, values[etcd] ?? [])) return false;
  return figure !== 'elections' || !isRepaid(result, etcd);
}

const UNEXPLAINED = 'a member did not serve, and did not log why';

function isUnexplained(result: Result): boolean {
  return valuesOf(result, 0, 'unexplained').some((members) => members > 0);
}

/** Each column that fails despite the `known` loss, and whatever else is wrong with the row. */
export function shortfallsOf(result: Result, countsOnly = false, known?: KnownLoss): string[] {
  if (result.failure !== undefined) return [result.failure];
  const worse = COLUMNS.flatMap((column) => {
    const bound = known?.bounds[column.figure];
    // A figure without a bound is not compared with etcd's, but each round must still have it.
    const judged: Column = known?.unbounded?.includes(column.figure)
      ? { ...column, isOwn: true }
      : column;
    if (!fails(judged, result, countsOnly, bound)) return [];
    const rounds = result.conditions.sides.map((_, side) =>
      valuesOf(result, side, column.figure).map((value) => shown(column, value)),
    );
    const sides = rounds.map((values) => values.join(', ') || 'none').join(' against ');
    const allowed = bound === undefined ? '' : `, with a bound of ${shown(column, bound)}`;
    return `${column.what}: ${sides}${allowed}`;
  });
  return isUnexplained(result) ? [...worse, UNEXPLAINED] : worse;
}

/**
 * Passes unless the row failed, misses a limit, or is worse than etcd beyond the rounds' spread.
 * A known loss passes within its bounds.
 */
export function verdictOf(name: string, result: Result, countsOnly = false) {
  const known = KNOWN_LOSSES[name];
  const reasons = shortfallsOf(result, countsOnly, known);
  const [waits, waitMsMax = Infinity] = [valuesOf(result, 0, 'wait'), WAIT_MS_MAX[name]];
  if (!countsOnly && waits.length > 0 && median(waits) > waitMsMax) {
    reasons.push(`the longest wait is ${grouped(median(waits))} ms, with a limit of ${waitMsMax}`);
  }
  if (reasons.length === 0) {
    const isLost = known !== undefined && shortfallsOf(result, countsOnly).length > 0;
    const unbounded = known?.unbounded ? `; not judged: ${known.unbounded.join(', ')}` : '';
    const note = isLost ? ` (known loss: ${known.reason}${unbounded})` : '';
    return { passed: true, text: `ok   ${name}${note}` };
  }
  const busy = valuesOf(result, 0, 'busy');
  const load = busy.length > 0 ? ` (the cores were ${grouped(median(busy))} % busy)` : '';
  return { passed: false, text: `FAIL ${name}: ${reasons.join('; ')}${load}` };
}

/** A share is rounded down, so that 100 means all. */
function shown({ unit }: Column, value: number): string {
  if (unit === 'count') return String(value);
  return unit === 'share' ? String(Math.floor(10 * value) / 10) : grouped(value);
}

/** The medians of the build under test and of the side `other`; one figure if they are the same. */
export function faultCells(result: Result, other: number): string[] {
  const cell = (column: Column): string => {
    const sides = [0, other].map((side) => valuesOf(result, side, column.figure));
    const medians = sides.flatMap((all) => (all.length > 0 ? shown(column, median(all)) : []));
    const text = [...new Set(medians)].join(' / ');
    return fails(column, result, false) ? `__${text}__` : text;
  };
  const notes = COLUMNS.filter((column) => column.note && cell(column) !== '').map((column) =>
    column.note?.replace('#', cell(column)),
  );
  if (isUnexplained(result)) notes.push(`__${UNEXPLAINED}__`);
  return [...COLUMNS.filter(({ note }) => !note).map(cell), notes.join('; ')];
}
