/**
 * Implements `CallControls`, which logs, fails and holds the calls of a member, cluster or link.
 */

import { assert } from '../../../base/assert.ts';
import type { Fault } from '../../../base/fault.ts';
import { checkFields } from '../../../config/check-fields.ts';
import { delayOf } from '../../../config/durations.ts';
import type { Interceptor } from './interceptor.ts';
import { WAIT_FIELDS } from './journal.ts';
import { callMatcher, checkCount, FILTER_FIELDS, operationText, type Scope } from './match.ts';
import type { CallRecord } from './record.ts';
import type {
  Call,
  CallControls,
  CallFault,
  CallFilter,
  CallHold,
  CallHoldOptions,
  CallLog,
  CallWaitOptions,
} from './types.ts';
import type { UnhitFaults } from './unhit.ts';

/** Faults that can block a client indefinitely, before its call reaches the log. */
const BLOCKING = ['pause', 'blackHole', 'silenceConnections'];
/** A delay fault of at least this length is treated as blocking the client, like a pause. */
const BLOCKING_DELAY_MS = 10_000;

/** What the controls need of a store or cluster. */
export interface CallSource {
  readonly calls: Interceptor;
  readonly plan: { readonly program: string | null };
  refusal(what: string): Error;
}

export abstract class ScopedCalls implements CallControls {
  readonly #source: CallSource;
  readonly #calls: Interceptor;
  readonly #scope: Scope;
  /** Log entries up to this ID are ignored: an earlier link may have had the same name. */
  readonly #after: number;

  constructor(source: CallSource, scope: Scope) {
    const { calls } = source;
    this.#source = source;
    this.#calls = calls;
    this.#scope = scope;
    this.#after = scope.link === undefined ? 0 : calls.log.lastId;
  }

  /** Returns the source of `callLog().unhitFaults`. */
  static unhitFaultsOf(controls: CallControls): UnhitFaults {
    assert(#calls in controls, 'the controls are in this thread');
    return controls.#calls.unhit;
  }

  /** Throws if `use` is not possible now, for example because this object is closed. */
  protected abstract checkCan(use: 'inject' | 'wait' | 'read'): void;

  /** Throws if the members are another program, whose calls the kit does not see. */
  #checkVisible(what: string): void {
    if (this.#source.plan.program !== null) throw this.#source.refusal(what);
  }

  fail(fault: CallFault = {}): Fault {
    this.#checkVisible('fail()');
    this.checkCan('inject');
    return this.#calls.fail(fault, this.#scope);
  }

  hold(options: CallHoldOptions = {}): CallHold {
    this.#checkVisible('hold()');
    this.checkCan('inject');
    return this.#calls.hold(options, this.#scope);
  }

  calls(filter: CallFilter = {}): Call[] {
    this.#checkVisible('calls()');
    this.checkCan('read');
    const matches = callMatcher(filter, this.#scope);
    const { log } = this.#calls;
    const after = Math.max(filter.after ?? 0, this.#after);
    log.checkCompleteAfter(after);
    return log.callsAfter(after).flatMap((call) => (matches(call) ? [call.toCall()] : []));
  }

  async waitForCall(options: CallFilter & CallWaitOptions = {}): Promise<Call> {
    this.#checkVisible('waitForCall()');
    this.checkCan('wait');
    checkFields('waitForCall()', options, { ...FILTER_FIELDS, ...WAIT_FIELDS });
    const { count = 1, timeout: _, ...filter } = options;
    checkCount('count', count, 1);
    const { log } = this.#calls;
    log.checkEnabled();
    const matches = callMatcher(filter, this.#scope);
    const counted = new WeakSet<CallRecord>();
    let missing = count;
    const isLast = (call: CallRecord): boolean => {
      const isDue = call.isFinished || filter.outcome !== undefined;
      if (!isDue || !matches(call) || counted.has(call)) return false;
      counted.add(call);
      return --missing === 0;
    };
    const earlier = log.callsAfter(Math.max(filter.after ?? 0, this.#after)).find(isLast);
    return await log.wait(
      operationText(this.#scope, 'waitForCall', options),
      options,
      (call) => earlier ?? (call !== null && isLast(call) ? call : undefined),
    );
  }

  callLog(options: { readonly last?: number } = {}): CallLog {
    checkFields('callLog()', options, { last: 'a number' });
    checkCount('last', options.last ?? 0, 0);
    const log = this.#calls.log.read(options.last);
    return { ...log, text: this.#gapText() + log.text, unhitFaults: this.#calls.unhit.list() };
  }

  /** Says why the log has no calls, so that a reader does not conclude that there were none. */
  #gapText(): string {
    const { program } = this.#source.plan;
    if (!this.#calls.log.isEnabled) return '(calls are not recorded, because callLogSize is 0)\n';
    return program === null ? '' : `(calls are not recorded, because the members run ${program})\n`;
  }

  /** Logs a fault that the method `name` has injected. */
  protected logged(fault: Fault, name: string, ...args: readonly unknown[]): Fault {
    const text = operationText(this.#scope, name, ...args);
    return this.#calls.logged(fault, text, BLOCKING.includes(name));
  }

  /** Logs a delay fault that the method `name` has injected. A long delay is marked as blocking. */
  protected loggedDelay(fault: Fault, name: string, given: unknown, delay: string | number): Fault {
    const text = operationText(this.#scope, name, given);
    this.#calls.logged(fault, text, delayOf(delay) >= BLOCKING_DELAY_MS);
    // `disturbDisk({})` only clears the previous fault, so do not report that it affected nothing.
    if (JSON.stringify(given) === '{}') fault.optional();
    return fault;
  }

  protected clearCallFaults(): void {
    this.#calls.rules.clear(this.#scope);
  }
}
