/**
 * Builds the key index from the rows of bucket `key`, in revision order: from the backend at
 * startup, or row by row while a snapshot is loaded.
 */

import { bucketRange, buckets } from '../base/buckets.ts';
import { limits } from '../base/limits.ts';
import type { PackedRows } from '../base/packed-rows.ts';
import type { Row, Rows } from '../base/ports.ts';
import type { Revision } from '../base/types.ts';
import { decodeKeyState, type EncodedKeyValue } from '../codec/key-value.ts';
import { type CheckpointChunk, readCheckpoint, type StoreRevisions } from './index-checkpoint.ts';
import { isLive, newEntry, recordPut } from './key-index.ts';
import { visitPages } from './pages.ts';
import {
  checkRecordKeys,
  firstRowOf,
  isTombstoneAt,
  mainRevisionAt,
  parseRecordKey,
  subRevisionAt,
} from './record.ts';
import { Tree } from './tree.ts';

export interface KeyIndex {
  readonly tree: Tree;
  /** The newest main revision among the rows; 0 if there are none. */
  readonly revision: Revision;
  /** The number of rows that were read from bucket `key` to build the index. */
  readonly rowsRead: number;
  /** The chunks of the checkpoint from which the index was loaded, if any. */
  readonly chunks: readonly CheckpointChunk[];
}

/** Returns an independent copy, for a store forked from the same rows. */
export function copyIndex(index: KeyIndex): KeyIndex {
  return { ...index, tree: index.tree.copy(), chunks: [] };
}

export const keyRecords = { ...bucketRange(buckets.key), rowsMax: limits.scanPageRowsMax };

/** Loads the index from its checkpoint and the newer rows, or else builds it from all rows. */
export async function buildIndex(
  rows: Rows,
  compaction: Omit<StoreRevisions, 'revision'>,
  yieldToLoop: () => Promise<void>,
): Promise<KeyIndex> {
  const copy = await readCheckpoint(rows, compaction, yieldToLoop);
  const index = copy === null ? new IndexBuilder() : new IndexBuilder(copy);
  const from = copy === null ? keyRecords.from : firstRowOf(copy.revision + 1);
  await visitPages(rows, { ...keyRecords, from, outlines: true, isTransient: true }, (page) => {
    index.addAll(page);
    return yieldToLoop();
  });
  return index;
}

export class IndexBuilder implements KeyIndex {
  readonly tree: Tree;
  readonly chunks: readonly CheckpointChunk[];
  revision: Revision;
  rowsRead = 0;

  constructor(initial: Omit<KeyIndex, 'rowsRead'> = { tree: new Tree(), revision: 0, chunks: [] }) {
    this.tree = initial.tree;
    this.chunks = initial.chunks;
    this.revision = initial.revision;
  }

  /** Indexes a row, unless the index already has its revision. Rows must arrive in order. */
  add(row: Row): void {
    const { main, sub, tombstone } = parseRecordKey(row.key);
    this.#add(main, sub, tombstone, row.value);
  }

  /** Indexes a batch of rows in order, without allocating a string for each row key. */
  addAll(rows: PackedRows): void {
    for (let at = 0; at < rows.length; at++) {
      const main = mainRevisionAt(rows, at);
      const sub = subRevisionAt(rows, at);
      this.#add(main, sub, isTombstoneAt(rows, at), rows.valueAt(at));
    }
  }

  /** Like `addAll`, for rows from a snapshot file, whose keys may be malformed. */
  addImported(rows: PackedRows): void {
    checkRecordKeys(rows);
    this.addAll(rows);
  }

  #add(main: Revision, sub: number, tombstone: boolean, value: EncodedKeyValue): void {
    const { key, createRevision, version: stored, lease } = decodeKeyState(value);
    // Version 0 marks a tombstone, which can be a key's first row after a compaction. etcd: a
    // snapshot restore that bumps the revision writes a record without key or version. That record
    // gets version 1, so that it is not taken for a tombstone.
    const version = tombstone ? 0 : stored || 1;
    const state = { createRevision, modRevision: main, version, lease };
    const entry = this.tree.insert(newEntry(key, state, sub));
    this.revision = main;
    this.rowsRead++;
    if (entry === null) return;
    const { modRevision, modSub } = entry;
    if (modRevision > main || (modRevision === main && modSub >= sub)) return;
    const wasLive = isLive(entry);
    recordPut(entry, main, sub, version, createRevision, lease);
    if (wasLive === tombstone) this.tree.reweigh(key, tombstone ? -1 : 1);
  }
}
