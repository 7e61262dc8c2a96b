/** The result of a scenario, which is also its JSON file, and its text and JUnit forms. */

import type { Settings } from '../options.ts';
import type { LabRecord } from '../record.ts';
import type { Session } from '../session.ts';
import type { Verdict } from '../verdict.ts';
import type { Finding } from './expectations.ts';
import { escaped } from './markup.ts';
import type { Line } from './source.ts';

/** An expectation, or an `until` step that timed out. */
export type Check = Line & Finding;

export interface Result {
  readonly name: string;
  readonly description: string;
  readonly status: keyof typeof EXIT_CODES;
  /** Why the scenario did not run to its end. */
  readonly error: string | null;
  readonly startedAt: string;
  readonly durationMs: number;
  readonly checks: readonly Check[];
  /** Those that began, on the record's clock. */
  readonly steps: readonly (Line & { readonly atMs: number })[];
  /** Null if it did not start. */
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
    ({ status, text, observed }) => `${LABELS[status].padEnd(8)}${text}: ${observed}\n`,
  );
  return `${lines.join('')}\n${LABELS[result.status]} ${result.name}: ${summaryOf(result)}\n`;
}

/** An unknown is an error, since CI systems show a skipped test as green. */
export function junitOf({ name, checks, error, startedAt, durationMs }: Result): string {
  const run: Omit<Check, 'line'> = {
    text: 'the lab runs',
    status: 'unknown',
    observed: error ?? '',
  };
  const all = error === null ? checks : [run, ...checks];
  const cases = all.map(({ text, status, observed }) => {
    const tag = { passed: 'system-out', failed: 'failure', unknown: 'error' }[status];
    const message = status === 'passed' ? '' : ` message="${escaped(observed)}"`;
    return `    <testcase classname="${escaped(name)}" name="${escaped(text)}">
      <${tag}${message}>${escaped(observed)}</${tag}>
    </testcase>\n`;
  });
  const count = (wanted: Check['status']) => all.filter(({ status }) => status === wanted).length;
  const counts = `tests="${all.length}" failures="${count('failed')}" errors="${count('unknown')}"`;
  const time = `timestamp="${startedAt.slice(0, 19)}" time="${(durationMs / 1000).toFixed(3)}"`;
  return `<?xml version="1.0" encoding="UTF-8"?>
<testsuites ${counts}>
  <testsuite name="${escaped(name)}" ${counts} ${time}>
${cases.join('')}  </testsuite>
</testsuites>
`;
}
