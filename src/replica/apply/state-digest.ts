/**
 * The *state digest* is a summary of the state machine at one applied index, in a few hundred
 * bytes: some totals, such as the revision and the number of keys, and running checksums of the
 * applied writes. etcd has no equivalent.
 *
 * A healthy member records the digest with each flush. If the backend is later damaged and rebuilt
 * from the WAL, the rebuilt state is verified against the recorded digest.
 */

import { crc32c } from '../../base/crc32c.ts';
import type { RowWrite, StagedRows } from '../../base/ports.ts';
import { hexId, type Index, type RowKey } from '../../base/types.ts';
import type { Sums, WriteSums } from '../../base/write-sums.ts';
import { storedPosition, storedText } from './position.ts';
import type { StateMachine } from './state-machine.ts';

export interface StateDigest {
  readonly index: Index;
  /**
   * Values that describe the whole state, such as the revision and the number of keys. Two correct
   * states at the same applied index have the same totals. So these can always be compared, whereas
   * the checksums in `sums` can be compared only if they cover the same range of entries.
   */
  readonly totals: Readonly<Record<string, number | string>>;
  /** Member IDs in hexadecimal. */
  readonly memberIds: readonly string[];
  /**
   * The checksums in `sums` cover the writes of the entries after this index. It is 0 if they cover
   * the whole log. Otherwise it is the index at which they had to start over, because the backend
   * was restored from a backup, received as a snapshot, converted from Go's etcd, or upgraded from
   * a release that kept no checksums.
   */
  readonly since: Index;
  readonly sums: Sums;
}

/**
 * The backend key under which the state digest is stored. It is local to this member: the `!` sorts
 * before all of etcd's buckets, so the record is not sent in snapshots, and does not count towards
 * the backend's stored record count and size.
 */
const DIGEST_ROW = '!digest' as RowKey;

export function digestOf(state: StateMachine, { since, sums }: WriteSums): StateDigest {
  const { appliedIndex: index, store, lessor, auth, members } = state;
  const totals = {
    revision: store.revision,
    'compacted revision': store.compactRevision,
    'number of keys': store.keyCount,
    'number of leases': lessor.size,
    'auth revision': auth.revision,
    'member list': members
      .list()
      .map(({ id, isLearner }) => hexId(id) + (isLearner ? ' (learner)' : ''))
      .join(),
  };
  return { index, totals, memberIds: members.list().map(({ id }) => hexId(id)), since, sums };
}

/**
 * Returns the row that holds the digest of `state`, to be written in the same batch as the state's
 * changes. Its value is a line of JSON and a line with that JSON's CRC. After damage, a backend
 * that was built anew from the WAL is checked against this digest. Returns `null` for a backend
 * that keeps no checksums of its writes, because such a backend is never repaired.
 */
export function digestRow(state: StateMachine): (RowWrite & { value: Buffer }) | null {
  const { writes } = state.rows;
  if (writes === null) return null;
  const line = JSON.stringify(digestOf(state, writes));
  return { key: DIGEST_ROW, value: Buffer.from(`${line}\n${checksumText(line)}\n`) };
}

/**
 * Parses a stored state digest, which is a line of JSON followed by a line with its CRC. Returns
 * `null` if the digest is missing or fails its CRC. Text after the CRC line is ignored: the file
 * `db.digest` is overwritten without being truncated, so the end of a longer, earlier digest may
 * follow.
 */
export function parseDigest(text: string): StateDigest | null {
  const [line = '', checksum] = text.split('\n');
  return line !== '' && checksum === checksumText(line) ? JSON.parse(line) : null;
}

function checksumText(line: string): string {
  return crc32c(Buffer.from(line)).toString(16);
}

/**
 * Initializes the running checksums of applied writes when a backend is opened. If the backend
 * holds a state digest for its applied index, they continue from the checksums in that digest.
 * Otherwise they start from zero, and cover only the entries after the applied index.
 */
export function resumeSums(rows: StagedRows): void {
  if (rows.writes === null) return;
  const get = rows.get.bind(rows);
  const { index } = storedPosition(get);
  const stored = parseDigest(storedText(get, DIGEST_ROW));
  if (stored?.index === index) rows.writes.restart(stored.since, stored.sums);
  else rows.writes.restart(index);
}
