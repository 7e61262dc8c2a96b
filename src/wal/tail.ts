/**
 * Decides whether an invalid frame is a torn last append or corruption of acknowledged data.
 *
 * Each append is synced before the next begins, so a crash can only tear the last append of the
 * last segment. A torn write loses whole sectors: they read as preallocated zeros, or the file ends
 * early. An invalid frame is therefore corruption if:
 *
 * - data of a later append follows it, or
 * - none of its sectors is missing, so its bytes changed after they were written.
 *
 * etcd checks only the second condition, in the last file. A zeroed sector in the middle makes it
 * drop all later records, even acknowledged ones. We fail with the file and offset instead.
 *
 * Regions written by etcd have no append marks. There, two consecutive valid frames after the
 * invalid one count as a later append. This mistakes a crash of etcd for corruption if the disk
 * lost a sector of the last write but kept two whole frames after that sector.
 */

import { crc32c } from '../base/crc32c.ts';
import { DecodeError } from '../codec/wire.ts';
import {
  type AppendMark,
  appendMarkAt,
  decodeRecord,
  frameAt,
  MARK_FRAME_BYTES,
  WORD_BYTES,
} from './record.ts';

const SECTOR_BYTES = 512;
const ZEROS = Buffer.alloc(64 * 1024);

export type StopReason =
  /** All frames were valid up to a zero length word or the end of the file. */
  | 'end'
  | 'frame longer than the file'
  | 'malformed length word'
  | 'malformed record'
  | 'crc mismatch'
  | 'crc chain mismatch'
  | 'unknown record type';

export interface Stop {
  readonly reason: StopReason;
  /** Offset of the invalid frame, or of where the next frame would begin. */
  readonly offset: number;
  /**
   * The end offset of the invalid frame, capped at the file's end. If the frame's length word is
   * malformed, this is the end of that word.
   */
  readonly frameEnd: number;
}

type TailStatus =
  | { readonly kind: 'clean' }
  /** Truncate at `Stop.offset`; nothing after it was acknowledged. */
  | { readonly kind: 'torn'; readonly reason: string }
  | { readonly kind: 'corrupt'; readonly reason: string };

/**
 * Decides whether a segment ends cleanly, with a torn append or with corruption. `stop` is where
 * parsing stopped, and `append` is the last append mark read before that.
 */
export function classifyTail(bytes: Buffer, stop: Stop, append: AppendMark | null): TailStatus {
  const { offset, reason } = stop;
  const inside = append !== null && offset < append.end;
  if (reason === 'end' && !inside && isZero(bytes, offset, bytes.length)) return { kind: 'clean' };
  if (reason === 'unknown record type' || reason === 'crc chain mismatch') {
    return { kind: 'corrupt', reason };
  }
  const what = reason === 'end' ? 'append incomplete' : reason;
  if (inside && isTornRepair(bytes, stop, append)) return { kind: 'torn', reason: what };
  const later = laterAppend(bytes, offset, append);
  if (later !== null) return { kind: 'corrupt', reason: `${what}, and ${later} follows` };
  if (isTornWrite(bytes, stop, append)) return { kind: 'torn', reason: what };
  return { kind: 'corrupt', reason: `${what}, although no sector is missing` };
}

/**
 * Whether the invalid frame comes from a crash during an earlier repair, which truncates a torn
 * append and writes an empty one (`wal.ts`). If the empty append extends past the torn one's
 * declared end, it would otherwise be mistaken for later data, and so for corruption.
 */
function isTornRepair(bytes: Buffer, stop: Stop, append: AppendMark): boolean {
  const end = stop.offset + MARK_FRAME_BYTES;
  if (end <= append.end || stop.reason === 'crc mismatch') return false;
  return isZero(bytes, end, bytes.length) && isTornMark(bytes, stop);
}

/** Whether the append mark at `stop` is torn. Its size is fixed, so its length word is ignored. */
function isTornMark(bytes: Buffer, stop: Stop): boolean {
  const end = stop.offset + MARK_FRAME_BYTES;
  return end > bytes.length || hasZeroedSector(bytes, { ...stop, frameEnd: end });
}

/** Describes a later append, which proves that the invalid frame was synced, or returns null. */
function laterAppend(bytes: Buffer, offset: number, append: AppendMark | null): string | null {
  if (append !== null && offset < append.end && !isZero(bytes, append.end, bytes.length)) {
    return `data after the append's end at ${append.end}`;
  }
  const marked = isMarked(offset, append);
  let at = offset + WORD_BYTES;
  while (at + WORD_BYTES <= bytes.length) {
    if (bytes[at] === 0 && isZero(bytes, at, Math.min(at + ZEROS.length, bytes.length))) {
      at += ZEROS.length;
      continue;
    }
    if (appendMarkAt(bytes, at) !== null) return `an append at ${at}`;
    if (!marked && chainedFramesAt(bytes, at)) return `a valid record at ${at}`;
    at += WORD_BYTES;
  }
  return null;
}

/** Whether `offset` is inside `append`, or at its end, where the next append mark belongs. */
function isMarked(offset: number, append: AppendMark | null): boolean {
  return append !== null && offset <= append.end;
}

/** Whether the invalid frame looks like a torn write: cut short, or with a zeroed sector. */
function isTornWrite(bytes: Buffer, stop: Stop, append: AppendMark | null): boolean {
  const { offset, reason } = stop;
  if (offset === bytes.length || bytes.length - offset < WORD_BYTES) return true;
  if (!isMarked(offset, append) || append === null) {
    return (
      reason === 'end' || reason === 'frame longer than the file' || hasZeroedSector(bytes, stop)
    );
  }
  if (offset === append.end) return isTornMark(bytes, stop);
  if (append.end > bytes.length) return true;
  const frameEnd = reason === 'end' ? offset + WORD_BYTES : Math.min(stop.frameEnd, append.end);
  return hasZeroedSector(bytes, { ...stop, frameEnd });
}

/** Whether two frames begin at `at` and the second continues the rolling crc of the first. */
function chainedFramesAt(bytes: Buffer, at: number): boolean {
  const first = frameAt(bytes, at);
  if (first.kind !== 'frame') return false;
  const second = frameAt(bytes, first.end);
  if (second.kind !== 'frame') return false;
  try {
    const seed = decodeRecord(first.record);
    const next = decodeRecord(second.record);
    return next.data.length > 0 && crc32c(next.data, seed.crc) === next.crc;
  } catch (cause) {
    if (cause instanceof DecodeError) return false;
    throw cause;
  }
}

/** Whether a sector of the frame is all zeros, ignoring the bytes before the frame. */
function hasZeroedSector(bytes: Buffer, stop: Stop): boolean {
  for (let at = stop.offset; at < stop.frameEnd;) {
    const next = (Math.floor(at / SECTOR_BYTES) + 1) * SECTOR_BYTES;
    if (isZero(bytes, at, Math.min(next, bytes.length))) return true;
    at = next;
  }
  return false;
}

export function isZero(bytes: Buffer, start: number, end: number): boolean {
  for (let at = start; at < end; at += ZEROS.length) {
    const length = Math.min(ZEROS.length, end - at);
    if (bytes.compare(ZEROS, 0, length, at, at + length) !== 0) return false;
  }
  return true;
}
