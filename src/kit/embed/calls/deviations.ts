/**
 * Marks and warns of the calls that fared better than they would on etcd (`config/behavior.ts`).
 *
 * A member reports when it rescues a call, which is before the outcome is known. If the call then
 * fails for an outage anyway, or its client gives up, the client has seen no deviation from etcd.
 */

import { Code, codeOf } from '../../../base/errors.ts';
import type { Cancellable } from '../../../base/ports.ts';
import { ETCD_OUTCOMES } from '../../../config/behavior.ts';
import { warnOfDeviation } from '../warnings.ts';
import type { CallRecord } from './record.ts';

/** To be called with each outcome of a call or stream. `error` is null for a response. */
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
    // The removal of a lock's key unblocks the clients behind it, however this call ends.
    const hasFailed = caller.cancelled || OUTAGES.includes(codeOf(error));
    if (hasFailed && outcome !== ETCD_OUTCOMES.lockKey) return;
    if (call !== null) call.spared = outcome;
    warnOfDeviation(method, outcome);
  };
}
