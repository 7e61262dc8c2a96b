/**
 * Keeps the log entries of a test's faults, and the first calls that each one hit. A failure report
 * shows only the end of the call log, from which a busy service soon pushes them.
 */

import { Code, codeOf } from '../../../base/errors.ts';
import type { CallRecord } from './record.ts';
import type { CallLogEvent } from './types.ts';

/** The latest this many events are kept, and as many calls. */
const ENTRIES_MAX = 100;
const CALLS_PER_FAULT_MAX = 3;
const OUTAGES: readonly Code[] = [Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED];

export class FaultHistory {
  #events: readonly CallLogEvent[] = [];
  #calls: readonly CallRecord[] = [];
  readonly #hits = new WeakMap<object, number>();

  add(event: CallLogEvent): void {
    this.#events = [...this.#events, event].slice(-ENTRIES_MAX);
  }

  /** Keeps `call` if it is among the first that `fault` has hit. */
  hit(call: CallRecord, fault: object): void {
    const hits = this.#hits.get(fault) ?? 0;
    if (hits === CALLS_PER_FAULT_MAX) return;
    this.#hits.set(fault, hits + 1);
    this.#calls = [...this.#calls, call].slice(-ENTRIES_MAX);
  }

  /**
   * Looks at a call's outcome. Each `fail` fault has an error object of its own, which identifies
   * it. Other faults, such as a crash, mark no calls, so an outage is blamed on the latest one.
   */
  finished(call: CallRecord, error: unknown): void {
    const latest = this.#events.at(-1);
    if (latest === undefined) return;
    if (call.fault === 'fail') this.hit(call, Object(error));
    else if (call.isAbandoned || (error !== null && OUTAGES.includes(codeOf(error)))) {
      this.hit(call, latest);
    }
  }

  /**
   * Returns the entries up to `lastId`, oldest first. They include the first of `logged` that still
   * await a response, because a fault may have made them hang.
   */
  upTo(lastId: number, logged: readonly CallRecord[]): (CallRecord | CallLogEvent)[] {
    const sinceId = this.#events[0]?.id ?? lastId;
    const hanging = logged.filter(({ id, outcome }) => id > sinceId && outcome === 'PENDING');
    const all = [...this.#events, ...this.#calls, ...hanging.slice(0, CALLS_PER_FAULT_MAX)];
    return [...new Set(all)].filter(({ id }) => id <= lastId).sort((a, b) => a.id - b.id);
  }

  clear(): void {
    this.#events = [];
    this.#calls = [];
  }
}
