/** Keeps the faults that have affected nothing, and finds the calls that almost matched them. */

import type { Fault } from '../../../base/fault.ts';
import { lineOf } from './format.ts';
import type { Journal } from './journal.ts';
import { FAULT_METHODS, hasKeys } from './match.ts';
import { type CallRecord, WRITE_METHODS } from './record.ts';
import { type Condition, type Rule, RuleFault } from './rules.ts';
import type { UnhitFault } from './types.ts';

const FAULTS_MAX = 100;
const NEAR_MISSES_MAX = 5;

/** Why a call did not hit a fault, from the closest miss to the farthest. */
const REASONS = {
  otherFault: 'another fault took it',
  unfinished: 'it has no response yet',
  abandoned: 'its client had gone',
  refused: 'it was not executed',
  written: 'it wrote nothing',
  reserved: 'the fault was reserved for another call',
  writeMethod: 'it writes by another method, which isWrite: true would match',
  background: 'the client sent it by itself',
  scope: 'it used another link or member',
  late: 'it came after the fault was cleared',
  early: 'it came before the fault',
  key: 'it names other keys',
  isWrite: 'isWrite does not match',
  method: 'it has another method',
} as const;

type Reason = keyof typeof REASONS;

/** A fault's description, and the IDs of the log entries between which it was active. */
interface Injection {
  readonly text: string;
  readonly id: number;
  endId: number;
}

export class UnhitFaults {
  readonly #log: Journal;
  readonly #faults = new Map<Fault, Injection>();

  constructor(log: Journal) {
    this.#log = log;
  }

  /** Starts tracking `fault`. The newest log entry must be that of its injection. */
  add(fault: Fault, text: string): void {
    for (const other of this.#faults.keys()) if (other.hits > 0) this.forget(other);
    // Safety: a fault is dropped only in favour of cleared ones, which can no longer be hit.
    const cleared = [...this.#faults.keys()].filter(({ isActive }) => !isActive);
    for (const other of cleared.slice(0, -FAULTS_MAX)) this.forget(other);
    const injection = { text, id: this.#log.lastId, endId: Number.POSITIVE_INFINITY };
    this.#faults.set(fault, injection);
    if (!(fault instanceof RuleFault)) return;
    fault.onClear(() => {
      injection.endId = this.#log.lastId;
    });
  }

  forget(fault: Fault): void {
    this.#faults.delete(fault);
  }

  list(): UnhitFault[] {
    const unhit = [...this.#faults].filter(([{ hits }]) => hits === 0).slice(-FAULTS_MAX);
    const calls = unhit.length === 0 ? [] : this.#log.callsAfter(0);
    return unhit.map(([fault, injection]) => ({
      id: injection.id,
      text: injection.text,
      nearMisses: fault instanceof RuleFault ? nearMisses(fault.rule, injection, calls) : [],
    }));
  }
}

/** Describes the calls that almost matched: the first one for each reason and method. */
function nearMisses(rule: Rule, injection: Injection, calls: readonly CallRecord[]): string[] {
  const groups = new Map<string, { call: CallRecord; reason: Reason; others: number }>();
  for (const call of calls) {
    const reason = reasonOf(rule, injection, call);
    if (reason === null) continue;
    const name = `${reason} ${call.method}`;
    const group = groups.get(name);
    if (group === undefined) groups.set(name, { call, reason, others: 0 });
    else group.others++;
  }
  const order = Object.keys(REASONS);
  return [...groups.values()]
    .sort((a, b) => order.indexOf(a.reason) - order.indexOf(b.reason))
    .slice(0, NEAR_MISSES_MAX)
    .map(({ call, reason, others }) => {
      const more = others > 0 ? `; ${others} more like it` : '';
      return `${lineOf(call.toCall()).trimEnd()} (${REASONS[reason]}${more})`;
    });
}

/**
 * Returns why the fault did not affect `call`. Returns null unless the call almost matched, which
 * means that it failed at most one of the fault's conditions.
 */
function reasonOf(rule: Rule, { id, endId }: Injection, call: CallRecord): Reason | null {
  if (!FAULT_METHODS.includes(call.method)) return null;
  let reason: Reason | null = call.id < id ? 'early' : call.id > endId ? 'late' : null;
  for (const condition in rule.conditions) {
    if (rule.conditions[condition as Condition](call)) continue;
    if (reason !== null) return null;
    reason = condition as Condition;
  }
  if (reason === 'method') return methodReasonOf(rule.method, call);
  if (reason !== null) return reason;
  if (call.fault !== null) return 'otherFault';
  if (!call.isFinished) return 'unfinished';
  if (call.isAbandoned) return 'abandoned';
  return call.outcome === 'OK' ? 'reserved' : 'refused';
}

/**
 * Classifies a call that matches a fault in all but its method. Returns null, so that the call is
 * not reported, unless both the call and the fault's `method` work on keys.
 */
function methodReasonOf(method: string | null, call: CallRecord): Reason | null {
  if (method === null || !hasKeys(method) || call.spans.length === 0) return null;
  return call.isWrite && (method === 'txn' || WRITE_METHODS.has(method)) ? 'writeMethod' : 'method';
}
