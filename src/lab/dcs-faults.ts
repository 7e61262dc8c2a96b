/** The lab's commands that break etcd for Patroni, and `heal`. Faults add up until then. */

import { must } from '../base/assert.ts';
import { parseDuration } from '../go-forms/duration.ts';
import type { FaultProxy } from '../platform/fault-proxy.ts';
import { MEMBERS } from './files.ts';
import { type Lab, labError, oneOf, type Print, startProgram, stopProgram } from './lab.ts';
import { leaderOf, list, timingOf, until, untilAllFollow } from './nodes.ts';
import { checkQuota, fillQuota, freeQuota, isQuotaFilled } from './quota.ts';
import { Timeline } from './timeline.ts';

const LATENCY_MS_MAX = 60_000;

interface Experiment {
  readonly timeline: Timeline;
  readonly faults: string[];
  readonly ttlMs: number;
  readonly loopMs: number;
}

export class DcsFaults {
  readonly #lab: Lab;
  #experiment: Experiment | null = null;
  #isChanging = false;

  constructor(lab: Lab) {
    this.#lab = lab;
  }

  get active(): readonly string[] {
    return this.#experiment?.faults ?? [];
  }

  async cut(print: Print, name?: string): Promise<void> {
    const node = name ?? (await leaderOf(this.#lab));
    const proxy = this.#proxyOf(node);
    await this.#inject(print, `${node} is cut off from etcd`, () => proxy.cut());
  }

  async latency(print: Print, duration = '', name?: string): Promise<void> {
    const ms = parseDuration(duration) ?? 0;
    if (ms <= 0 || ms > LATENCY_MS_MAX) {
      throw labError('expected a duration of up to 1m, such as 500ms or 3s');
    }
    const nodes = name === undefined ? this.#lab.nodes : [name];
    const proxies = nodes.map((node) => this.#proxyOf(node));
    const text = `round trips from ${nodes.join(', ')} to etcd take ${duration} longer`;
    await this.#inject(print, text, () => proxies.map((proxy) => proxy.delay(ms / 2)));
  }

  async loseQuorum(print: Print): Promise<void> {
    const victims = MEMBERS.filter((name) => this.#lab.processes.has(name)).slice(1);
    if (victims.length === 0) throw labError('etcd has already lost its quorum');
    await this.#inject(print, `etcd has no quorum (killed ${victims.join(', ')})`, () =>
      Promise.all(victims.map((name) => stopProgram(this.#lab, name, 'SIGKILL'))),
    );
  }

  async fillQuota(print: Print): Promise<void> {
    checkQuota();
    await this.#inject(print, 'the quota of etcd is full (NOSPACE alarm)', fillQuota);
  }

  async heal(print: Print): Promise<void> {
    const lab = this.#lab;
    const down = MEMBERS.filter((name) => !lab.processes.has(name));
    if (this.#experiment === null && down.length === 0) return print('No fault is active.\n');
    await this.#change(print, async ({ timeline, faults, loopMs }) => {
      for (const { proxy } of lab.links.values()) proxy.heal();
      for (const name of down) await startProgram(lab, name);
      if (isQuotaFilled()) {
        await freeQuota();
        timeline.action('deleted the filler, compacted, defragmented and cleared the alarm');
      }
      faults.length = 0;
      timeline.action('all faults are healed');
      // Each node notices in its next cycle.
      await timeline.wait(loopMs);
      await untilAllFollow(lab);
      await until(lab, 'writes still fail', () => timeline.isWritable);
      timeline.stop();
      this.#experiment = null;
      print(`${timeline.summary}\n`);
    });
    await list(lab, print);
  }

  async #inject(print: Print, text: string, inject: () => unknown): Promise<void> {
    await this.#change(print, async ({ timeline, faults }) => {
      await inject();
      faults.push(text);
      timeline.action(text);
    });
    const { timeline, faults, ttlMs, loopMs } = must(this.#experiment, 'a fault is active');
    // Long enough for the leader key to expire and a replica to be promoted.
    await timeline.printDuring(print, async () => void (await timeline.wait(ttlMs + 2 * loopMs)));
    this.#lab.end.signal.throwIfAborted();
    if (faults.length > 0) print(`${timeline.summary} The fault lasts until "heal".\n`);
  }

  /** Commands can come from several terminals, but only one at a time changes the faults. */
  async #change(print: Print, work: (experiment: Experiment) => Promise<void>): Promise<void> {
    if (this.#isChanging) throw labError('another command is injecting or healing a fault');
    this.#isChanging = true;
    try {
      const lab = this.#lab;
      this.#experiment ??= { ...timingOf(lab), timeline: new Timeline(lab), faults: [] };
      const experiment = this.#experiment;
      await experiment.timeline.printDuring(print, () => work(experiment));
    } finally {
      this.#isChanging = false;
    }
  }

  #proxyOf(node: string): FaultProxy {
    const link = this.#lab.links.get(oneOf(this.#lab.nodes, node));
    if (link !== undefined) return link.proxy;
    throw labError(`this fault needs "hosts" in ${node}.yml to be a list of 127.0.0.1:PORT`);
  }
}
