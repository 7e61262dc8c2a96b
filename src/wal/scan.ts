/**
 * Reads a WAL segment front to back in bounded chunks and verifies its checksums. Unlike recovery,
 * it can run beside a serving member, and it accepts no torn tail.
 */

import { crc32c } from '../base/crc32c.ts';
import type { Disk } from '../base/ports.ts';
import { DecodeError } from '../codec/wire.ts';
import {
  appendMarkOf,
  decodeRecord,
  frameAt,
  plainCrcRecordSize,
  RecordType,
  type WalRecord,
} from './record.ts';
import { parseSegmentFile, type SegmentName, WalCorruptError } from './segment.ts';
import { isZero } from './tail.ts';

const CHUNK_BYTES = 256 * 1024;
const TYPES: readonly number[] = Object.values(RecordType);

export async function listSegments(disk: Disk, dir: string): Promise<readonly SegmentName[]> {
  return (await disk.list(dir)).map(parseSegmentFile).filter((name) => name !== null);
}

/**
 * Yields the records before offset `end` (`null`: all), a chunk at a time. Throws `WalCorruptError`
 * after yielding every record before the damage.
 */
export async function* scanSegment(
  disk: Disk,
  path: string,
  end: number | null = null,
): AsyncGenerator<readonly WalRecord[]> {
  const file = await disk.open(path, 'read');
  try {
    const size = end ?? (await file.size());
    const chain = new RecordVerifier();
    let length = CHUNK_BYTES;
    while (chain.offset < size) {
      const from = chain.offset;
      const read = await file.read(from, Math.min(length, size - from));
      const { records, problem } = chain.read(
        Buffer.from(read.buffer, read.byteOffset, read.length),
      );
      yield records;
      if (problem !== null) throw new WalCorruptError(path, chain.offset, problem);
      if (chain.offset === from && read.length < length) break;
      length = chain.offset === from ? 2 * length : CHUNK_BYTES;
    }
    if (chain.offset < size || chain.recordsEnd < (end ?? chain.appendEnd)) {
      throw new WalCorruptError(path, chain.recordsEnd, 'records are missing');
    }
  } finally {
    await file.close();
  }
}

class RecordVerifier {
  offset = 0;
  /** Offset just past the last record. Unlike `offset`, it does not advance over trailing zeros. */
  recordsEnd = 0;
  /**
   * The end offset declared by the last append mark. The scan fails if the records end before it,
   * so the initial value of 1 rejects a file without records.
   */
  appendEnd = 1;
  #crc: number | null = null;

  /** Consumes the whole frames of a chunk that begins at `offset`. */
  read(bytes: Buffer): { records: WalRecord[]; problem: string | null } {
    const records: WalRecord[] = [];
    const base = this.offset;
    for (;;) {
      const at = this.offset - base;
      const frame = frameAt(bytes, at);
      if (frame.kind === 'end' || this.recordsEnd < this.offset) {
        if (!isZero(bytes, at, bytes.length)) return { records, problem: 'data follows a gap' };
        this.offset = base + bytes.length;
        return { records, problem: null };
      }
      if (frame.kind === 'short') return { records, problem: null };
      if (frame.kind === 'malformed') return { records, problem: 'malformed length word' };
      const record = this.#verified(frame.record);
      if (record === null) return { records, problem: 'crc mismatch' };
      records.push(record);
      this.offset = base + frame.end;
      this.recordsEnd = this.offset;
    }
  }

  #verified(bytes: Uint8Array): WalRecord | null {
    let record: WalRecord;
    try {
      record = decodeRecord(bytes);
    } catch (error) {
      if (error instanceof DecodeError) return null;
      throw error;
    }
    if (record.type === RecordType.CRC) {
      const mark = appendMarkOf(record, this.offset);
      if (mark === null && bytes.length !== plainCrcRecordSize(record.crc)) return null;
      this.appendEnd = mark?.end ?? this.appendEnd;
      this.#crc ??= record.crc;
    } else {
      this.#crc = crc32c(record.data, this.#crc ?? 0);
    }
    return this.#crc === record.crc && TYPES.includes(record.type) ? record : null;
  }
}
