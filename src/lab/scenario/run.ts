/** Runs a scenario's steps in a lab, and checks its expectations. */

import { setTimeout } from 'node:timers/promises';
import { errorMessage } from '../../base/errors.ts';
import type { Print } from '../cluster/lab.ts';
import type { Topic } from '../config/settings-table.ts';
import { seconds } from '../observe/record.ts';
import { type Effective, readEffective } from '../observe/settings.ts';
import { describeVerdict, type Verdict } from '../observe/verdict.ts';
import type { Session } from '../session.ts';
import { type Condition, isHealthy } from './conditions.ts';
import { notesOn } from './notes.ts';
import type { Check, Result } from './result.ts';
import type { Scenario } from './scenario.ts';

const POLL_MS = 100;
/** The lab writes test rows for this long before the first step, so that data loss can show. */
const WARM_UP_MS = 1000;
const FIRST_WRITE_MS_MAX = 120_000;

type Outcome = Pick<Result, 'checks' | 'steps' | 'verdict' | 'error'>;

export async function play(
  scenario: Scenario,
  lab: Session,
  initial: Effective,
  print: Print,
): Promise<Outcome> {
  const steps: Result['steps'][number][] = [];
  const checks: Check[] = [];
  const endings: Promise<unknown>[] = [];
  const say = (text: string): void => print(`${seconds(lab.now()).padStart(8)}  step    ${text}\n`);
  const sleep = (ms: number): Promise<void> => setTimeout(ms, undefined, { signal: lab.signal });
  let action = { fromMs: 0, toMs: 0 };
  let where = '';
  const settings = [initial];
  const notesOf = (topic: Topic, verdict: Verdict | null): string[] => [
    ...new Set(settings.flatMap((one) => notesOn(topic, one, lab.changes, verdict))),
  ];

  async function isReached(condition: Condition, withinMs: number): Promise<boolean> {
    for (const deadline = lab.now() + withinMs; ; await sleep(POLL_MS)) {
      if (!condition(lab.record, action, lab.now())) {
        if (lab.now() > deadline) return false;
        // A cluster still looks healthy right after a fault, so accept `healthy` only once the
        // latest fault has had time to cause a failover.
      } else if (condition !== isHealthy || lab.unwatchedMs() === 0) return true;
    }
  }

  const unfollow = lab.follow(print);
  try {
    if (!(await isReached(isHealthy, FIRST_WRITE_MS_MAX))) {
      throw new Error('the cluster was not healthy before the first step');
    }
    await sleep(WARM_UP_MS);
    for (const step of scenario.steps) {
      const { line, text } = step;
      where = `line ${line}: ${text}: `;
      steps.push({ line, text, atMs: lab.now() });
      say(text);
      if ('waitMs' in step) await sleep(step.waitMs);
      else if ('action' in step) {
        const fromMs = lab.now();
        const { ended } = await lab.perform(step.action, print);
        action = { fromMs, toMs: lab.now() };
        endings.push(ended);
        if (step.action.action === 'set' && lab.lab.probes.nodesThatAre('primary').length > 0) {
          settings.push(await readEffective(lab.lab));
        }
      } else if (!(await isReached(step.until, step.withinMs))) {
        const observed = `not within ${seconds(step.withinMs)}; later steps were skipped`;
        checks.push({
          line,
          text,
          status: 'failed',
          observed,
          notes: notesOf('availability', null),
        });
        break;
      }
    }
    where = '';
    await Promise.all(endings);
    const restMs = lab.unwatchedMs();
    if (restMs > 0) print(`Watching the last fault for another ${seconds(restMs)}.\n`);
    await sleep(restMs);
    const verdict = await lab.verdict({ settleMs: scenario.settleMs, print });
    lab.signal.throwIfAborted();
    print(`\n${describeVerdict(verdict)}`);
    for (const { line, text, topic, check, limitMs } of scenario.expectations) {
      const notes = notesOf(topic, verdict);
      checks.push({ line, text, ...check(verdict, lab.record, limitMs), notes });
    }
    return { checks, steps, verdict, error: null };
  } catch (error) {
    const cause = lab.signal.aborted ? lab.signal.reason : error;
    return { checks, steps, verdict: null, error: where + errorMessage(cause) };
  } finally {
    unfollow();
  }
}
