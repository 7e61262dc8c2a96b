/**
 * Who is heard next. Thousands of connections may have received something in one turn of the event
 * loop, and what some of them sent may take a thousand times as long to read as it took to send. So
 * a turn has some milliseconds for all of them, and who finds none left stands in a line.
 *
 * The line is fair by time, not by turns (weighted fair queueing): its clock shows what each of
 * those who wait should have had by now, and they stand in the order in which they would be done if
 * all were heard together. Who says little is heard soon, and who says much comes once a round. How
 * long somebody will take is not known; it is taken to be as long as the last time.
 */

import { afterPromises } from './host.ts';
import { limits } from './limits.ts';
import type { Clock } from './ports.ts';

/** What is known of one connection. */
export interface Hearing {
  /** When what it has had would be over, on the clock of the line. */
  doneMs: number;
  /** For how long it was heard the last time. */
  tookMs: number;
  /** What it asks for while it is heard; `null` when it is not. */
  asked: (() => void)[] | null;
}

interface Waiting {
  readonly dueMs: number;
  readonly hearing: Hearing;
  readonly work: () => void;
}

/** Of what one took at once: who was heard while the process had a pause hardly pays for it. */
const COUNTED_MS_MAX = 0.25;

export class Receiving {
  readonly #clock: Pick<Clock, 'monotonic' | 'defer'>;
  /** The next one first; equal ones in the order in which they came. */
  readonly #line: Waiting[] = [];
  /** The clock of the line. */
  #sharedMs = 0;
  /** When this turn of the event loop began to hear connections; `null` when it has not. */
  #sinceMs: number | null = null;

  constructor(clock: Pick<Clock, 'monotonic' | 'defer'>) {
    this.#clock = clock;
  }

  /** Connections that wait to be heard. */
  get waiting(): number {
    return this.#line.length;
  }

  /** For a new connection. */
  newcomer(): Hearing {
    return { doneMs: this.#sharedMs, tookMs: 0, asked: null };
  }

  /** Does `work` at once if there is time; otherwise says false, and does it when there is. */
  take(hearing: Hearing, work: () => void): boolean {
    if (!this.#hasTime()) {
      this.wait(hearing, work);
      return false;
    }
    if (hearing.asked === null) this.#hear(hearing, work);
    else work();
    return true;
  }

  /** Does `work` when it is the connection's turn, never at once. */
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
    // What follows from it at once is a part of it: streams hand on in the next tick, calls go on
    // when their promises have settled, and so does a TLS handshake that has begun.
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

  /** When it is done if it takes as long as the last time. */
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
