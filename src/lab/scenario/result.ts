/** Defines a scenario's result, which is saved as JSON, and formats it as text and JUnit XML. */

import type { Settings } from '../config/options.ts';
import { describeChanges } from '../config/user-config.ts';
import type { LabRecord } from '../observe/record.ts';
import type { Verdict } from '../observe/verdict.ts';
import type { Session } from '../session.ts';
import type { Finding } from './expectations.ts';
import { escaped } from './markup.ts';
import type { Line } from './source.ts';

/** A finding of `check` that a run does not measure. check/classes.ts says what each status means. */
export interface Caveat {
  /** The ID that `--accept` takes. */
  readonly id: string;
  readonly status: 'failed' | 'unknown' | 'conditional';
  readonly text: string;
}

/** The result of one of a scenario's expectations, or of an `until` step that timed out. */
export interface Check extends Line, Finding {
  readonly notes?: readonly string[];
  /** The assumptions behind this result that the lab could not verify (`check` command only). */
  readonly conditions?: readonly string[];
  /** The findings on this result: the faults, and those behind `conditions` (`check` command only). */
  readonly caveats?: readonly Caveat[];
  /** The status that the run observed, if `caveats` changed `status`. */
  readonly labStatus?: Finding['status'];
  readonly labObserved?: string;
}

const withNotes = ({ observed, conditions = [], notes = [] }: Omit<Check, 'line'>): string =>
  [
    observed,
    ...conditions.map((text) => `conditional: ${text}`),
    ...notes.map((text) => `note: ${text}`),
  ].join('\n        ');

export interface Result {
  readonly name: string;
  readonly description: string;
  readonly status: keyof typeof EXIT_CODES;
  /** Why the scenario did not run to its end. */
  readonly error: string | null;
  readonly startedAt: string;
  readonly durationMs: number;
  readonly checks: readonly Check[];
  /** The steps that were started, each with its start in milliseconds since the probes began. */
  readonly steps: readonly (Line & { readonly atMs: number })[];
  /** The lab's program versions, configuration changes and settings; null if it did not start. */
  readonly lab: (Pick<Session, 'versions' | 'changes'> & { readonly settings: Settings }) | null;
  readonly verdict: Verdict | null;
  readonly record: LabRecord | null;
}

export const EXIT_CODES = { passed: 0, failed: 1, error: 2 } as const;

export function statusOf(checks: readonly Check[], error: string | null): Result['status'] {
  if (error !== null || checks.length === 0) return 'error';
  if (checks.some(({ status }) => status === 'failed')) return 'failed';
  return checks.every(({ status }) => status === 'passed') ? 'passed' : 'error';
}

export const LABELS = { passed: 'PASS', failed: 'FAIL', unknown: 'UNKNOWN', error: 'ERROR' };

export interface Labelled extends Pick<Check, 'conditions'> {
  readonly status: keyof typeof LABELS;
  readonly isConditional?: boolean;
}

/** A result that holds only on conditions is labelled CONDITIONAL if it passes, and else UNKNOWN. */
export function labelOf({ status, conditions = [], isConditional }: Labelled): string {
  if (status === 'failed' || !(isConditional || conditions.length > 0)) return LABELS[status];
  return status === 'passed' ? 'CONDITIONAL' : LABELS.unknown;
}

export const versionsOf = ({ versions }: Pick<Session, 'versions'>): string =>
  `Patroni ${versions.patroni}, PostgreSQL ${versions.postgres}, ${versions.etcd}`;

export function summaryOf({ status, checks, error }: Result): string {
  const count = (wanted: Check['status']): string =>
    `${checks.filter((check) => check.status === wanted).length} of ${checks.length} expectations`;
  if (error !== null) return error;
  if (status === 'passed') return `${count('passed')} held`;
  return status === 'failed'
    ? `${count('failed')} failed`
    : `${count('unknown')} were not observed`;
}

export function textOf(result: Result): string {
  const lines = result.checks.map(
    (check) => `${LABELS[check.status].padEnd(8)}${check.text}: ${withNotes(check)}\n`,
  );
  return `${lines.join('')}\n${LABELS[result.status]} ${result.name}: ${summaryOf(result)}\n`;
}

type Case = Omit<Check, 'line'>;
type Suite = Pick<Result, 'name' | 'checks' | 'error' | 'startedAt' | 'durationMs' | 'lab'>;

function casesOf({ checks, error }: Suite): readonly Case[] {
  if (error === null) return checks;
  return [{ text: 'the lab runs', status: 'unknown', observed: error }, ...checks];
}

function countsOf(cases: readonly Case[]): string {
  const count = (wanted: Check['status']) => cases.filter(({ status }) => status === wanted).length;
  return `tests="${cases.length}" failures="${count('failed')}" errors="${count('unknown')}"`;
}

/** Renders a JUnit suite. `unknown` becomes an error, since CI shows skipped tests as green. */
function suiteOf(suite: Suite): string {
  const { name, startedAt, durationMs, lab } = suite;
  const cases = casesOf(suite).map((one) => {
    const tag = { passed: 'system-out', failed: 'failure', unknown: 'error' }[one.status];
    const message = one.status === 'passed' ? '' : ` message="${escaped(one.observed)}"`;
    const conditions = (one.conditions ?? []).map(
      (text) => `<property name="condition" value="${escaped(text)}"/>`,
    );
    const properties =
      conditions.length === 0 ? '' : `      <properties>${conditions.join('')}</properties>\n`;
    return `    <testcase classname="${escaped(name)}" name="${escaped(one.text)}">
${properties}      <${tag}${message}>${escaped(withNotes(one))}</${tag}>
    </testcase>\n`;
  });
  const changes = escaped(describeChanges(lab?.changes ?? []));
  const time = `timestamp="${startedAt.slice(0, 19)}" time="${(durationMs / 1000).toFixed(3)}"`;
  return `  <testsuite name="${escaped(name)}" ${countsOf(casesOf(suite))} ${time}>
${cases.join('')}${changes && `    <system-out>${changes}</system-out>\n`}  </testsuite>\n`;
}

export function junitOf(...suites: readonly Suite[]): string {
  return `<?xml version="1.0" encoding="UTF-8"?>
<testsuites ${countsOf(suites.flatMap(casesOf))}>
${suites.map(suiteOf).join('')}</testsuites>
`;
}
