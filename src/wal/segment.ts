/**
 * Names and parses WAL segment files.
 *
 * Invariant: everything that `readSegment` returns was verified against the rolling crc, starting
 * from the segment's own crc record. `recover.ts` checks that the crc continues across segments.
 */

import { assert, must } from '../base/assert.ts';
import { detached } from '../base/copy-pool.ts';
import { crc32c } from '../base/crc32c.ts';
import type { Index } from '../base/types.ts';
import { decodeEntry, decodeHardState, encodeHardState } from '../codec/raftpb.ts';
import { decodeWalSnapshot } from '../codec/walpb.ts';
import { DecodeError } from '../codec/wire.ts';
import type { Entry, HardState, SnapshotMetadata } from '../raft/messages.ts';
import {
  type AppendMark,
  appendMarkOf,
  decodeRecord,
  EntryFrameVerifier,
  frameAt,
  plainCrcRecordSize,
  RecordType,
  type WalRecord,
  WORD_BYTES,
} from './record.ts';
import { classifyTail, type Stop, type StopReason } from './tail.ts';

export interface SegmentName {
  readonly file: string;
  readonly sequence: number;
  /** As in etcd, the last index written before this segment, plus one; 0 in the first segment. */
  readonly firstIndex: Index;
}

const NAME = /^([0-9a-f]{16})-([0-9a-f]{16})\.wal$/;

export function segmentFile(sequence: number, firstIndex: Index): string {
  const hex = (value: number) => value.toString(16).padStart(16, '0');
  return `${hex(sequence)}-${hex(firstIndex)}.wal`;
}

/** Returns null for other files (`0.tmp`, `*.wal.broken`, `lost+found`), which etcd ignores too. */
export function parseSegmentFile(file: string): SegmentName | null {
  const match = NAME.exec(file);
  if (match === null) return null;
  return {
    file,
    sequence: Number.parseInt(match[1] ?? '', 16),
    firstIndex: Number.parseInt(match[2] ?? '', 16),
  };
}

export function isTempSegment(file: string): boolean {
  return ['0.tmp', '1.tmp', `${segmentFile(0, 0)}.tmp`].includes(file);
}

/** The WAL is damaged. Recovery tolerates a torn last append, but `scanSegment` does not. */
export class WalCorruptError extends Error {
  override readonly name = 'WalCorruptError';
  readonly file: string;
  readonly offset: number;
  readonly reason: string;

  constructor(file: string, offset: number, reason: string) {
    super(`wal: ${file} is corrupt at offset ${offset}: ${reason}`);
    this.file = file;
    this.offset = offset;
    this.reason = reason;
  }
}

interface SnapshotRecord {
  readonly metadata: SnapshotMetadata;
  /** How many of `Segment.entries` precede this snapshot record. */
  readonly entriesBefore: number;
  readonly offset: number;
}

export interface Segment {
  readonly name: SegmentName;
  /**
   * The segment's entries in the order written. A later entry overwrites earlier ones at the same
   * or a higher index. Entries before the last committed snapshot may be omitted.
   */
  readonly entries: readonly Entry[];
  readonly snapshots: readonly SnapshotRecord[];
  readonly state: HardState | null;
  readonly metadata: Uint8Array;
  /** The rolling crc at the start of the segment; null if it has no crc record. */
  readonly seed: number | null;
  /** The rolling crc at `end`. */
  readonly crc: number;
  /** Offset just past the last valid frame. */
  readonly end: number;
  /**
   * The offset at which the last append begins, or `end` if the segment has no append mark.
   * Everything before that append is known to be synced.
   */
  readonly appendStart: number;
  /** The end offset in the last append mark; null if there is no mark. */
  readonly appendEnd: number | null;
  /** Why the tail after `end` must be truncated; null if it is not torn. */
  readonly torn: string | null;
}

/** Parses a segment, or throws `WalCorruptError`. The data of the entries aliases `bytes`. */
export function readSegment(name: SegmentName, bytes: Buffer, isLast: boolean): Segment {
  const reader = new SegmentReader(name, bytes);
  const stop = reader.readAll();
  const tailStatus = classifyTail(bytes, stop, reader.append);
  if (tailStatus.kind === 'corrupt')
    throw new WalCorruptError(name.file, stop.offset, tailStatus.reason);
  const torn = tailStatus.kind === 'torn' ? tailStatus.reason : null;
  if (torn !== null && !isLast) {
    throw new WalCorruptError(name.file, stop.offset, `${torn}, and a segment follows`);
  }
  if (!reader.isHeaderComplete(stop.offset)) {
    throw new WalCorruptError(name.file, stop.offset, 'the header is incomplete');
  }
  return reader.segment(stop.offset, torn);
}

class SegmentReader {
  readonly #name: SegmentName;
  readonly #bytes: Buffer;
  readonly #frames: EntryFrameVerifier;
  /** Offsets of the entry frames. Decoding waits until it is known which are needed. */
  readonly #entries: number[] = [];
  readonly #snapshots: SnapshotRecord[] = [];
  #state: HardState | null = null;
  #metadata: Uint8Array | null = null;
  #seed: number | null = null;
  #crc = 0;
  append: AppendMark | null = null;

  constructor(name: SegmentName, bytes: Buffer) {
    this.#name = name;
    this.#bytes = bytes;
    this.#frames = new EntryFrameVerifier(bytes);
  }

  readAll(): Stop {
    const length = this.#bytes.length;
    for (let offset = 0; ;) {
      if (this.#frames.isEntry(offset, this.#crc)) {
        this.#entries.push(offset);
        this.#crc = this.#frames.crc;
        offset = this.#frames.end;
        continue;
      }
      const frame = frameAt(this.#bytes, offset);
      if (frame.kind === 'end') return { reason: 'end', offset, frameEnd: offset };
      if (frame.kind === 'short') {
        return { reason: 'frame longer than the file', offset, frameEnd: length };
      }
      if (frame.kind === 'malformed') {
        return { reason: 'malformed length word', offset, frameEnd: offset + WORD_BYTES };
      }
      const reason = this.#record(frame.record, offset);
      if (reason !== null) return { reason, offset, frameEnd: frame.end };
      offset = frame.end;
    }
  }

  /**
   * Whether the valid frames, which stop at `end`, include the whole segment header. A crash cannot
   * tear the header, because it is synced before the file is renamed into place.
   */
  isHeaderComplete(end: number): boolean {
    const inHeader = this.append !== null && this.append.start === 0 && end < this.append.end;
    return this.#metadata !== null && !inHeader;
  }

  segment(end: number, torn: string | null): Segment {
    return {
      name: this.#name,
      entries: this.#entries.map((offset) => this.#entryAt(offset)),
      snapshots: this.#snapshots,
      state: this.#state,
      metadata: must(this.#metadata, 'a whole header has metadata'),
      seed: this.#seed,
      crc: this.#crc,
      end,
      appendStart: this.append?.start ?? end,
      appendEnd: this.append?.end ?? null,
      torn,
    };
  }

  #record(bytes: Uint8Array, offset: number): StopReason | null {
    try {
      const record = decodeRecord(bytes);
      if (record.type === RecordType.CRC) {
        return this.#crcRecord(record, bytes.length, offset);
      }
      const crc = crc32c(record.data, this.#crc);
      if (crc !== record.crc) return 'crc mismatch';
      if (!this.#addRecord(record, offset)) return 'unknown record type';
      this.#crc = crc;
      return null;
    } catch (cause) {
      if (cause instanceof DecodeError) return 'malformed record';
      throw cause;
    }
  }

  #crcRecord(record: WalRecord, length: number, offset: number): StopReason | null {
    // As in etcd, any value is accepted while the rolling crc is still 0.
    if (this.#crc !== 0 && record.crc !== this.#crc) return 'crc chain mismatch';
    // The rolling crc does not cover a crc record's own bytes. To detect damage, accept only its
    // two valid forms: an append mark, or a record without data.
    const mark = appendMarkOf(record, offset);
    if (mark === null && length !== plainCrcRecordSize(record.crc)) return 'malformed record';
    if (mark !== null) this.append = mark;
    this.#seed ??= record.crc;
    this.#crc = record.crc;
    return null;
  }

  #addRecord(record: WalRecord, offset: number): boolean {
    switch (record.type) {
      case RecordType.ENTRY:
        decodeCheckedEntry(record.data);
        this.#entries.push(offset);
        return true;
      case RecordType.STATE:
        this.#state = decodeCheckedState(record.data);
        return true;
      case RecordType.METADATA:
        this.#addMetadata(record.data, offset);
        return true;
      case RecordType.SNAPSHOT: {
        const metadata = decodeWalSnapshot(record.data);
        if (metadata.index <= (this.#state?.commit ?? 0)) this.#dropBefore(metadata.index);
        this.#snapshots.push({ metadata, entriesBefore: this.#entries.length, offset });
        return true;
      }
      default:
        return false;
    }
  }

  /** Drops the entries before a committed snapshot, since recovery starts there or later. */
  #dropBefore(index: Index): void {
    // A snapshot may be recorded twice. Drop nothing at the second record, because recovery needs
    // the first to know where the snapshot replaced the log.
    if (this.#snapshots.some(({ metadata }) => metadata.index === index)) return;
    const needed = this.#entries.findLastIndex((at) => this.#entryAt(at).index <= index);
    if (needed <= 0) return;
    this.#entries.splice(0, needed);
    this.#snapshots.length = 0;
  }

  #entryAt(offset: number): Entry {
    const frame = frameAt(this.#bytes, offset);
    assert(frame.kind === 'frame', 'the frame was valid');
    return decodeEntry(decodeRecord(frame.record).data);
  }

  #addMetadata(data: Uint8Array, offset: number): void {
    if (this.#metadata !== null && Buffer.compare(this.#metadata, data) !== 0) {
      throw new WalCorruptError(this.#name.file, offset, 'metadata differ');
    }
    this.#metadata = detached(data);
  }
}

// The crc does not cover a record's type, so a corrupt type can turn a hard state into an entry, or
// the reverse. Both begin with three varints and would decode, so the next two functions check the
// result. A hard state read as an entry has its vote, usually a huge member ID, as the term. An
// entry read as a hard state has bytes left over.

export function decodeCheckedEntry(data: Uint8Array): Entry {
  const entry = decodeEntry(data);
  if (entry.term === Number.MAX_SAFE_INTEGER) throw new DecodeError('wal: term is out of range');
  return entry;
}

export function decodeCheckedState(data: Uint8Array): HardState {
  const state = decodeHardState(data);
  if (encodeHardState(state).length < data.length)
    throw new DecodeError('wal: unexpected data in hard state');
  return state;
}
