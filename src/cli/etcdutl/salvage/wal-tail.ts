/**
 * Reads the WAL entries after the backend's applied index. Unlike recovery at startup, it continues
 * past damage, which is harmless if it affects only entries that the backend has applied.
 */

import { join } from 'node:path';
import { crc32c } from '../../../base/crc32c.ts';
import type { Index, Term } from '../../../base/types.ts';
import { decodeWalSnapshot } from '../../../codec/walpb.ts';
import { DecodeError } from '../../../codec/wire.ts';
import { systemDisk } from '../../../platform/disk.ts';
import type { Entry } from '../../../raft/messages.ts';
import {
  appendMarkOf,
  decodeRecord,
  frameAt,
  RecordType,
  type WalRecord,
  WORD_BYTES,
} from '../../../wal/record.ts';
import { listSegments } from '../../../wal/scan.ts';
import {
  decodeCheckedEntry,
  decodeCheckedState,
  readSegment,
  type SegmentName,
  WalCorruptError,
} from '../../../wal/segment.ts';
import { isZero } from '../../../wal/tail.ts';
import { readSkippingBadSectors } from './files.ts';

export interface Applied {
  readonly index: Index;
  readonly term: Term;
  /** Whether the backend is a snapshot from a peer, which the WAL may not have recorded yet. */
  readonly isReceived: boolean;
}

export interface WalTail {
  /** The consecutive entries after the applied index. */
  readonly entries: readonly Entry[];
  readonly commit: Index;
  /** Why entries may be missing after the end of `entries`, or `null` if no gap was found. */
  readonly problem: string | null;
  /** The readable entries after the missing ones. */
  readonly later: readonly Entry[];
  /** Whether the last append is incomplete, as after a power loss. */
  readonly isTorn: boolean;
}

const STEP_BYTES = 4096;
const ANY_NUMBER = Number.POSITIVE_INFINITY;

export async function readWalTail(dir: string, applied: Applied): Promise<WalTail> {
  const all = await listSegments(systemDisk, dir);
  const first = all.findLastIndex(({ firstIndex }) => firstIndex <= applied.index + 1);
  const segments = all.slice(Math.max(0, first));
  const tail = new Tail(applied, Math.max(0, (segments[0]?.firstIndex ?? 0) - 1));
  if (all.length === 0) tail.problem = `there is no WAL in ${dir} (see --wal-dir)`;
  else if (first < 0) tail.problem = 'the WAL does not reach back to the backend';
  let isTorn = false;
  for (const name of segments) {
    const bytes = await readSkippingBadSectors(join(dir, name.file));
    const wasIntact = !tail.mayLackEntries;
    tail.read(bytes);
    isTorn = name === segments.at(-1) && wasIntact && hasTornEnd(name, bytes);
  }
  return tail.end(isTorn);
}

function hasTornEnd(name: SegmentName, bytes: Buffer): boolean {
  try {
    return readSegment(name, bytes, true).torn !== null;
  } catch (error) {
    if (error instanceof WalCorruptError) return false;
    throw error;
  }
}

class Tail {
  problem: string | null = null;
  readonly #applied: Applied;
  #entries: Entry[] = [];
  #later: Entry[] = [];
  #commit: Index = 0;
  #lastIndex: Index;
  /** The term of the entry at the applied index, once that has been read. */
  #termAtApplied: Term | null = null;
  /** An upper bound on the entries lost in damaged records since the last readable entry. */
  #skipped = 0;
  /**
   * The possible values of the WAL's rolling CRC before the next record. There are several after a
   * damaged record, and none at the start.
   */
  #seeds: readonly number[] = [];

  constructor(applied: Applied, lastIndex: Index) {
    this.#applied = applied;
    this.#lastIndex = lastIndex;
  }

  get mayLackEntries(): boolean {
    return this.#skipped > 0 && this.#lastIndex + this.#skipped > this.#applied.index;
  }

  read(bytes: Buffer): void {
    // Expect at least one byte, because even a segment without entries has a header.
    let appendEnd = 1;
    let at = 0;
    const used = usedBytes(bytes);
    while (at < used) {
      const frame = frameAt(bytes, at);
      const record = frame.kind === 'frame' ? decoded(frame.record) : null;
      if (record === null || frame.kind !== 'frame') {
        this.#skipped = ANY_NUMBER;
        at += WORD_BYTES;
        continue;
      }
      if (record.type === RecordType.CRC) appendEnd = appendMarkOf(record, at)?.end ?? appendEnd;
      this.#verify(record);
      at = frame.end;
    }
    if (at < appendEnd) this.#skipped = ANY_NUMBER;
  }

  #verify(record: WalRecord): void {
    const { type, crc, data } = record;
    if (type === RecordType.CRC) {
      const continues = this.#seeds.length === 0 || this.#seeds.includes(crc);
      if (!continues) this.#skipped = ANY_NUMBER;
      this.#seeds = continues ? [crc] : [crc, ...this.#seeds.slice(0, 2)];
      return;
    }
    const sums = this.#seeds.map((seed) => crc32c(data, seed));
    const isIntact = sums.includes(crc);
    // After a mismatch, either the data or the stored CRC is wrong. The next record's CRC continues
    // from this one, so keep both the stored and the computed values as seeds.
    this.#seeds = isIntact ? [crc] : [crc, ...sums.slice(0, 2)];
    try {
      if (isIntact) return this.#take(record);
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error;
    }
    this.#skipped++;
  }

  /**
   * Handles a record. Throws a `DecodeError` if its data does not fit its type, which can happen
   * because the checksum does not cover the type.
   */
  #take({ type, data }: WalRecord): void {
    if (type === RecordType.ENTRY) {
      this.#addEntry(decodeCheckedEntry(data));
    } else if (type === RecordType.STATE) {
      const state = decodeCheckedState(data);
      if (this.problem === null) this.#commit = state.commit;
    } else if (type === RecordType.SNAPSHOT) {
      this.#addSnapshot(decodeWalSnapshot(data));
    }
  }

  #addEntry(entry: Entry): void {
    const position = entry.index - this.#applied.index - 1;
    if (position <= 0) {
      // An entry replaces all entries from its index on, so earlier damage no longer matters.
      this.#entries = [];
      this.#later = [];
      this.problem = null;
      if (position < 0) this.#termAtApplied = position === -1 ? entry.term : null;
    } else {
      // Report a gap if the previous entry is missing, or if a damaged record may have overwritten
      // it. Raft rules out an overwrite if both entries have the same term.
      const before = this.#entries[position - 1];
      if (before === undefined || (this.#skipped > 0 && before.term !== entry.term)) {
        this.problem ??= `the WAL lacks entries before index ${entry.index}`;
      }
    }
    this.#lastIndex = entry.index;
    this.#skipped = 0;
    if (this.problem !== null) this.#later.push(entry);
    else if (position >= 0) {
      this.#entries.length = position;
      this.#entries.push(entry);
    }
  }

  #addSnapshot({ index, term }: { readonly index: Index; readonly term: Term }): void {
    const position = index - this.#applied.index - 1;
    // Replay cannot reach a snapshot ahead of the backend if the WAL lacks the snapshot's entry.
    // Nor can it if the term is 1: that snapshot comes from a restore, whose keys are in no entry.
    if (position >= 0 && (term === 1 || this.#entries[position]?.term !== term)) {
      this.problem ??= `the backend is older than the snapshot at index ${index}`;
    }
    if (position === -1 && (this.#termAtApplied ?? term) !== term) {
      // A received snapshot has replaced the log.
      this.#entries = [];
      this.#termAtApplied = term;
      this.#lastIndex = index;
    }
    this.#lastIndex = Math.max(this.#lastIndex, index);
  }

  end(isTorn: boolean): WalTail {
    const { index, term, isReceived } = this.#applied;
    const lastIndex = this.#lastIndex + (isTorn ? 0 : this.#skipped);
    const isOtherHistory = (this.#termAtApplied ?? term) !== term;
    if (this.mayLackEntries && !isTorn) this.problem ??= 'the end of the WAL is damaged';
    if (lastIndex < this.#commit || ((lastIndex < index || isOtherHistory) && !isReceived)) {
      this.problem ??= 'the WAL is truncated or outdated';
    }
    const entries = isOtherHistory ? [] : this.#entries;
    return { entries, commit: this.#commit, problem: this.problem, later: this.#later, isTorn };
  }
}

/** The length of a segment without its preallocated zeros. */
function usedBytes(segment: Buffer): number {
  let end = segment.length;
  while (end >= STEP_BYTES && isZero(segment, end - STEP_BYTES, end)) end -= STEP_BYTES;
  return segment.subarray(0, end).findLastIndex((byte) => byte !== 0) + 1;
}

function decoded(bytes: Uint8Array): WalRecord | null {
  try {
    const record = decodeRecord(bytes);
    return Object.values<number>(RecordType).includes(record.type) ? record : null;
  } catch (error) {
    if (error instanceof DecodeError) return null;
    throw error;
  }
}
