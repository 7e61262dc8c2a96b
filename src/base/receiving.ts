/**
 * Fair queueing of parse time across connections. Thousands of connections may become readable in
 * one event loop iteration, and some input takes a thousand times longer to parse than to send.
 * Each iteration therefore has a time budget, and connections queue once it is spent.
 *
 * The queue shares time, not turns (weighted fair queueing). A virtual clock tracks the time that
 * each waiting connection is entitled to, and connections run in order of virtual finish time. A
 * cheap connection runs soon, and an expensive one runs once per round. The cost of a connection's
 * next time slice is estimated from its previous one.
 */

import { afterPromises } from './host.ts';
import { limits } from './limits.ts';
import type { Clock } from './ports.ts';

/** The scheduling state of one connection. */
export interface Hearing {
  /** The virtual finish time of the connection's last time slice. */
  doneMs: number;
  /** The real duration of the connection's last time slice. */
  tookMs: number;
  /** Work requested during the current time slice, to be queued after it. `null` between slices. */
  asked: (() => void)[] | null;
}

interface Waiting {
  readonly dueMs: number;
  readonly hearing: Hearing;
  readonly work: () => void;
}

/** The most that one time slice is charged, so that a process pause penalizes no connection. */
const COUNTED_MS_MAX = 0.25;

export class Receiving {
  readonly #clock: Pick<Clock, 'monotonic' | 'defer'>;
  /** Sorted by virtual finish time, with ties in arrival order. */
  readonly #line: Waiting[] = [];
  /** The virtual clock. */
  #sharedMs = 0;
  /** When this event loop iteration started to use its time budget, or `null` if it has not. */
  #sinceMs: number | null = null;

  constructor(clock: Pick<Clock, 'monotonic' | 'defer'>) {
    this.#clock = clock;
  }

  /** The number of queued work items. */
  get waiting(): number {
    return this.#line.length;
  }

  /** Creates the scheduling state for a new connection. */
  newcomer(): Hearing {
    return { doneMs: this.#sharedMs, tookMs: 0, asked: null };
  }

  /** Runs `work` now if the time budget allows. Otherwise queues it and returns false. */
  take(hearing: Hearing, work: () => void): boolean {
    if (!this.#hasTime()) {
      this.wait(hearing, work);
      return false;
    }
    if (hearing.asked === null) this.#hear(hearing, work);
    else work();
    return true;
  }

  /** Queues `work` for the connection's next time slice. Never runs it synchronously. */
  wait(hearing: Hearing, work: () => void): void {
    if (hearing.asked === null) this.#queue(hearing, work);
    else hearing.asked.push(work);
  }

  #queue(hearing: Hearing, work: () => void): void {
    const dueMs = this.#after(hearing);
    let low = 0;
    let high = this.#line.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if ((this.#line[middle]?.dueMs ?? 0) <= dueMs) low = middle + 1;
      else high = middle;
    }
    this.#line.splice(low, 0, { dueMs, hearing, work });
    this.#hasTime();
  }

  #hear(hearing: Hearing, work: () => void): void {
    const beganMs = this.#clock.monotonic();
    hearing.asked = [];
    // Charge the ticks and promise callbacks that `work` triggers to this time slice too, because
    // streams, calls and TLS handshakes continue in them.
    afterPromises(() => this.#heard(hearing, beganMs));
    work();
  }

  #heard(hearing: Hearing, beganMs: number): void {
    const { asked } = hearing;
    hearing.asked = null;
    hearing.tookMs = this.#clock.monotonic() - beganMs;
    hearing.doneMs = this.#after(hearing);
    this.#sharedMs += Math.min(hearing.tookMs, COUNTED_MS_MAX) / (this.#line.length + 1);
    for (const work of asked ?? []) this.#queue(hearing, work);
    this.#next();
  }

  /** The virtual finish time of a slice that takes as long as the connection's last one. */
  #after({ doneMs, tookMs }: Hearing): number {
    return Math.max(doneMs, this.#sharedMs) + Math.min(tookMs, COUNTED_MS_MAX);
  }

  #hasTime(): boolean {
    const nowMs = this.#clock.monotonic();
    if (this.#sinceMs !== null) return nowMs - this.#sinceMs < limits.receiveMsPerTurn;
    this.#sinceMs = nowMs;
    this.#clock.defer(() => {
      this.#sinceMs = null;
      this.#next();
    });
    return true;
  }

  #next(): void {
    if (this.#line.length === 0 || !this.#hasTime()) return;
    const next = this.#line.shift();
    if (next !== undefined) this.#hear(next.hearing, next.work);
  }
}
