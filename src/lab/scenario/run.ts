/** Runs a scenario's steps in a lab, and checks its expectations. */

import { setTimeout } from 'node:timers/promises';
import type { Print } from '../lab.ts';
import type { Settings } from '../options.ts';
import { seconds } from '../record.ts';
import type { Session } from '../session.ts';
import { describeVerdict } from '../verdict.ts';
import { type Condition, isHealthy } from './conditions.ts';
import type { Check, Result } from './result.ts';
import type { Scenario } from './scenario.ts';

const POLL_MS = 100;
/** The lab writes for this long before the first step, so that there are rows to lose. */
const WARM_UP_MS = 1000;
const FIRST_WRITE_MS_MAX = 120_000;

export type Outcome = Pick<Result, 'checks' | 'steps' | 'verdict' | 'error'>;

export async function play(scenario: Scenario, lab: Session, print: Print): Promise<Outcome> {
  const steps: Result['steps'][number][] = [];
  const checks: Check[] = [];
  const endings: Promise<unknown>[] = [];
  const say = (text: string): void => print(`${seconds(lab.now()).padStart(8)}  step    ${text}\n`);
  const sleep = (ms: number): Promise<void> => setTimeout(ms, undefined, { signal: lab.signal });
  let action = { fromMs: 0, toMs: 0 };
  let where = '';

  async function isReached(condition: Condition, withinMs: number): Promise<boolean> {
    for (const deadline = lab.now() + withinMs; ; await sleep(POLL_MS)) {
      if (!condition(lab.record, action)) {
        if (lab.now() > deadline) return false;
        // A cluster also looks healthy until it notices a fault.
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
      } else if (!(await isReached(step.until, step.withinMs))) {
        const observed = `not within ${seconds(step.withinMs)}; later steps were skipped`;
        checks.push({ line, text, status: 'failed', observed });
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
    for (const { line, text, check, limitMs } of scenario.expectations) {
      checks.push({ line, text, ...check(verdict, lab.record, limitMs) });
    }
    return { checks, steps, verdict, error: null };
  } catch (error) {
    const cause = lab.signal.aborted ? lab.signal.reason : error;
    return { checks, steps, verdict: null, error: where + messageOf(cause) };
  } finally {
    unfollow();
  }
}

/** Patroni's defaults for the settings that decide most verdicts. */
const DEFAULTS = {
  ...{ ttl: 30, loop_wait: 10, retry_timeout: 10 },
  ...{ synchronous_mode: false, failsafe_mode: false },
};

export function settingsOf(lab: Session): Settings {
  const config = lab.dynamicConfig();
  return Object.fromEntries(Object.entries(DEFAULTS).map(([key, or]) => [key, config[key] ?? or]));
}

export const messageOf = (error: unknown): string =>
  error instanceof Error ? error.message : String(error);
