/**
 * A summary of the state at one index, in a few hundred bytes. A healthy member records it with
 * each flush, so that a backend rebuilt from the WAL can be verified against it.
 */

import { crc32c } from '../../base/bytes.ts';
import type { RowWrite, StagedRows } from '../../base/ports.ts';
import { hexId, type Index, type RowKey } from '../../base/types.ts';
import type { Sums, WriteSums } from '../../base/write-sums.ts';
import { storedPosition, storedText } from './position.ts';
import type { StateMachine } from './state-machine.ts';

export interface StateDigest {
  readonly index: Index;
  /** Values such as the revision and key count. Unlike `sums`, they do not depend on `since`. */
  readonly totals: Readonly<Record<string, number | string>>;
  /** Member IDs in hexadecimal. */
  readonly memberIds: readonly string[];
  /** The index at which `sums` start: 0, or that of a restore, snapshot, takeover or upgrade. */
  readonly since: Index;
  readonly sums: Sums;
}

/** A member-local row. It sorts before all buckets and is excluded from the row totals. */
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

/** Returns the digest row to flush with `state`, or `null` if its rows track no checksums. */
export function digestRow(state: StateMachine): (RowWrite & { value: Buffer }) | null {
  const { writes } = state.rows;
  if (writes === null) return null;
  const line = JSON.stringify(digestOf(state, writes));
  return { key: DIGEST_ROW, value: Buffer.from(`${line}\n${checksumText(line)}\n`) };
}

/** Returns `null` if the digest is corrupt. Text after the checksum line is ignored. */
export function parseDigest(text: string): StateDigest | null {
  const [line = '', checksum] = text.split('\n');
  return line !== '' && checksum === checksumText(line) ? JSON.parse(line) : null;
}

function checksumText(line: string): string {
  return crc32c(Buffer.from(line)).toString(16);
}

/** Resumes the stored checksums, or restarts them if there is no digest for the applied index. */
export function resumeSums(rows: StagedRows): void {
  if (rows.writes === null) return;
  const get = rows.get.bind(rows);
  const { index } = storedPosition(get);
  const stored = parseDigest(storedText(get, DIGEST_ROW));
  if (stored?.index === index) rows.writes.restart(stored.since, stored.sums);
  else rows.writes.restart(index);
}
