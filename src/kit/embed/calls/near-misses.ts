/** Finds the calls that almost matched a `fail` or `hold` fault, and says why each did not. */

import { lineOf } from './format.ts';
import { FAULT_METHODS, hasKeys } from './match.ts';
import { type CallRecord, WRITE_METHODS } from './record.ts';
import type { Condition, Rule } from './rules.ts';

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

/** The IDs of the log entries between which a fault was active. */
export interface Lifetime {
  readonly id: number;
  endId: number;
}

/** Describes the calls that almost matched: the first one for each reason and method. */
export function nearMisses(rule: Rule, lifetime: Lifetime, calls: readonly CallRecord[]): string[] {
  const groups = new Map<string, { call: CallRecord; reason: Reason; others: number }>();
  for (const call of calls) {
    const reason = reasonOf(rule, lifetime, call);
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
function reasonOf(rule: Rule, { id, endId }: Lifetime, call: CallRecord): Reason | null {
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
