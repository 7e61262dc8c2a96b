/**
 * Tracks overlapping faults. Each fault expires independently of the others, and has a callback
 * that reports when it actually delays, drops or kills something.
 */

import type { Timeline } from '../../platform/timeline.ts';
import type { SimProcess } from './process.ts';

/** Called each time that a fault has held, delayed, dropped or killed something. */
export type OnEffect = () => void;

/** Extends each fault slightly, so that rounding leaves no gap between back-to-back faults. */
export const OVERLAP_MS = 1e-6;

interface Lifetime<T> {
  readonly value: T;
  readonly onEffect: OnEffect;
}

/** The active faults on one target, such as a link. */
export class Lifetimes<T> {
  readonly #timeline: Timeline;
  readonly #apply: (values: readonly T[]) => void;
  readonly #active = new Set<Lifetime<T>>();

  /**
   * Whenever a fault starts or ends, `apply` is called with the values of all active faults, such
   * as their latencies.
   */
  constructor(timeline: Timeline, apply: (values: readonly T[]) => void = () => {}) {
    this.#timeline = timeline;
    this.#apply = apply;
  }

  get values(): readonly T[] {
    return [...this.#active].map(({ value }) => value);
  }

  add(value: T, ms: number, onEffect: OnEffect = () => {}): void {
    const lifetime = { value, onEffect };
    this.#active.add(lifetime);
    this.#apply(this.values);
    this.#timeline.after(ms + OVERLAP_MS, () => {
      if (this.#active.delete(lifetime)) this.#apply(this.values);
    });
  }

  /**
   * Reports that the active faults have delayed, dropped or killed something, by calling their
   * `onEffect`. If `isCause` is given, it selects the responsible faults by their value.
   */
  reportEffect(isCause?: (value: T) => boolean): void {
    if (this.#active.size === 0) return;
    for (const { value, onEffect } of this.#active) if (isCause?.(value) ?? true) onEffect();
  }

  endAll(): void {
    if (this.#active.size === 0) return;
    this.#active.clear();
    this.#apply([]);
  }
}

interface Freeze {
  readonly how: 'pause' | 'block';
  readonly untilMs: number;
}

/** The pauses of a member or a worker. They outlast a crash, and then freeze the next process. */
export class Pauses {
  readonly #timeline: Timeline;
  readonly #freezes: Lifetimes<Freeze>;
  #proc: SimProcess | null = null;

  constructor(timeline: Timeline) {
    this.#timeline = timeline;
    this.#freezes = new Lifetimes(timeline, (freezes) => this.#apply(freezes));
  }

  /** Applies the pauses to `proc` from now on. */
  attach(proc: SimProcess): void {
    if (proc === this.#proc) return;
    this.#proc = proc;
    proc.onHeld = () => this.#freezes.reportEffect();
    this.#apply(this.#freezes.values);
  }

  /** Freezes the process for `ms`: `pause` suspends it, and `block` keeps its event loop busy. */
  add(how: Freeze['how'], ms: number, onEffect: OnEffect): void {
    this.#freezes.add({ how, untilMs: this.#timeline.nowMs + ms + OVERLAP_MS }, ms, onEffect);
  }

  endAll(): void {
    this.#freezes.endAll();
  }

  #apply(freezes: readonly Freeze[]): void {
    const proc = this.#proc;
    if (proc === null) return;
    for (const { how, untilMs } of freezes) if (how === 'block') proc.blockUntil(untilMs);
    if (freezes.some(({ how }) => how === 'pause')) proc.pause();
    else proc.resume();
    // Events still queued from an earlier pause are now delayed by the active ones, so report that.
    if (proc.hasBacklog) this.#freezes.reportEffect();
  }
}

/** Whether a fault that ends at `endMs` lasts noticeably longer than one that ends at `otherMs`. */
export function outlasts(endMs: number, otherMs: number): boolean {
  return Math.round(endMs - otherMs) > 0;
}
