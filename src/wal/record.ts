/**
 * Encodes and decodes WAL frames, in the format that etcd and its tools read and write.
 *
 *   frame  = length word (u64 little endian), record, padding to a multiple of 8
 *   word   = bits 0-55 record length, bits 56-58 padding length, bit 63 set when there is padding
 *   record = protobuf { 1 type; 2 crc; 3 data }
 *
 * The crc is rolling: it covers the data of every record since the member's first segment, but not
 * the length word, the type, the crc itself or the padding. A crc record carries the current value
 * into a segment, and does not change it.
 *
 * We add one extension. Every append begins with an *append mark*: a crc record whose data etcd
 * ignores. The data holds the append's offset and length, so recovery can distinguish a torn append
 * from corruption of an acknowledged one (`tail.ts`).
 */

import { assert } from '../base/assert.ts';
import { writeU32LE } from '../base/bytes.ts';
import { crc32c } from '../base/crc32c.ts';
import { limits } from '../base/limits.ts';
import { EMPTY_BYTES } from '../base/types.ts';
import {
  ENTRY_TYPES,
  entrySize,
  putEntry,
  putVarint,
  varintSize,
  writeHardState,
} from '../codec/raftpb.ts';
import { encodeWalSnapshot } from '../codec/walpb.ts';
import { DecodeError, Reader, Writer } from '../codec/wire.ts';
import type { Entry, HardState, SnapshotMetadata } from '../raft/messages.ts';

export const RecordType = { METADATA: 1, ENTRY: 2, STATE: 3, CRC: 4, SNAPSHOT: 5 } as const;

export const WORD_BYTES = 8;
const TWO_32 = 0x1_0000_0000;
/** Bytes of the type field (2), the longest crc field (6) and the data field's tag (1). */
const RECORD_HEAD_BYTES_MAX = 2 + 6 + 1;
const LENGTH_BYTES_MAX = 8;
const BUFFER_BYTES_INITIAL = 64 * 1024;

/** An append mark's data is three u32s: the append's file offset, its length and a crc of both. */
const MARK_DATA_BYTES = 12;
/** Size of a frame that holds an append mark. Padding evens out the crc varint's varying length. */
export const MARK_FRAME_BYTES = 32;

export interface AppendMark {
  /** File offset at which the append begins, which is that of the append mark itself. */
  readonly start: number;
  /** File offset just past the append's last frame. */
  readonly end: number;
}

function putWord(target: Buffer, at: number, length: number, padding: number): void {
  writeU32LE(target, at, length);
  const high = Math.floor(length / TWO_32);
  writeU32LE(target, at + 4, high | (padding === 0 ? 0 : (0x80 | padding) << 24));
}

/**
 * Encodes the frames of one append into a reused buffer, and maintains the rolling crc. Invariant:
 * `crc` is the rolling crc after the last encoded frame.
 */
export class FrameEncoder {
  #bytes: Buffer = Buffer.allocUnsafe(BUFFER_BYTES_INITIAL);
  #end = 0;
  #crc: number;
  #markData = -1;
  #markCrc = 0;
  #markStart = 0;
  readonly #writer = new Writer();

  constructor(crc: number) {
    this.#crc = crc;
  }

  get crc(): number {
    return this.#crc;
  }

  /** Begins an append at `fileOffset` with its mark; `finish` completes the mark. */
  begin(fileOffset: number): void {
    assert(this.#end === 0, 'one append is collected at a time');
    if (this.#bytes.length > limits.walBufferBytesKept) {
      this.#bytes = Buffer.allocUnsafe(BUFFER_BYTES_INITIAL);
    }
    const crc = this.#crc;
    const length = plainCrcRecordSize(crc) + 2 + MARK_DATA_BYTES;
    let at = this.#open(length);
    at = putRecordHead(this.#bytes, at, RecordType.CRC, crc);
    at = putDataHead(this.#bytes, at, MARK_DATA_BYTES);
    this.#markData = at;
    this.#markCrc = crc;
    this.#markStart = fileOffset;
    this.#close(at + MARK_DATA_BYTES, length);
  }

  /**
   * Writes the append's offset and length into its first record, the append mark. Returns the
   * append's bytes, which are valid until the next `begin`.
   */
  finish(): Uint8Array {
    const at = this.#markData;
    assert(at >= 0, 'the append was begun');
    writeU32LE(this.#bytes, at, this.#markStart);
    writeU32LE(this.#bytes, at + 4, this.#end);
    writeU32LE(this.#bytes, at + 8, crc32c(this.#bytes, this.#markCrc, at, at + 8));
    const bytes = this.#bytes.subarray(0, this.#end);
    this.#end = 0;
    this.#markData = -1;
    return bytes;
  }

  entry(entry: Entry): void {
    const size = entrySize(entry);
    const data = this.#openData(size);
    putEntry(this.#bytes, data, entry);
    this.#closeData(RecordType.ENTRY, data, size);
  }

  state(state: HardState): void {
    this.#writer.reset();
    writeHardState(this.#writer, state);
    this.record(RecordType.STATE, this.#writer.view());
  }

  snapshot(metadata: SnapshotMetadata): void {
    this.record(RecordType.SNAPSHOT, encodeWalSnapshot(metadata));
  }

  metadata(bytes: Uint8Array): void {
    this.record(RecordType.METADATA, bytes);
  }

  /** Adds a record whose data is already encoded, and extends the rolling crc. */
  record(type: number, data: Uint8Array): void {
    const start = this.#openData(data.length);
    this.#bytes.set(data, start);
    this.#closeData(type, start, data.length);
  }

  /** Adds a crc record without data, like the one that begins each of etcd's segments. */
  crcRecord(): void {
    const length = plainCrcRecordSize(this.#crc);
    const at = this.#open(length);
    this.#close(putRecordHead(this.#bytes, at, RecordType.CRC, this.#crc), length);
  }

  /** Reserves a frame and returns the offset of its data, assuming the usual 5-byte crc. */
  #openData(size: number): number {
    this.#reserve(WORD_BYTES + RECORD_HEAD_BYTES_MAX + LENGTH_BYTES_MAX + size + WORD_BYTES);
    return this.#end + WORD_BYTES + 2 + 6 + 1 + varintSize(size);
  }

  /**
   * Completes the frame around the `size` bytes at offset `data`. `#openData` left 5 bytes for the
   * crc's varint, so the data is moved back if the varint is shorter.
   */
  #closeData(type: number, data: number, size: number): void {
    this.#crc = crc32c(this.#bytes, this.#crc, data, data + size);
    const crcBytes = varintSize(this.#crc);
    if (crcBytes < 5) this.#bytes.copyWithin(data - 5 + crcBytes, data, data + size);
    const start = this.#end + WORD_BYTES;
    const at = putRecordHead(this.#bytes, start, type, this.#crc);
    const end = putDataHead(this.#bytes, at, size) + size;
    this.#close(end, end - start);
  }

  #open(length: number): number {
    this.#reserve(WORD_BYTES + length + WORD_BYTES);
    return this.#end + WORD_BYTES;
  }

  #close(recordEnd: number, length: number): void {
    const padding = -length & 7;
    putWord(this.#bytes, this.#end, length, padding);
    for (let i = 0; i < padding; i++) this.#bytes[recordEnd + i] = 0;
    this.#end = recordEnd + padding;
  }

  #reserve(count: number): void {
    const needed = this.#end + count;
    if (needed <= this.#bytes.length) return;
    const grown = Buffer.allocUnsafe(Math.max(needed, this.#bytes.length * 2));
    this.#bytes.copy(grown, 0, 0, this.#end);
    this.#bytes = grown;
  }
}

function putRecordHead(target: Buffer, at: number, type: number, crc: number): number {
  target[at] = 0x08;
  target[at + 1] = type;
  target[at + 2] = 0x10;
  return putVarint(target, at + 3, crc);
}

function putDataHead(target: Buffer, at: number, size: number): number {
  target[at] = 0x1a;
  return putVarint(target, at + 1, size);
}

export function plainCrcRecordSize(crc: number): number {
  return 3 + varintSize(crc);
}

export interface WalRecord {
  readonly type: number;
  readonly crc: number;
  /** The record's payload. It shares memory with the buffer that the record was decoded from. */
  readonly data: Uint8Array;
}

/**
 * Decodes a WAL record, or throws `DecodeError`. As in any protobuf message, fields may be in any
 * order, or omitted if zero.
 */
export function decodeRecord(bytes: Uint8Array): WalRecord {
  const r = new Reader(bytes);
  let type = 0;
  let crc = 0;
  let data = EMPTY_BYTES;
  while (!r.done) {
    const tag = r.tag();
    if (tag === 0x08) type = r.uint64();
    else if (tag === 0x10) crc = r.uint32();
    else if (tag === 0x1a) data = r.bytes();
    else r.discard(tag);
  }
  return { type, crc, data };
}

type FrameStatus =
  /** A whole frame; its record is not parsed yet. */
  | { readonly kind: 'frame'; readonly record: Uint8Array; readonly end: number }
  /** There are no more frames: the length word is zero, or the file ends here. */
  | { readonly kind: 'end' }
  /** The file ends inside the frame. */
  | { readonly kind: 'short' }
  /** The length word's padding bits do not match its length. */
  | { readonly kind: 'malformed' };

export function frameAt(bytes: Buffer, offset: number): FrameStatus {
  if (offset === bytes.length) return { kind: 'end' };
  if (offset + WORD_BYTES > bytes.length) return { kind: 'short' };
  const low = bytes.readUInt32LE(offset);
  const high = bytes.readUInt32LE(offset + 4);
  if (low === 0 && high === 0) return { kind: 'end' };
  const length = (high & 0x00ff_ffff) * TWO_32 + low;
  const padding = -low & 7;
  if (high >>> 24 !== (padding === 0 ? 0 : 0x80 | padding)) return { kind: 'malformed' };
  const start = offset + WORD_BYTES;
  const end = start + length + padding;
  if (end > bytes.length) return { kind: 'short' };
  return { kind: 'frame', record: bytes.subarray(start, start + length), end };
}

/** Longest varint that the fast path reads. No real term, index or length is longer. */
const FAST_VARINT_BYTES_MAX = 7;

/**
 * Fast path that verifies entry frames without decoding them, as most of a WAL is entries before
 * the last snapshot, which recovery never needs. It accepts only the encoding that we and etcd up
 * to 3.6 write. etcd 3.7 omits the type of a normal entry, so those entries take the slow path.
 */
export class EntryFrameVerifier {
  readonly #bytes: Buffer;
  #at = 0;
  #to = 0;
  /** Offset just past the last frame that `isEntry` accepted. */
  end = 0;
  /** The rolling crc at `end`. */
  crc = 0;

  constructor(bytes: Buffer) {
    this.#bytes = bytes;
  }

  /** Whether an intact entry frame is at `offset`. `seed` is the rolling crc before it. */
  isEntry(offset: number, seed: number): boolean {
    const bytes = this.#bytes;
    if (offset + WORD_BYTES > bytes.length) return false;
    const length = bytes.readUInt32LE(offset);
    const padding = -length & 7;
    const high = padding === 0 ? 0 : ((0x80 | padding) << 24) >>> 0;
    const end = offset + WORD_BYTES + length + padding;
    if (bytes.readUInt32LE(offset + 4) !== high || end > bytes.length) return false;
    this.#at = offset + WORD_BYTES;
    this.#to = this.#at + length;
    if (this.#varintField(0x08) !== RecordType.ENTRY) return false;
    const crc = this.#varintField(0x10);
    if (crc < 0 || this.#varintField(0x1a) !== this.#to - this.#at) return false;
    const data = this.#at;
    const type = this.#varintField(0x08);
    if (type < 0 || type >= ENTRY_TYPES.length) return false;
    if (this.#varintField(0x10) < 0 || this.#varintField(0x18) < 0) return false;
    if (this.#at < this.#to && this.#varintField(0x22) !== this.#to - this.#at) return false;
    if (crc32c(bytes, seed, data, this.#to) !== crc) return false;
    this.end = end;
    this.crc = crc;
    return true;
  }

  /** Reads the varint field with `tag`. Returns -1 if the next bytes are anything else. */
  #varintField(tag: number): number {
    const bytes = this.#bytes;
    if (this.#at >= this.#to || bytes[this.#at] !== tag) return -1;
    let value = 0;
    let unit = 1;
    const end = Math.min(this.#at + 1 + FAST_VARINT_BYTES_MAX, this.#to);
    for (let at = this.#at + 1; at < end; at++) {
      const byte = bytes[at] as number;
      value += (byte & 0x7f) * unit;
      unit *= 0x80;
      if (byte >= 0x80) continue;
      this.#at = at + 1;
      return value;
    }
    return -1;
  }
}

/** The append mark at `offset`, or null when there is none or it is damaged. */
export function appendMarkAt(bytes: Buffer, offset: number): AppendMark | null {
  const frame = frameAt(bytes, offset);
  if (frame.kind !== 'frame' || frame.record.length > RECORD_HEAD_BYTES_MAX + 1 + MARK_DATA_BYTES) {
    return null;
  }
  try {
    return appendMarkOf(decodeRecord(frame.record), offset);
  } catch (cause) {
    if (cause instanceof DecodeError) return null;
    throw cause;
  }
}

export function appendMarkOf(record: WalRecord, offset: number): AppendMark | null {
  const data = record.data;
  if (record.type !== RecordType.CRC || data.length !== MARK_DATA_BYTES) return null;
  const view = Buffer.from(data.buffer, data.byteOffset, data.byteLength);
  const start = view.readUInt32LE(0);
  const check = crc32c(view, record.crc, 0, 8);
  if (start !== offset || view.readUInt32LE(8) !== check) return null;
  return { start, end: start + view.readUInt32LE(4) };
}
