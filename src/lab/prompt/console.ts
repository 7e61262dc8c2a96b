/** The commands of an interactive lab. Each action prints its timeline and a verdict. */

import { nameOf } from '../../cli/commands/command.ts';
import { type Print, sleep, WAIT_MS_MAX } from '../cluster/lab.ts';
import { failoverMsOf, list } from '../cluster/nodes.ts';
import { labError } from '../config/directory.ts';
import { ACTIONS, actionOf, parseStep, type Step } from '../faults/actions.ts';
import { settle } from '../observe/final.ts';
import { seconds } from '../observe/record.ts';
import { lineOf } from '../observe/timeline.ts';
import { describeVerdict, STALL_MS, type Verdict } from '../observe/verdict.ts';
import type { Session } from '../session.ts';

/** Limit: the most timeline lines that are shown for the time between two commands. */
const BACKLOG_LINES_MAX = 500;

export const VERBS: readonly { readonly use: string; readonly short: string }[] = [
  { use: 'list', short: 'Show the nodes and active faults' },
  ...ACTIONS,
  { use: 'verdict', short: 'Show the verdict since the start of the lab' },
  { use: 'stop', short: 'Stop the lab and keep its data' },
];

export class Console {
  readonly #session: Session;
  /** When the last action on a fault-free lab began. Verdicts and timelines start at this time. */
  #sinceMs = 0;
  #printedMs = 0;
  /** The number of commands in progress. They can come from several terminals. */
  #performing = 0;
  isUp = false;

  constructor(session: Session) {
    this.#session = session;
  }

  async perform(line: string, print: Print): Promise<void> {
    const session = this.#session;
    const [word = '', ...args] = line.trim().split(/\s+/);
    const verb = VERBS.find((one) => nameOf(one) === word);
    if (verb === undefined) throw labError(`the commands are ${VERBS.map(nameOf).join(', ')}`);
    if (!('after' in verb) && args.length > 0) throw labError(`usage: ${verb.use}`);
    if (word === 'stop') return session.lab.end.abort();
    if (word === 'list') return this.#list(print);
    if (!this.isUp) throw labError('the lab is still starting');
    if (word === 'verdict') return printVerdict(await session.verdict({ print }), print);
    const step = parseStep(line, session.lab);
    if (session.faults.active.length === 0 && this.#performing === 0) {
      this.#sinceMs = this.#printedMs = session.now();
    }
    this.#performing++;
    await this.#act(step, print).finally(() => this.#performing--);
  }

  #list(print: Print): Promise<void> {
    for (const { text } of this.#session.faults.active) print(`Fault: ${text}\n`);
    return list(this.#session.lab, print);
  }

  async #act(step: Step, print: Print): Promise<void> {
    const session = this.#session;
    const startMs = session.now();
    const sinceMs = this.#sinceMs;
    const backlog = session.record.messages.filter(({ atMs }) => atMs > this.#printedMs);
    for (const message of backlog.slice(-BACKLOG_LINES_MAX)) print(lineOf(message, sinceMs));
    const hasActed = (): boolean =>
      session.record.messages.some(({ atMs, source }) => atMs >= startMs && source === 'lab');
    const unfollow = session.follow(print, sinceMs);
    let isSettled = false;
    try {
      const { ended } = await session.perform(step, print);
      if (hasActed()) isSettled = await this.#observe(step, ended, print);
    } finally {
      unfollow();
      this.#printedMs = session.now();
      // Report even if the action threw halfway, because it may already have disrupted writes.
      if (hasActed() && !session.signal.aborted) await this.#report(sinceMs, print);
    }
    if (isSettled) await this.#list(print);
  }

  async #report(fromMs: number, print: Print): Promise<void> {
    printVerdict(await this.#session.verdict({ fromMs, print }), print);
    if (this.#session.faults.canHeal) print('The fault lasts until "heal".\n');
  }

  /** Waits for the step's effects to show. Returns whether it waited for the cluster to recover. */
  async #observe(step: Step, ended: Promise<void>, print: Print): Promise<boolean> {
    const { lab, faults } = this.#session;
    const { after } = actionOf(step.action);
    if (step.forMs !== undefined) {
      print(`The fault lasts for ${seconds(step.forMs)}.\n`);
      await ended;
    } else if (after === 'glance') {
      await sleep(lab, STALL_MS + 500);
      return false;
    } else if (after === 'watch') {
      const ms = failoverMsOf(lab);
      print(`Watching for ${seconds(ms)}.\n`);
      await sleep(lab, ms);
    }
    if (after !== 'settle' && faults.canHeal) return false;
    const reason = await settle(lab, faults, print, WAIT_MS_MAX);
    if (reason !== null) throw labError(`timed out waiting for the cluster to recover: ${reason}`);
    return true;
  }
}

function printVerdict(verdict: Verdict, print: Print): void {
  print(`Verdict for the last ${seconds(verdict.toMs - verdict.fromMs)}:\n`);
  print(describeVerdict(verdict).replace(/^(?=.)/gm, '  '));
}
