/** Implements the `fail` and `hold` faults: matches them against messages, and keeps held calls. */

import { Code, EtcdError, errors } from '../../../base/errors.ts';
import { InjectedFault } from '../../../base/fault.ts';
import { ValueError } from '../../../base/value-error.ts';
import { checkFields } from '../../../config/check-fields.ts';
import { type Journal, WAIT_FIELDS } from './journal.ts';
import {
  checkCount,
  checkIsWrite,
  ERROR_CODES,
  FAULT_METHODS,
  isInScope,
  keyMatcher,
  MATCH_FIELDS,
  methodNamed,
  operationText,
  type Scope,
} from './match.ts';
import type { CallRecord } from './record.ts';
import type { Call, CallFault, CallHold, CallHoldOptions, CallWaitOptions } from './types.ts';

/**
 * The fields that decide whether a fault matches a message. This is not a whole `CallRecord`,
 * because faults also apply to stream messages that are not logged.
 */
export type Message = Pick<CallRecord, 'origin' | 'method' | 'spans' | 'isBackground'> &
  Partial<Pick<CallRecord, 'isWrite' | 'wroteNothing'>>;

export type Condition = 'method' | 'background' | 'scope' | 'key' | 'isWrite' | 'written';

export interface Rule {
  readonly scope: Scope;
  readonly text: string;
  /** The RPC method that the fault applies to, or null for any method. */
  readonly method: string | null;
  readonly isCarriedOut: boolean;
  readonly times: number;
  readonly conditions: Readonly<Record<Condition, (message: Message) => boolean>>;
  matches(message: Message): boolean;
}

/** Bounds the bytes in one hold, and those queued behind a held message on a stream. */
export const HELD_BYTES_MAX: number = 64 * 1024 * 1024;
export const MESSAGE_OVERHEAD_BYTES = 1024;

const HOLD_FIELDS = { ...MATCH_FIELDS, times: 'a number', isCarriedOut: 'a boolean' } as const;
const FAIL_FIELDS = { ...HOLD_FIELDS, code: ERROR_CODES, message: 'a string' } as const;

/** A fault for at least this many calls simulates an outage, and hits background requests too. */
const OUTAGE_TIMES_MIN = 100;
/**
 * A fault on one of these methods (null: no method given) skips the requests that the client sends
 * by itself, unless the fault simulates an outage.
 */
const FOREGROUND_METHODS = [null, 'range', 'txn', 'leaseRevoke', 'memberList'];

function ruleOf(kind: 'fail' | 'hold', given: CallHoldOptions, scope: Scope): Rule {
  checkFields(`${kind}()`, given, kind === 'fail' ? FAIL_FIELDS : HOLD_FIELDS);
  const method = methodNamed(given.method, FAULT_METHODS);
  const isForEvents = method === 'watchEvent';
  const { times = isForEvents && kind === 'hold' ? Number.POSITIVE_INFINITY : 1 } = given;
  if (times < 1 || Math.floor(times) !== times) {
    throw new ValueError(`option times must be a positive integer or Infinity, not ${times}`);
  }
  const hasKey = keyMatcher(given, method);
  const { isWrite } = given;
  checkIsWrite(isWrite, method);
  const isCarriedOut = isForEvents || given.isCarriedOut === true;
  const sparesBackground = times < OUTAGE_TIMES_MIN && FOREGROUND_METHODS.includes(method);
  // Watch events match a fault that names `watchEvent`. They also match a `fail` fault on responses
  // (`isCarriedOut`) that names `watch` or no method.
  const takesEvents =
    isForEvents || (kind === 'fail' && isCarriedOut && (method ?? 'watch') === 'watch');
  const conditions: Rule['conditions'] = {
    method: ({ method: name }) => (name === 'watchEvent' ? takesEvents : (method ?? name) === name),
    background: ({ isBackground }) => !(isBackground && sparesBackground),
    scope: ({ origin }) => isInScope(scope, origin),
    key: ({ spans }) => hasKey(spans),
    isWrite: (message) => isWrite === undefined || isWrite === (message.isWrite === true),
    written: (message) => !(isWrite && isCarriedOut && message.isWrite && message.wroteNothing),
  };
  const tests = Object.values(conditions);
  return {
    scope,
    text: operationText(scope, kind, given),
    method,
    isCarriedOut,
    times,
    conditions,
    matches: (message) => tests.every((test) => test(message)),
  };
}

/**
 * A fault that affects up to `rule.times` matching calls. A call first reserves a use with `take`.
 *
 * Invariant: each reserved use is either counted in `hits` or returned with `giveBack`, so only
 * calls that the fault affected count towards `times`.
 */
export class RuleFault extends InjectedFault<Rule> {
  /** The number of hits, plus the uses reserved by calls that are still executing. */
  #taken = 0;

  /** Reserves one use of the fault if it matches. */
  take(message: Message): boolean {
    if (!this.isActive || this.#taken >= this.rule.times) return false;
    if (!this.rule.matches(message)) return false;
    this.#taken++;
    return true;
  }

  giveBack(): void {
    this.#taken--;
  }
}

export class Failure extends RuleFault {
  readonly #error: EtcdError;

  constructor(given: CallFault, scope: Scope) {
    super(ruleOf('fail', given, scope));
    const { code = 'UNAVAILABLE', message = 'this call was made to fail by a test' } = given;
    this.#error = new EtcdError(Code[code === 'CANCELLED' ? 'CANCELED' : code], message);
  }

  /** Counts the use that `take` reserved as a hit, and returns the error to fail the call with. */
  strike(): EtcdError {
    if (++this.hits >= this.rule.times) this.clear();
    return this.#error;
  }
}

/** Continues a held call, or fails it with the error. */
type Resume = (error: EtcdError | null) => void;

export class Holding extends RuleFault implements CallHold {
  readonly #log: Journal;
  readonly #reached: CallRecord[] = [];
  readonly #held = new Map<CallRecord, Resume>();
  #bytes = 0;

  constructor(given: CallHoldOptions, scope: Scope, log: Journal) {
    super(ruleOf('hold', given, scope));
    this.#log = log;
    this.onClear(() => {
      this.#resume(() => true, null);
      log.changed(null);
    });
  }

  /** Holds `call` until the hold is released. The caller has reserved a use with `take`. */
  keep(call: CallRecord, bytes: number, resume: Resume): void {
    if (!this.isActive) return resume(null);
    if (this.#bytes > HELD_BYTES_MAX) {
      this.giveBack();
      return resume(errors.tooManyRequests);
    }
    this.#bytes += bytes + MESSAGE_OVERHEAD_BYTES;
    this.hits++;
    call.outcome = 'HELD';
    call.fault = 'hold';
    this.#reached.push(call);
    this.#held.set(call, resume);
    this.#log.faults.hit(call, this);
    this.#log.changed(call);
  }

  /** Fails the held calls of a member that stops. */
  abort(member: string, error: EtcdError): void {
    this.#resume((call) => call.origin.member === member, error);
  }

  async reached(options: CallWaitOptions = {}): Promise<Call> {
    checkFields('reached()', options, WAIT_FIELDS);
    const { count = 1 } = options;
    const { text, times } = this.rule;
    checkCount('count', count, 1);
    if (count > times) throw new ValueError(`count is ${count}, but the hold has times: ${times}`);
    return await this.#log.wait(
      `${text} was not reached${count > 1 ? ` ${count} times` : ''}`,
      options,
      () => this.#reached[count - 1] ?? (this.isActive ? undefined : 'it was released'),
    );
  }

  release(): void {
    this.clear();
  }

  #resume(which: (call: CallRecord) => boolean, error: EtcdError | null): void {
    for (const [call, resume] of this.#held) {
      if (!which(call)) continue;
      this.#held.delete(call);
      if (!call.isFinished) call.outcome = 'PENDING';
      this.#log.changed(call);
      resume(error);
    }
  }
}

/** The active faults, oldest first. */
export class Rules {
  #active: readonly (Failure | Holding)[] = [];

  get active(): readonly (Failure | Holding)[] {
    return this.#active;
  }

  add(fault: Failure | Holding): void {
    this.#active = [...this.#active, fault];
    fault.onClear(() => {
      this.#active = this.#active.filter((other) => other !== fault);
    });
  }

  /**
   * Reserves one use of the oldest `fail` fault that matches `message`. `isCarriedOut` limits the
   * search to faults on responses (true) or on requests (false).
   */
  failure(
    message: Message,
    isCarriedOut?: boolean,
    among: Rules['active'] = this.#active,
  ): Failure | undefined {
    return among.find(
      (fault): fault is Failure =>
        fault instanceof Failure &&
        fault.rule.isCarriedOut === (isCarriedOut ?? fault.rule.isCarriedOut) &&
        fault.take(message),
    );
  }

  /** Reserves the oldest matching `hold` fault. */
  hold(
    message: Message,
    isCarriedOut: boolean,
    among: Rules['active'] = this.#active,
  ): Holding | undefined {
    return among.find(
      (fault): fault is Holding =>
        fault instanceof Holding && fault.rule.isCarriedOut === isCarriedOut && fault.take(message),
    );
  }

  /** Clears the faults that were injected on a member or link, or all of them. */
  clear({ member, link }: Scope = {}): void {
    for (const fault of this.#active) {
      const { scope } = fault.rule;
      if ((member ?? scope.member) === scope.member && (link ?? scope.link) === scope.link) {
        fault.clear();
      }
    }
  }
}
