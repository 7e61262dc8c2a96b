/** Turns what the lab observed during one failure into the checks of its result. */

import type { ConfigChange } from '../config/user-config.ts';
import { type LabRecord, seconds } from '../observe/record.ts';
import type { Effective } from '../observe/settings.ts';
import type { Verdict } from '../observe/verdict.ts';
import { EXPECTATIONS, type Finding, forClient } from '../scenario/expectations.ts';
import { notesOn, type Topic } from '../scenario/notes.ts';
import type { Check } from '../scenario/result.ts';
import type { Failure } from './failures.ts';

export interface Observation {
  readonly failure: Pick<Failure, 'name' | 'course'>;
  readonly settings: Effective;
  readonly changes: readonly ConfigChange[];
  readonly record: LabRecord;
  readonly verdict: Verdict;
  /** When the failure was in effect, and when its repair began. */
  readonly struckMs: number;
  readonly repairedMs: number;
  /** Whether writes succeeded at the time of the repair. */
  readonly resumes: boolean;
  /** Why the machine was too busy, if it was. */
  readonly strain: string | null;
}

export function checksOf(observation: Observation): Check[] {
  const { settings, changes, record, verdict, strain, resumes, failure } = observation;
  const doubt = strain ?? whyTooGentle(observation);
  const checkOf = (text: string, topic: Topic, finding: Finding): Check => {
    // A lost row or a second primary is a fact. Everything else depends on timing.
    const isFact = finding.status === 'failed' && /durability|primaries/.test(topic);
    const result: Finding = doubt && !isFact ? { status: 'unknown', observed: doubt } : finding;
    // The table shows the longest downtime of the clients, so that needs no note.
    const notes = notesOn(topic, settings, changes, topic === 'availability' ? null : verdict);
    if (topic === 'durability' && failure.course === 'failover' && !resumes) {
      notes.push('the rows were counted after the old primary had come back with its disk');
    }
    return { line: 0, text, ...result, notes };
  };
  // No setting protects a cancelled commit, so that client is reported and fails nothing.
  const clients = (['reconnecting', 'haproxy'] as const).filter((kind) => verdict.clients?.[kind]);
  const expected = (name: string): Check[] =>
    EXPECTATIONS.filter(({ use }) => use === name).map((expectation) => {
      const own = expectation.check(verdict, record, 0);
      const all = [own, ...clients.map((k) => forClient(expectation, k).check(verdict, record, 0))];
      return checkOf(name, expectation.topic, worstOf(all));
    });
  const verdicts = [verdict, ...clients.flatMap((kind) => verdict.clients?.[kind] ?? [])];
  const mustStop = settings.synchronous_mode_strict && failure.name === 'standby-loss';
  return [
    ...expected('no-lost-writes'),
    ...expected('one-primary'),
    mustStop
      ? checkOf('writes-stop', 'availability', writesStop(observation))
      : checkOf(
          'writes-resume',
          'availability',
          worstOf(verdicts.map((own) => writesResume(observation, own))),
        ),
    ...expected('replicas-rejoin'),
  ];
}

function worstOf(findings: readonly Finding[]): Finding {
  const rank = ({ status }: Finding): number => ['passed', 'unknown', 'failed'].indexOf(status);
  return findings.reduce((worst, one) => (rank(one) > rank(worst) ? one : worst));
}

/** An old primary that kept writing and was never replaced has not been put to the test. */
function whyTooGentle({ failure, record, resumes }: Observation): string | null {
  const primaries = new Set(
    record.roles.filter((one) => one.role === 'primary').map((r) => r.node),
  );
  if (failure.course !== 'failover' || !resumes || primaries.size > 1) return null;
  return 'no standby was promoted while the lab watched, so a failover was not tested';
}

function writesResume({ resumes, struckMs, repairedMs }: Observation, verdict: Verdict): Finding {
  if (!resumes) {
    const observed = `no writes until the repair, ${seconds(repairedMs - struckMs)} later`;
    return { status: 'failed', observed };
  }
  if (verdict.isWritable === true) return { status: 'passed', observed: 'writes needed no repair' };
  if (verdict.isWritable !== false)
    return { status: 'unknown', observed: verdict.isWritable.unknown };
  return { status: 'failed', observed: 'writes stopped after the repair' };
}

/** Strict mode promises that no commit is acknowledged while it is on one node only. */
function writesStop({ record, struckMs, repairedMs }: Observation): Finding {
  const { length } = record.writes.filter(
    ({ outcome, startMs, endMs }) =>
      outcome === 'acknowledged' && startMs > struckMs && (endMs ?? Infinity) < repairedMs,
  );
  const observed = `${length} commits were acknowledged without a standby, in strict mode`;
  return { status: length === 0 ? 'passed' : 'failed', observed };
}
