/**
 * What a state amounts to at one index, in a few hundred bytes. A healthy member records it with
 * each flush, so that a state which is rebuilt from the log can be checked against it.
 */

import { crc32c } from '../base/bytes.ts';
import type { RowWrite, StagedRows } from '../base/ports.ts';
import { hexId, type Index, type RowKey } from '../base/types.ts';
import type { Sums, WriteSums } from '../base/write-sums.ts';
import { storedPosition, storedText } from './position.ts';
import type { StateMachine } from './state-machine.ts';

export interface StateDigest {
  readonly index: Index;
  /** Of the whole state, however it came about. */
  readonly totals: Readonly<Record<string, number | string>>;
  /** In hexadecimal. */
  readonly memberIds: readonly string[];
  /** 0, or the index at which the state came from a restore, a peer or another program. */
  readonly since: Index;
  readonly sums: Sums;
}

/** The member's own affair: below every bucket, and not counted. */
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

/** For the batch that flushes `state`. `null` for rows that keep no sums. */
export function digestRow(state: StateMachine): (RowWrite & { value: Buffer }) | null {
  const { writes } = state.rows;
  if (writes === null) return null;
  const line = JSON.stringify(digestOf(state, writes));
  return { key: DIGEST_ROW, value: Buffer.from(`${line}\n${checksumText(line)}\n`) };
}

/** `null` if it is damaged. What follows the digest is ignored. */
export function parseDigest(text: string): StateDigest | null {
  const [line = '', checksum] = text.split('\n');
  return line !== '' && checksum === checksumText(line) ? JSON.parse(line) : null;
}

function checksumText(line: string): string {
  return crc32c(Buffer.from(line)).toString(16);
}

/** Continues the stored sums, unless something that keeps none has written the rows since. */
export function resumeSums(rows: StagedRows): void {
  if (rows.writes === null) return;
  const get = rows.get.bind(rows);
  const { index } = storedPosition(get);
  const stored = parseDigest(storedText(get, DIGEST_ROW));
  if (stored?.index === index) rows.writes.restart(stored.since, stored.sums);
  else rows.writes.restart(index);
}
