/**
 * The index of a store, built from the rows of bucket `key` in their order: at a start from all the
 * engine has, or row by row while a whole state is being loaded.
 */

import { bucketRange, buckets } from '../base/buckets.ts';
import { limits } from '../base/limits.ts';
import type { PackedRows } from '../base/packed-rows.ts';
import type { Row, Rows } from '../base/ports.ts';
import type { Revision } from '../base/types.ts';
import { decodeKeyState, type EncodedKeyValue } from '../codec/key-value.ts';
import { type Piece, readCheckpoint, type Standing } from './index-checkpoint.ts';
import { isLive, newEntry, recordPut } from './key-index.ts';
import { visitPages } from './pages.ts';
import {
  firstRowOf,
  isTombstoneAt,
  mainRevisionAt,
  parseRecordKey,
  subRevisionAt,
} from './record.ts';
import { Tree } from './tree.ts';

export interface Index {
  readonly tree: Tree;
  /** The newest main revision among the rows; 0 if there are none. */
  readonly revision: Revision;
  /** How many rows were read for it. */
  readonly rowsRead: number;
  /** Of a copy that it was made of. */
  readonly pieces: readonly Piece[];
}

/** For a store that begins with the same rows and goes its own way. */
export function copyIndex(index: Index): Index {
  return { ...index, tree: index.tree.copy(), pieces: [] };
}

export const keyRecords = { ...bucketRange(buckets.key), rowsMax: limits.scanPageRowsMax };

/** Of the newest copy of the index, and the rows that came after it; or of all rows. */
export async function buildIndex(
  rows: Rows,
  compaction: Omit<Standing, 'revision'>,
  breathe: () => Promise<void>,
): Promise<Index> {
  const copy = await readCheckpoint(rows, compaction, breathe);
  const index = copy === null ? new IndexBuilder() : new IndexBuilder(copy);
  const from = copy === null ? keyRecords.from : firstRowOf(copy.revision + 1);
  await visitPages(rows, { ...keyRecords, from, outlines: true }, (page) => {
    index.addAll(page);
    return breathe();
  });
  return index;
}

export class IndexBuilder implements Index {
  readonly tree: Tree;
  readonly pieces: readonly Piece[];
  revision: Revision;
  rowsRead = 0;

  constructor(begun: Omit<Index, 'rowsRead'> = { tree: new Tree(), revision: 0, pieces: [] }) {
    this.tree = begun.tree;
    this.pieces = begun.pieces;
    this.revision = begun.revision;
  }

  /** Rows come in order. The index may know some of them already. */
  add(row: Row): void {
    const { main, sub, tombstone } = parseRecordKey(row.key);
    this.#add(main, sub, tombstone, row.value);
  }

  /** The same; what lies in memory side by side is read there. */
  addAll(rows: PackedRows): void {
    for (let at = 0; at < rows.length; at++) {
      const [main, sub] = [mainRevisionAt(rows, at), subRevisionAt(rows, at)];
      this.#add(main, sub, isTombstoneAt(rows, at), rows.valueAt(at));
    }
  }

  #add(main: Revision, sub: number, tombstone: boolean, value: EncodedKeyValue): void {
    const { key, createRevision, version: stored, lease } = decodeKeyState(value);
    // A history may begin with a tombstone: compaction has taken what was before it.
    // etcd: a restored store whose revision was raised has a record without anything, key included.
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
