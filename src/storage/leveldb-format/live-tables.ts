/**
 * Lists the tables of an open database from its MANIFEST. LevelDB starts a new MANIFEST on open and
 * only appends to it (doc/impl.md), so each call reads just the new records.
 */

import { closeSync, fstatSync, openSync, readFileSync, readSync } from 'node:fs';
import { join } from 'node:path';
import { applyEdit, emptyLevels } from './directory.ts';
import { LOG_BLOCK_BYTES, parseLog } from './log.ts';
import type { TableFile } from './tables.ts';

/**
 * The most bytes of the MANIFEST that one call of `list` reads. A record larger than this, which
 * would describe some 10 000 tables, is never read.
 */
const READ_BYTES_MAX = 1024 * 1024;

/** A table with its first and last key, in latin1. */
export interface BoundedTable extends TableFile {
  readonly first: string;
  readonly last: string;
}

export class LiveTables {
  readonly #directory: string;
  readonly #levels = emptyLevels();
  #manifest: string | null = null;
  /** The end of the last record that was applied. */
  #offset = 0;

  constructor(directory: string) {
    this.#directory = directory;
  }

  /** Returns the tables, deepest level first. LevelDB may already have replaced some of them. */
  list(): readonly BoundedTable[] {
    this.#manifest ??= readFileSync(join(this.#directory, 'CURRENT'), 'latin1').trimEnd();
    const fd = openSync(join(this.#directory, this.#manifest), 'r');
    try {
      const start = this.#offset - (this.#offset % LOG_BLOCK_BYTES);
      const added = Math.max(0, fstatSync(fd).size - start);
      const tail = Buffer.allocUnsafe(Math.min(added, READ_BYTES_MAX));
      const length = readSync(fd, tail, 0, tail.length, start);
      const { records } = parseLog(tail.subarray(0, length), this.#offset - start);
      for (const { bytes, end } of records) {
        applyEdit(bytes, this.#levels);
        this.#offset = start + end;
      }
    } finally {
      closeSync(fd);
    }
    const tables = this.#levels.flatMap((level) => [...level.values()]).reverse();
    return tables.map((table) => ({
      ...table,
      first: keyOf(table.first),
      last: keyOf(table.last),
    }));
  }
}

/** Strips the 8-byte suffix from an internal key. */
function keyOf(bound: Buffer): string {
  return bound.toString('latin1', 0, bound.length - 8);
}
