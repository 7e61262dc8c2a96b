/** The active faults of a lab. They can overlap, and each lasts until `heal` or for a set time. */

import { type Lab, type Print, sleep } from '../cluster/lab.ts';
import type { FaultSpan } from '../observe/record.ts';

/** The `action` name of a watchdog reset, the only fault that no step injects. */
export const WATCHDOG_RESET = 'watchdog';

/** A fault that has been injected. */
export interface Injected {
  readonly text: string;
  readonly targets: readonly string[];
  /** Throws unless the fault has taken effect. */
  readonly check?: () => Promise<void>;
  /** Undoes the fault. Absent if the fault is instantaneous. */
  readonly undo?: () => Promise<void> | void;
  /** Whether another action has already undone the fault. */
  readonly isOver?: () => boolean;
  readonly survivesHeal?: boolean;
}

/** The context that is passed to every action. */
export interface Context {
  readonly lab: Lab;
  readonly faults: Faults;
  readonly print: Print;
  /** Whether the fault was given a duration with `for <time>`. */
  readonly isTimed: boolean;
}

export class Faults {
  readonly #lab: Lab;
  readonly #active = new Map<FaultSpan, Injected>();
  #queue: Promise<unknown> = Promise.resolve();
  /** When etcd or a node last came back. Patroni notices that in its next cycle. */
  changedMs = -Infinity;

  constructor(lab: Lab) {
    this.#lab = lab;
  }

  get active(): FaultSpan[] {
    return [...this.#active.keys()];
  }

  /** Serializes changes to the faults, which can come from several terminals and from timers. */
  inTurn<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(async () => {
      this.#lab.end.signal.throwIfAborted();
      return work().finally(() => {
        for (const [span, { isOver }] of this.#active) if (isOver?.()) this.#close(span);
      });
    });
    this.#queue = result.catch(() => undefined);
    return result;
  }

  /** Resolves when no change is in progress. */
  async idle(): Promise<void> {
    await this.#queue;
  }

  inject(action: string, inject: () => Promise<Injected> | Injected): Promise<FaultSpan> {
    const { timeline } = this.#lab;
    return this.inTurn(async () => {
      const fromMs = timeline.now();
      const injected = await inject();
      const { text, targets, check, undo } = injected;
      const span: FaultSpan = { action, text, targets, fromMs, toMs: null };
      timeline.record.faults.push(span);
      timeline.action(text);
      this.#active.set(span, injected);
      try {
        await check?.();
      } catch (error) {
        await this.#undo(span);
        throw error;
      }
      if (undo === undefined) this.#close(span);
      return span;
    });
  }

  /** Undoes a fault after `ms`, counted from now because the injection itself may outlast `ms`. */
  async undoAfter(span: FaultSpan, ms: number): Promise<void> {
    await sleep(this.#lab, ms);
    await this.inTurn(() => this.#undo(span));
  }

  /**
   * Undoes the faults, newest first. `fill-quota` is undone last, because that needs a working
   * etcd. Call this method within `inTurn`.
   */
  async undoAll(): Promise<void> {
    const spans = this.active.filter((span) => !this.#active.get(span)?.survivesHeal).reverse();
    const isQuota = ({ action }: FaultSpan): number => Number(action === 'fill-quota');
    for (const span of spans.sort((a, b) => isQuota(a) - isQuota(b))) await this.#undo(span);
  }

  get canHeal(): boolean {
    return this.#active.values().some(({ survivesHeal }) => !survivesHeal);
  }

  async #undo(span: FaultSpan): Promise<void> {
    const injected = this.#active.get(span);
    if (injected === undefined) return;
    await injected.undo?.();
    this.#close(span);
    this.#lab.timeline.action(`over: ${span.text}`);
  }

  #close(span: FaultSpan): void {
    this.#active.delete(span);
    span.toMs = this.changedMs = this.#lab.timeline.now();
  }
}
