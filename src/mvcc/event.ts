/** One change of one key, as watchers see it. */

import type { CopyPool } from '../base/copy-pool.ts';
import { type Key, type LeaseId, NO_LEASE, type Revision, type RowKey } from '../base/types.ts';
import { decodeKeyState, type EncodedKeyValue, encodeDeleted, keyOf } from '../codec/key-value.ts';
import { parseRecordKey } from './record.ts';

export interface Event {
  readonly type: 'put' | 'delete';
  readonly key: Key;
  /** Main revision of the change. */
  readonly revision: Revision;
  /** The revision that created the key; 0 for a deletion. */
  readonly createRevision: Revision;
  /** The key's version after the change; 0 for a deletion. */
  readonly version: number;
  readonly lease: LeaseId;
  /** The encoded `KeyValue`. For a deletion it has only `key` and `mod_revision`. */
  readonly kv: EncodedKeyValue;
}

/** Estimated memory of an event's objects, in addition to its key and value. */
const EVENT_OVERHEAD_BYTES = 250;

/** Estimates the memory that an event uses. */
export function eventBytes({ kv, key }: Event): number {
  return kv.length + key.length + EVENT_OVERHEAD_BYTES;
}

export function deleteEvent(key: Key, revision: Revision, pool?: CopyPool): Event {
  return {
    type: 'delete',
    key,
    revision,
    createRevision: 0,
    version: 0,
    lease: NO_LEASE,
    kv: encodeDeleted(key, revision, pool),
  };
}

export function eventFromRow(rowKey: RowKey, value: EncodedKeyValue, pool: CopyPool): Event {
  const { main, tombstone } = parseRecordKey(rowKey);
  if (tombstone) return deleteEvent(keyOf(value), main, pool);
  const { key, createRevision, version, lease } = decodeKeyState(value);
  return { type: 'put', key, revision: main, createRevision, version, lease, kv: pool.keep(value) };
}
