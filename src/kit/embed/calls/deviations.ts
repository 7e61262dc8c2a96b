/**
 * Marks calls that would have failed or waited on etcd (`config/behavior.ts`), and warns of them.
 *
 * A member reports a deviation before the call's outcome is known. If the call then fails in an
 * outage anyway, or its client cancels it, the client has seen no deviation, so none is reported.
 */

import { Code, codeOf } from '../../../base/errors.ts';
import type { Cancellable } from '../../../base/ports.ts';
import { ETCD_OUTCOMES } from '../../../config/behavior.ts';
import { warnOfDeviation } from '../warnings.ts';
import type { CallRecord } from './record.ts';

/** Receives each outcome of a call or stream. `error` is null for a successful response. */
export type NoteOutcome = (call: CallRecord | null, error: unknown) => void;

const OUTAGES: readonly Code[] = [Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED];

export function noticingDeviations(caller: Cancellable, method: string): NoteOutcome {
  let rescue: string | null = null;
  caller.onDeviation = (outcome) => {
    if (rescue === null || outcome === ETCD_OUTCOMES.lockKey) rescue = outcome;
  };
  return (call, error) => {
    const outcome = rescue;
    rescue = null;
    if (outcome === null) return;
    // A call that failed here too fared no better than on etcd, so nothing is reported. The
    // exception is a failed lock whose key was removed: on etcd that key would block other waiters.
    const hasFailed = caller.cancelled || OUTAGES.includes(codeOf(error));
    if (hasFailed && outcome !== ETCD_OUTCOMES.lockKey) return;
    if (call !== null) call.spared = outcome;
    warnOfDeviation(method, outcome);
  };
}
