/**
 * A checkpoint of the key index, stored in member-local rows, so that startup need not read every
 * row of bucket `key`.
 *
 * It consists of chunks of adjacent leaves. Each flush writes a few chunks, in key order, while
 * writes continue; a chunk whose leaves are unchanged is reused. Chunks therefore differ in age,
 * but none is durable before the rows that it refers to. Startup replays the rows written since the
 * checkpoint began, and skips the revisions that the index already has.
 *
 * Invariant: the manifest names a complete checkpoint, because it changes in the same batch as the
 * last chunk. A compaction past the checkpoint's revision makes it unusable, since it deletes rows
 * that the replay needs. Without a manifest, or if a chunk is corrupt, the index is rebuilt from
 * all rows.
 */

import { readU64BE, u64Key } from '../base/bytes.ts';
import type { Rows, RowWrite } from '../base/ports.ts';
import { EMPTY_BYTES, EMPTY_KEY, type Key, type Revision, type RowKey } from '../base/types.ts';
import { Arena } from './arena.ts';
import { trimIndex } from './compaction.ts';
import { Leaf } from './leaf.ts';
import { Tree } from './tree.ts';

/** The manifest's row. It is member-local: it sorts below every bucket and is not counted. */
const MARK_ROW = '!copy' as RowKey;
/** The manifest's row in an obsolete layout, whose rows are deleted when found. */
const FORMER_MARK_ROW = '!index' as RowKey;

function pieceRow(id: number): RowKey {
  return `${MARK_ROW}${u64Key(id)}` as RowKey;
}

/** Configurable so that simulations and tests can use smaller sizes. */
export interface CheckpointSizes {
  /** No checkpoint is started until startup would have to read more rows than this. */
  readonly rowsMin: number;
  /** Target size of a chunk, small enough to encode in a few milliseconds. */
  readonly pieceBytes: number;
}

const SIZES: CheckpointSizes = { rowsMin: 20_000, pieceBytes: 1024 * 1024 };
/**
 * Bounds write amplification: a new checkpoint is due after one change per this many bytes that the
 * last one cost. If it rewrote every chunk, that is when about an eighth of the keys have changed.
 */
const COPY_BYTES_PER_CHANGE = 640;
/** The cost of checking an unchanged leaf, expressed in bytes written. */
const LOOK_BYTES = 64;
/** Keys checkpointed per change, so that the checkpoint outpaces the writes. */
const COPIED_PER_CHANGE = 8;
/** Limits on the chunks written and examined per flush, since that work does not yield. */
const PIECES_AT_ONCE = 4;
const LOOKS_AT_ONCE = 64;
const WORD_BYTES = 4;
/** Seeds the checksum, so that chunks in an older layout fail it. */
const LAYOUT = 2;
/** Size of a chunk's header: its checksum and its number of leaves. */
const HEAD_BYTES = 2 * WORD_BYTES;

/** A chunk of a checkpoint: adjacent leaves stored in one row. */
export interface Piece {
  readonly id: number;
  readonly first: Leaf;
  readonly leaves: number;
  readonly bytes: number;
}

/** A checkpoint, complete or in progress. */
interface Copy {
  /** The store's revision when the checkpoint began. It includes all changes up to this one. */
  readonly revision: Revision;
  /** The last finished compaction when the checkpoint began; -1 if none. */
  readonly compacted: Revision;
  /** The IDs of its chunks, in key order. */
  readonly ids: number[];
}

const NO_COPY: Copy = { revision: 0, compacted: 0, ids: [] };

/** The current revision and compaction state of a store. */
export interface Standing {
  readonly revision: Revision;
  /** The logical compact revision. `finished` is how far physical compaction has completed. */
  readonly compactRevision: Revision;
  readonly finished: Revision;
}

export class IndexCheckpoints {
  readonly #tree: Tree;
  readonly #sizes: CheckpointSizes;
  /** The newest chunks, by their first leaf. No leaf is entirely in two of them. */
  readonly #pieces = new Map<Leaf, Piece>();
  /** The IDs of all chunks that have a row. */
  readonly #stored: Set<number>;
  #former: readonly RowKey[];
  #whole: Copy;
  #begun: Copy | null = null;
  /** The cost in bytes of the checkpoint in progress, and of the last complete one. */
  #begunBytes = 0;
  #wholeBytes = 0;
  /** The first key of the next chunk; null after the last chunk. */
  #next: Key | null = null;
  /** Rows that startup would replay after the complete checkpoint, and after the next one. */
  #unread: number;
  #unreadNext = 0;
  /** Changes since the checkpoint last advanced. */
  #changes = 0;
  #lastId: number;

  /** The index was loaded from the chunks `pieces` and from `rowsRead` further rows. */
  constructor(
    rows: Rows,
    { tree, pieces, rowsRead }: { tree: Tree; pieces: readonly Piece[]; rowsRead: number },
    sizes = SIZES,
  ) {
    const { whole, stored } = readMark(rows);
    this.#tree = tree;
    this.#sizes = sizes;
    for (const piece of pieces) this.#pieces.set(piece.first, piece);
    this.#whole = whole;
    this.#stored = new Set(stored);
    this.#unread = rowsRead;
    this.#former = formerRows(rows);
    this.#lastId = Math.max(0, ...this.#stored);
  }

  changed(rows: number): void {
    this.#unread += rows;
    this.#unreadNext += rows;
    this.#changes += rows;
  }

  /** Whether `next` has something to write. */
  isDue(standing: Standing): boolean {
    if (this.#begun !== null || this.#isOutdated(standing)) return true;
    // Leftover rows need deleting, such as chunks of a checkpoint that a restart interrupted.
    return this.#stored.size > this.#whole.ids.length || this.#former.length > 0;
  }

  #isOutdated({ compactRevision }: Standing): boolean {
    const isUsable = compactRevision <= this.#whole.revision;
    const unread = isUsable ? this.#unread : Math.max(this.#unread, this.#tree.size);
    return unread > Math.max(this.#sizes.rowsMin, this.#wholeBytes / COPY_BYTES_PER_CHANGE);
  }

  /** Returns the next checkpoint rows. Write them in one batch with all staged rows. */
  next(standing: Standing): readonly RowWrite[] {
    if (!this.isDue(standing)) return [];
    if (this.#begun !== null && this.#begun.revision < standing.compactRevision) this.#begun = null;
    if (this.#begun === null && this.#isOutdated(standing)) this.#begin(standing);
    const rows = this.#begun === null ? [] : this.#goOn(this.#begun);
    const needed = new Set([...this.#whole.ids, ...(this.#begun?.ids ?? [])]);
    for (const { id } of this.#pieces.values()) needed.add(id);
    for (const id of this.#stored) {
      if (needed.has(id)) continue;
      rows.push({ key: pieceRow(id), value: null });
      this.#stored.delete(id);
    }
    rows.push(...this.#former.map((key) => ({ key, value: null })));
    this.#former = [];
    rows.push({ key: MARK_ROW, value: encodeMark(this.#whole, this.#stored) });
    return rows;
  }

  #begin({ revision, finished: compacted }: Standing): void {
    this.#begun = { revision, compacted, ids: [] };
    this.#begunBytes = 0;
    this.#next = EMPTY_KEY;
    this.#unreadNext = 0;
    // Counting earlier changes would make the first step write many chunks at once.
    this.#changes = 0;
  }

  #goOn(begun: Copy): RowWrite[] {
    const rows: RowWrite[] = [];
    const wanted = this.#changes * COPIED_PER_CHANGE;
    let copied = 0;
    this.#changes = 0;
    for (let looks = 0; this.#next !== null && looks < LOOKS_AT_ONCE; looks++) {
      const leaf = this.#tree.leafWith(this.#next);
      const same = leaf.lowerBound(this.#next) === 0 ? this.#sameFrom(leaf) : null;
      if (same !== null) {
        begun.ids.push(same.piece.id);
        this.#begunBytes += same.piece.leaves * LOOK_BYTES;
        this.#next = same.behind?.keyAt(0) ?? null;
        continue;
      }
      if (rows.length === PIECES_AT_ONCE || (rows.length > 0 && copied >= wanted)) break;
      const { value, keys } = this.#piece(leaf, this.#next, ++this.#lastId);
      rows.push({ key: pieceRow(this.#lastId), value });
      begun.ids.push(this.#lastId);
      this.#stored.add(this.#lastId);
      this.#begunBytes += value.length;
      copied += keys;
    }
    if (this.#next === null) this.#end(begun);
    return rows;
  }

  #end(begun: Copy): void {
    const ids = new Set(begun.ids);
    // Forget the chunks whose leaves were removed or now belong to other chunks.
    for (const [leaf, { id }] of this.#pieces) if (!ids.has(id)) this.#pieces.delete(leaf);
    this.#whole = begun;
    this.#wholeBytes = this.#begunBytes;
    this.#unread = this.#unreadNext;
    this.#begun = null;
  }

  /** Returns the chunk that begins at `first` and the leaf after it, if it is unchanged. */
  #sameFrom(first: Leaf): { readonly piece: Piece; readonly behind: Leaf | null } | null {
    const piece = this.#pieces.get(first);
    if (piece === undefined) return null;
    let leaf: Leaf | null = first;
    for (let left = piece.leaves; left > 0; left--) {
      if (leaf === null || !leaf.isCopied) return null;
      leaf = leaf.next;
    }
    return { piece, behind: leaf };
  }

  /** Encodes a chunk that begins at key `from` in leaf `first`, and advances `#next`. */
  #piece(first: Leaf, from: Key, id: number): { value: Uint8Array; keys: number } {
    const parts: Leaf[] = [];
    let leavesBytes = 0;
    let keys = 0;
    let leaf: Leaf | null = first;
    for (; leaf !== null && leavesBytes < this.#sizes.pieceBytes; leaf = leaf.next) {
      if (leaf !== first && this.#isWorthKeeping(leaf)) break;
      const part: Leaf = leaf === first ? partFrom(leaf, from) : leaf;
      if (part === leaf) {
        this.#pieces.delete(leaf);
        leaf.isCopied = true;
      }
      parts.push(part);
      leavesBytes += part.packedBytes;
      keys += part.length;
    }
    this.#next = leaf?.keyAt(0) ?? null;
    const bytes = HEAD_BYTES + leavesBytes;
    const value = Buffer.allocUnsafeSlow(Math.ceil(bytes / WORD_BYTES) * WORD_BYTES).fill(0, bytes);
    let at = HEAD_BYTES;
    for (const part of parts) at = part.pack(value, at);
    value.writeUInt32LE(parts.length, WORD_BYTES);
    value.writeUInt32LE(checksumOf(value), 0);
    // A chunk that begins in the middle of a leaf cannot be reused.
    if (parts[0] === first) {
      this.#pieces.set(first, { id, first, leaves: parts.length, bytes: value.length });
    }
    return { value, keys };
  }

  /** Whether to reuse the chunk at `leaf`. Small ones are merged, or they would accumulate. */
  #isWorthKeeping(leaf: Leaf): boolean {
    const same = this.#sameFrom(leaf);
    return same !== null && same.piece.bytes * 2 >= this.#sizes.pieceBytes;
  }
}

/** The entries of `leaf` from `key` on. Leaves change, so a chunk may begin inside one. */
function partFrom(leaf: Leaf, key: Key): Leaf {
  const from = leaf.lowerBound(key);
  if (from === 0) return leaf;
  const part = new Leaf();
  part.fill([{ leaf, from, to: leaf.length }]);
  return part;
}

/** Loads the checkpoint, which is complete up to `revision`. Returns null if none is usable. */
export async function readCheckpoint(
  rows: Rows,
  { compactRevision, finished }: Omit<Standing, 'revision'>,
  breathe: () => Promise<void>,
): Promise<{
  readonly tree: Tree;
  readonly revision: Revision;
  readonly pieces: readonly Piece[];
} | null> {
  const { revision, compacted, ids } = readMark(rows).whole;
  if (ids.length === 0 || revision < compactRevision) return null;
  const arena = new Arena();
  const leaves: Leaf[] = [];
  const pieces: Piece[] = [];
  for (const id of ids) {
    const value = rows.get(pieceRow(id), true);
    const from = leaves.length;
    if (value === null || !unpack(value, arena, leaves)) return null;
    const first = leaves[from];
    if (first !== undefined) {
      pieces.push({ id, first, leaves: leaves.length - from, bytes: value.length });
    }
    await breathe();
  }
  const tree = Tree.of(leaves);
  if (compacted !== finished) await trimIndex(tree, finished, breathe);
  return { tree, revision, pieces };
}

/** Appends a chunk's leaves to `leaves`. Returns false if the chunk is corrupt. */
function unpack(value: Uint8Array, arena: Arena, leaves: Leaf[]): boolean {
  if (value.length < HEAD_BYTES || value.length % WORD_BYTES !== 0) return false;
  const block = arena.adopt(value);
  if (block.view.getUint32(0, true) !== checksumOf(block.bytes)) return false;
  let at = HEAD_BYTES;
  for (let left = block.view.getUint32(WORD_BYTES, true); left > 0; left--) {
    const { leaf, end } = Leaf.unpack(block, at, arena);
    if (leaf.length > 0) leaves.push(leaf);
    else leaf.release();
    at = end;
  }
  return true;
}

/**
 * Checksums all but the first word of a chunk. It detects disk corruption, and is four times faster
 * than the WAL's CRC-32C.
 */
function checksumOf(piece: Uint8Array): number {
  const words = new Uint32Array(piece.buffer, piece.byteOffset, piece.length / WORD_BYTES);
  let sum = words.length ^ LAYOUT;
  for (let i = 1; i < words.length; i++) {
    sum = Math.imul(sum ^ (words[i] as number), 0x9e37_79b1);
    sum ^= sum >>> 15;
  }
  return sum >>> 0;
}

/** Encodes the manifest: the complete checkpoint, followed by the IDs of all stored chunks. */
function encodeMark({ revision, compacted, ids }: Copy, stored: ReadonlySet<number>): Uint8Array {
  const numbers = [revision, compacted + 1, ids.length, ...ids, ...stored];
  return Buffer.from(numbers.map(u64Key).join(''), 'latin1');
}

function readMark(rows: Pick<Rows, 'get'>): { readonly whole: Copy; readonly stored: number[] } {
  const text = Buffer.from(rows.get(MARK_ROW, true) ?? EMPTY_BYTES).toString('latin1');
  if (text === '') return { whole: NO_COPY, stored: [] };
  const numbers = Array.from({ length: text.length / 8 }, (_, i) => readU64BE(text, i * 8));
  const [revision = 0, compacted = 0, length = 0, ...ids] = numbers;
  const whole = { revision, compacted: compacted - 1, ids: ids.slice(0, length) };
  return { whole, stored: ids.slice(length) };
}

/** The rows of the obsolete layout: its manifest and the chunks of its two checkpoints. */
function formerRows(rows: Pick<Rows, 'get'>): RowKey[] {
  const mark = Buffer.from(rows.get(FORMER_MARK_ROW, true) ?? EMPTY_BYTES).toString('latin1');
  const found: RowKey[] = mark === '' ? [] : [FORMER_MARK_ROW];
  for (let at = 0; at < mark.length; at += 32) {
    const copy = mark.slice(at, at + 8);
    for (let piece = readU64BE(mark, at + 8) - 1; piece >= 0; piece--) {
      found.push(`${FORMER_MARK_ROW}${copy}${u64Key(piece)}` as RowKey);
    }
  }
  return found;
}
