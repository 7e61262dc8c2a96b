/** The call log of one store or cluster: a ring buffer of entries, and the pending waits on it. */

import { must } from '../../../base/assert.ts';
import { codeOf, EtcdError } from '../../../base/errors.ts';
import type { Clock } from '../../../base/ports.ts';
import { ValueError } from '../../../base/value-error.ts';
import { codeName } from '../../../client/errors.ts';
import { millisecondsOf } from '../../../config/durations.ts';
import type { LeaseView } from '../../../lease/lessor.ts';
import { after, systemClock } from '../../../platform/clock.ts';
import { FaultHistory } from './fault-history.ts';
import { expiryText, lineOf } from './format.ts';
import type { CallRecord } from './record.ts';
import type { Call, CallLog, CallLogEvent, CallWaitOptions } from './types.ts';

type Entry = CallRecord | CallLogEvent;

interface Waiter {
  look(changed: CallRecord | null): void;
  fail(reason: string): void;
}

export const WAIT_FIELDS = { count: 'a number', timeout: null } as const;

/** The call log's memory limit. Entries can be large, since filters need their keys in full. */
const BYTES_MAX = 32 * 1024 * 1024;
const SPAN_OVERHEAD_BYTES = 64;
const WAITERS_MAX = 1000;
const ENTRIES_IN_ERROR = 20;
const EARLIER_FAULTS = '(earlier faults, and the first calls that they hit)\n';

export class Journal {
  readonly isEnabled: boolean;
  readonly faults: FaultHistory = new FaultHistory();
  /**
   * The maximum number of entries other than lease expiries. Counting those would let a burst of
   * expiries evict the calls.
   */
  readonly #size: number;
  /** The maximum number of entries, including lease expiries. */
  readonly #capacity: number;
  readonly #clock: Clock;
  readonly #startMs: number;
  readonly #waiters = new Set<Waiter>();
  /** Invariant: each entry from `#firstId` to `#lastId` is at its ID modulo the capacity. */
  readonly #ring: (Entry | undefined)[] = [];
  #firstId = 1;
  #lastId = 0;
  #dropped = 0;
  #bytes = 0;
  #expiries = 0;

  constructor(clock: Clock, size = 10_000) {
    this.isEnabled = size > 0;
    this.#size = size;
    this.#capacity = 2 * size;
    this.#clock = clock;
    this.#startMs = clock.monotonic();
  }

  get lastId(): number {
    return this.#lastId;
  }

  /** Appends a call. Its keys must not change afterwards, because they count towards `#bytes`. */
  begin(call: CallRecord): CallRecord {
    call.id = this.#lastId + 1;
    call.timeMs = this.#timeMs();
    this.#append(call);
    this.changed(call);
    return call;
  }

  /** Records a call's outcome, unless it already has one. `error` is null for a success. */
  finish(call: CallRecord, error: unknown): void {
    if (call.isFinished) return;
    call.outcome = error === null ? 'OK' : codeName(codeOf(error));
    if (error instanceof EtcdError) call.error = error.message;
    this.faults.finished(call, error);
    this.changed(call);
  }

  note(type: CallLogEvent['type'], text: string): CallLogEvent {
    const event = { type, id: this.#lastId + 1, timeMs: this.#timeMs(), text };
    this.#append(event);
    return event;
  }

  /** Logs an event that a failure report shows however many entries follow it. */
  noteFault(type: CallLogEvent['type'], text: string): void {
    if (this.isEnabled) this.faults.add(this.note(type, text));
  }

  /** Logs the expiry of a lease, once `member` has revoked it. */
  noteExpiry(
    member: string,
    lease: LeaseView | null,
    revoked: Promise<{ revision: number }>,
  ): void {
    if (!this.isEnabled || lease === null) return;
    // The text is built now, because the revocation will empty `lease.keys`.
    const start = expiryText(member, lease);
    const hasKeys = lease.keys.size > 0;
    const append = ({ revision }: { revision: number }): void => {
      const text = hasKeys ? `${start} at revision ${revision}` : start;
      const id = this.#lastId + 1;
      this.#append({ type: 'lease', id, timeMs: this.#timeMs(), text, lease: String(lease.id) });
    };
    // A failed revocation is not logged, because the leader retries it.
    revoked.then(append, () => undefined);
  }

  /** Makes each pending wait check its condition again. */
  changed(call: CallRecord | null): void {
    if (this.#waiters.size > 0) for (const waiter of this.#waiters) waiter.look(call);
  }

  callsAfter(id: number): CallRecord[] {
    return this.#entriesAfter(id).filter((entry) => entry.type === 'call');
  }

  checkEnabled(): void {
    if (!this.isEnabled) throw new ValueError('the call log is off, because callLogSize is 0');
  }

  checkCompleteAfter(id: number): void {
    this.checkEnabled();
    if (this.#dropped === 0 || id >= this.#firstId - 1) return;
    throw new Error(
      `the call log has dropped its ${this.#dropped} oldest entries, so calls may be missing: ` +
        `pass an "after" of at least ${this.#firstId - 1}, or raise callLogSize`,
    );
  }

  read(last = this.#capacity): Omit<CallLog, 'unhitFaults'> {
    const dropped = this.#dropped;
    const lastId = this.#lastId;
    const entries = this.#entriesAfter(lastId - last).map(copyOf);
    const hidden = lastId - this.#firstId + 1 - entries.length;
    const text =
      (dropped > 0 ? `(${dropped} older entries were dropped)\n` : '') +
      (hidden > 0 ? `(${hidden} earlier entries are not shown)\n` : '') +
      entries.map(lineOf).join('');
    const earlier = this.faults.upTo(lastId - entries.length, this.callsAfter(0));
    const earlierFaults = EARLIER_FAULTS + earlier.map(copyOf).map(lineOf).join('');
    return { entries, dropped, lastId, text, ...(earlier.length > 0 && { earlierFaults }) };
  }

  /** Calls `find` now and after each change, until it returns a call or a reason to give up. */
  wait(
    what: string,
    { timeout = '10s' }: CallWaitOptions,
    find: (changed: CallRecord | null) => CallRecord | string | undefined,
  ): Promise<Call> {
    const ms = millisecondsOf(timeout, 'timeout');
    if (this.#waiters.size >= WAITERS_MAX) {
      throw new Error(`${WAITERS_MAX} waits for a call are pending, which is the limit`);
    }
    return new Promise((resolve, reject) => {
      const stopTimer = after(systemClock, ms, () => waiter.fail(`timed out after ${ms} ms`));
      const stop = (): void => {
        stopTimer();
        this.#waiters.delete(waiter);
      };
      const waiter: Waiter = {
        look(changed) {
          const found = find(changed);
          if (found === undefined) return;
          if (typeof found === 'string') return waiter.fail(found);
          stop();
          resolve(found.toCall());
        },
        fail: (reason) => {
          stop();
          const { earlierFaults = '', text } = this.read(ENTRIES_IN_ERROR);
          reject(
            new Error(`${what}: ${reason}. The end of the call log:\n${earlierFaults}${text}`),
          );
        },
      };
      this.#waiters.add(waiter);
      waiter.look(null);
    });
  }

  failWaiters(reason: string): void {
    for (const waiter of this.#waiters) waiter.fail(reason);
  }

  /** Drops all entries. IDs are not reused, so an ID saved for `CallFilter.after` stays valid. */
  clear(): void {
    while (this.#firstId <= this.#lastId) this.#dropOldest();
    this.#dropped = 0;
    this.faults.clear();
  }

  #append(entry: Entry): void {
    if (!this.isEnabled) return;
    this.#bytes += bytesOf(entry);
    if (entry.type === 'lease') this.#expiries++;
    if (entry.id - this.#firstId === this.#capacity) this.#dropOldest();
    while (entry.id - this.#firstId - this.#expiries >= this.#size) this.#dropOldest();
    while (this.#bytes > BYTES_MAX && this.#firstId < entry.id) this.#dropOldest();
    this.#ring[++this.#lastId % this.#capacity] = entry;
  }

  #dropOldest(): void {
    const oldest = this.#entry(this.#firstId);
    this.#bytes -= bytesOf(oldest);
    if (oldest.type === 'lease') this.#expiries--;
    this.#ring[this.#firstId++ % this.#capacity] = undefined;
    this.#dropped++;
  }

  #entriesAfter(id: number): Entry[] {
    const first = Math.max(id + 1, this.#firstId);
    return Array.from({ length: this.#lastId - first + 1 }, (_, i) => this.#entry(first + i));
  }

  #entry(id: number): Entry {
    return must(this.#ring[id % this.#capacity], 'the entry is kept');
  }

  #timeMs(): number {
    return Math.round(this.#clock.monotonic() - this.#startMs);
  }
}

function copyOf(entry: Entry): Call | CallLogEvent {
  return entry.type === 'call' ? entry.toCall() : { ...entry };
}

function bytesOf(entry: Entry): number {
  if (entry.type !== 'call') return entry.text.length;
  let bytes = entry.spans.length * SPAN_OVERHEAD_BYTES;
  for (const { key, rangeEnd } of entry.spans) bytes += key.length + rangeEnd.length;
  return bytes;
}
