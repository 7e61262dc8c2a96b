/** Checks a state that was replayed from the first entry of the WAL against the damaged backend. */

import { bucketRange, buckets } from '../../../base/buckets.ts';
import { parseRecordKey } from '../../../mvcc/record.ts';
import type { StateMachine } from '../../../replica/apply/state-machine.ts';
import { isSure } from './backend-remains.ts';
import type { Loaded } from './load.ts';

const COMPARED = [buckets.authRoles, buckets.authUsers, buckets.key, buckets.lease];

/**
 * Whether the replayed `state` matches every readable record of the damaged backend. It may not if
 * the member ran another release or other flags: one write with a different result shifts all later
 * revisions. `state` must be at the backend's applied index, or may be beyond it if that index is
 * only a lower bound.
 */
export async function agrees(state: StateMachine, loaded: Loaded): Promise<boolean> {
  const { rows, damage, revision, applied } = loaded;
  const { store } = state;
  if (applied.isExact && revision !== null && store.revision !== revision) return false;
  let confirmed = 0;
  for (const bucket of applied.isExact ? COMPARED : [buckets.key]) {
    for await (const page of rows.walk(bucketRange(bucket))) {
      for (const { key, value } of page) {
        const replayed = state.rows.get(key);
        if (replayed !== null && Buffer.compare(replayed, value) === 0) {
          if (bucket === buckets.key) confirmed++;
        } else if (bucket !== buckets.key) {
          if (isSure(damage, key)) return false;
        } else if (replayed !== null || parseRecordKey(key).main > store.compactRevision) {
          return false;
        }
      }
    }
  }
  return confirmed > 0 || (applied.isExact && revision !== null);
}
