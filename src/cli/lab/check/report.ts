/** The result of `check`, which is also its JSON file, and its table and text. */

import { describeChanges } from '../config/user-config.ts';
import { seconds } from '../observe/record.ts';
import { clientsOf, isUnknown, type Verdict, WRITE_EVERY_MS } from '../observe/verdict.ts';
import { type Check, LABELS, type Result } from '../scenario/result.ts';
import { type Advice, curedBy } from './advice.ts';
import type { Trial } from './trial.ts';

/** `name` is that of the checked file. The status is about the file as it is, without advice. */
export interface Report
  extends Pick<Result, 'name' | 'status' | 'error' | 'startedAt' | 'durationMs' | 'lab'> {
  readonly failures: readonly Trial[];
  readonly advice: readonly (Advice & { readonly recommendedFor: readonly string[] })[];
  readonly notTested: readonly string[];
}

export function overallStatusOf(trials: readonly Trial[], error: string | null): Result['status'] {
  if (error !== null || trials.length === 0) return 'error';
  if (trials.some(({ status }) => status === 'failed')) return 'failed';
  return trials.every(({ status }) => status === 'passed') ? 'passed' : 'error';
}

export function summaryOf({ error, failures }: Report): string {
  const count = (wanted: Trial['status']) => failures.filter((one) => one.status === wanted).length;
  const open = count('error') === 0 ? '' : `; ${count('error')} could not be judged`;
  return error ?? `it survived ${count('passed')} of ${failures.length} failures${open}`;
}

export const COLUMNS = ['failure', 'lost writes', 'two primaries', 'downtime', 'replicas rejoin'];

const HOW_TO_APPLY =
  'Patroni reads bootstrap.dcs only when it creates a cluster. ' +
  'In a running one, make those changes with "patronictl edit-config".';

export interface Cell {
  readonly text: string;
  readonly isBad: boolean;
  /** Numbers of footnotes. */
  readonly marks: readonly number[];
}

export interface Row {
  readonly label: string;
  readonly trial: Trial;
  readonly cells: readonly Cell[];
}

/** The figure for one check, over all clients but the cancelling one. */
function figureOf({ text, status }: Check, verdict: Verdict, { resumes, steps }: Trial): string {
  if (status === 'unknown') return 'unknown';
  if (text === 'replicas-rejoin') return status === 'passed' ? 'yes' : 'no';
  const others = clientsOf(verdict).filter(([kind]) => kind !== 'cancelling');
  const all = [verdict, ...others.map(([, own]) => own)];
  if (text === 'no-lost-writes') {
    return String(all.flatMap(({ lost }) => (isUnknown(lost) ? [] : lost)).length || 'none');
  }
  if (text === 'one-primary') {
    // If the lab's repair ended the split, its length says nothing about the configuration.
    const repairMs = steps.find((step) => step.text === 'heal')?.atMs ?? Number.NaN;
    const spans = all.flatMap(({ splitBrain }) => (isUnknown(splitBrain) ? [] : splitBrain.spans));
    if (
      spans.some(
        ([from, to]) => from + WRITE_EVERY_MS < repairMs && to + 2 * WRITE_EVERY_MS >= repairMs,
      )
    )
      return 'until repaired';
    const times = all.map(({ splitBrain }) => (isUnknown(splitBrain) ? 0 : splitBrain.ms));
    return status === 'passed' ? 'no' : `for ${seconds(Math.max(...times))}`;
  }
  if (!resumes) return 'until repaired';
  const ms = Math.max(...all.map(({ unavailableMs: own }) => (isUnknown(own) ? Number.NaN : own)));
  if (Number.isNaN(ms)) return 'unknown';
  return ms === 0 ? 'none' : seconds(ms);
}

/** The table of the file and those of the changes, with one list of footnotes. */
export function tablesOf({ failures, advice }: Pick<Report, 'failures' | 'advice'>) {
  const notes: string[] = [];
  const markOf = (note: string): number => notes.indexOf(note) + 1 || notes.push(note);
  const rowOf = (trial: Trial, suffix = ''): Row => {
    const { name, verdict, checks, resumes, error } = trial;
    const label = name + suffix;
    if (verdict === null) {
      const cell = { text: 'unknown', isBad: false, marks: [markOf(error ?? '')] };
      return { label, trial, cells: COLUMNS.slice(1).map(() => cell) };
    }
    const cells = checks.map((check): Cell => {
      const { text, status, observed, notes = [] } = check;
      const isBad = status === 'failed';
      const isPlain = /no-lost|one-primary/.test(text) || (text === 'writes-resume' && !resumes);
      const reasons = status === 'unknown' || (isBad && !isPlain) ? [observed] : [];
      const marks = [...reasons, ...notes].map(markOf).sort((a, b) => a - b);
      return { text: figureOf(check, verdict, trial), isBad, marks };
    });
    return { label, trial, cells };
  };
  const compared = (trials: readonly Trial[]): Row[] =>
    trials.flatMap((trial) => [
      ...failures.filter(({ name }) => name === trial.name).map((old) => rowOf(old, ', as it is')),
      rowOf(trial, ', changed'),
    ]);
  const rows = failures.map((trial) => rowOf(trial));
  const changes = advice.map((one, i) => ({
    title: `Change ${i + 1} ${recommendationOf(one)}`,
    diff: one.diff,
    reruns: compared(one.reruns),
    price: one.prices.join(' '),
    priceRuns: compared(one.priceRuns),
  }));
  const cured = advice.flatMap(curedBy);
  const uncured = failures.filter(
    ({ name, status }) => status === 'failed' && !cured.includes(name),
  );
  const names = uncured.map(({ name }) => name).join(', ');
  const rest = [
    names && `There is no tested advice for ${names}.`,
    advice.some(({ diff }) => diff.includes(' bootstrap:')) && HOW_TO_APPLY,
  ];
  return { rows, changes, notes, rest: rest.filter(Boolean).join(' ') };
}

function recommendationOf(advice: Advice): string {
  const cured = curedBy(advice);
  if (cured.length > 0) return `is recommended for ${cured.join(', ')}`;
  return 'is not recommended: its runs did not confirm it';
}

function textTable(rows: readonly Row[]): string {
  if (rows.length === 0) return '';
  const cellOf = ({ text, isBad, marks }: Cell): string =>
    `${text}${isBad ? ' !' : ''}${marks.length > 0 ? ` [${marks.join()}]` : ''}`;
  const lines = [
    ['', ...COLUMNS],
    ...rows.map(({ label, trial, cells }) => [LABELS[trial.status], label, ...cells.map(cellOf)]),
  ];
  const widthOf = (i: number): number => Math.max(...lines.map((line) => line[i]?.length ?? 0));
  const padded = lines.map((line) => line.map((cell, i) => cell.padEnd(widthOf(i))).join('  '));
  return padded.map((line) => line.trimEnd()).join('\n');
}

export function textOf(report: Report): string {
  const { rows, changes, notes, rest } = tablesOf(report);
  const { lab } = report;
  const parts = [
    lab && `Patroni ${lab.versions.patroni}, PostgreSQL ${lab.versions.postgres}`,
    describeChanges(lab?.changes ?? []).trimEnd(),
    textTable(rows),
    ...changes.flatMap(({ title, diff, reruns, price, priceRuns }) => [
      `${title}\n${diff}`,
      textTable(reruns),
      `Price: ${price}\n${textTable(priceRuns)}`.trimEnd(),
    ]),
    rest,
    notes.map((note, i) => `[${i + 1}] ${note}`).join('\n'),
    ['Not tested:', ...report.notTested].join('\n- '),
    `${LABELS[report.status]} ${report.name}: ${summaryOf(report)}`,
  ];
  return `${parts.filter(Boolean).join('\n\n')}\n`;
}
