/** Runs one failure in a healthy lab: injects it, watches, repairs it and reads the outcome. */

import { errorMessage } from '../../../base/errors.ts';
import { poll, sleep, until } from '../cluster/lab.ts';
import { DIVERGED } from '../cluster/logs.ts';
import { leaderOf, untilModesApply } from '../cluster/nodes.ts';
import { parseStep } from '../faults/actions.ts';
import { readFinal, settle } from '../observe/final.ts';
import { excerptOf, type Write } from '../observe/record.ts';
import { type Effective, readEffective } from '../observe/settings.ts';
import { STALL_MS, verdictOf } from '../observe/verdict.ts';
import { type Result, statusOf } from '../scenario/result.ts';
import type { Session } from '../session.ts';
import type { Failure } from './failures.ts';
import { checksOf } from './findings.ts';
import { preferLocalStandbys } from './standbys.ts';
import { Strain } from './strain.ts';

export interface Trial extends Result {
  readonly lab: (Result['lab'] & { readonly settings: Effective }) | null;
  /** Whether writes succeeded before the repair. Null if the run broke off. */
  readonly resumes: boolean | null;
  readonly wasTooBusy: boolean;
  /** The paths of its lab's logs, as a pattern. */
  readonly logs: string;
}

/** For what Patroni's timing does not cover: timeouts of its REST calls, promotion and recovery. */
const MARGIN_MS = 15_000;
const REJOIN_MS_MAX = 90_000;

const quiet = (): void => undefined;

export function unfinished({ name, description }: Failure, error: string, logs: string): Trial {
  return {
    ...{ name, description, status: 'error', error, logs },
    ...{ startedAt: new Date().toISOString(), durationMs: 0, checks: [], steps: [] },
    ...{ lab: null, verdict: null, record: null, resumes: null, wasTooBusy: false },
  };
}

export async function runTrial(session: Session, failure: Failure, logs: string): Promise<Trial> {
  const { lab, versions, changes } = session;
  const base = unfinished(failure, '', logs);
  const steps: Result['steps'][number][] = [];
  let originMs = session.now();
  const now = (): number => session.now() - originMs;
  const perform = (text: string) => {
    steps.push({ line: 0, text, atMs: now() });
    return session.perform(parseStep(text, lab), quiet);
  };
  using monitor = new Strain();
  try {
    await untilModesApply(lab, quiet);
    if (failure.needsFirstLeader && failure.course === 'failover') {
      await preferLocalStandbys(session, quiet);
    }
    await until(lab, quiet, 'a healthy cluster', () => whoCannotWrite(session, 0, lab.nodes));
    const [settings, leader] = [await readEffective(lab), leaderOf(lab)];
    originMs = session.now();
    // Every client needs rows to lose.
    await Promise.all([sleep(lab, STALL_MS), monitor.time(lab.probes.query(leader, 'select'))]);
    for (const text of failure.steps(lab.nodes.filter((n) => n !== leader))) await perform(text);
    const struckMs = now();
    const resumes = await watch(session, failure, leader, settings);
    const repairedMs = now();
    await perform('heal');
    await recover(session, settings);
    const { toMs, final } = await readFinal(lab);
    const record = excerptOf(session.record, originMs);
    const verdict = verdictOf(record, [0, toMs - originMs], final);
    const strain = monitor.problem();
    const seen = { record, verdict, resumes };
    const checks = checksOf({ ...seen, failure, settings, changes, struckMs, repairedMs, strain });
    return {
      ...{ ...base, ...seen, status: statusOf(checks, null), error: null, checks, steps },
      ...{ durationMs: now(), lab: { versions, settings, changes }, wasTooBusy: strain !== null },
    };
  } catch (cause) {
    const strain = monitor.problem();
    const error = errorMessage(cause) + (strain === null ? '' : `; ${strain}`);
    const record = excerptOf(session.record, originMs);
    return { ...base, error, steps, record, durationMs: now(), wasTooBusy: strain !== null };
  }
}

/** Null if each client has had two recent commits on one of `nodes`, both begun after `fromMs`. */
function whoCannotWrite(session: Session, fromMs: number, nodes: readonly string[]): string | null {
  const { writes, clients } = session.record;
  const sinceMs = Math.max(fromMs, session.now() - 2 * STALL_MS);
  const isRecent = ({ node, outcome, startMs }: Write): boolean =>
    startMs > sinceMs && outcome === 'acknowledged' && nodes.includes(node);
  const all = Object.entries({ persistent: writes, ...clients });
  const [kind] = all.find(([, own]) => own.filter(isRecent).length < 2) ?? [];
  return kind === undefined ? null : `the ${kind} client cannot write`;
}

/** Returns whether writes succeed while the failure lasts. */
async function watch(session: Session, { course }: Failure, leader: string, settings: Effective) {
  const { lab } = session;
  const [ttlMs, loopMs] = [settings.ttl * 1000, settings.loop_wait * 1000];
  const fromMs = session.now();
  const standbys = lab.nodes.filter((node) => node !== leader);
  const obstacle = () =>
    whoCannotWrite(session, fromMs, course === 'failover' ? standbys : lab.nodes);
  const isWritableWithin = async (ms: number): Promise<boolean> =>
    (await poll(lab, quiet, 'writes', obstacle, ms)) === null;
  // A leader that cannot renew its key has stepped down by then.
  const demotionMs = Math.max(ttlMs, loopMs + 2000 * settings.retry_timeout) + loopMs + STALL_MS;
  if (course === 'lasting') await sleep(lab, demotionMs);
  const deadlineMs = fromMs + demotionMs + loopMs + MARGIN_MS;
  if (await isWritableWithin(deadlineMs - session.now())) return true;
  // A failover can take further cycles, for a second leader race or a new synchronous standby.
  if (course === 'failover' && (await isWritableWithin(2 * loopMs + MARGIN_MS))) return true;
  return whoCannotWrite(session, fromMs, lab.nodes) === null;
}

/** Waits for all nodes to follow one primary, but not for a node that cannot. */
async function recover(session: Session, settings: Effective): Promise<void> {
  const { lab, faults } = session;
  const reason = await settle(lab, faults, quiet, 2000 * settings.loop_wait + MARGIN_MS);
  if (reason !== null && (settings.use_pg_rewind || !DIVERGED.test(reason))) {
    await settle(lab, faults, quiet, settings.ttl * 1000 + REJOIN_MS_MAX);
  }
  // HAProxy finds the primary later than the other clients.
  await poll(lab, quiet, 'writes', () => whoCannotWrite(session, 0, lab.nodes), MARGIN_MS);
}
