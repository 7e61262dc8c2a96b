/**
 * A copy of the index among the member's own rows, so that a start reads it in one go instead of
 * every row of bucket `key`.
 *
 * It is in pieces, each of some neighbouring leaves, and is brought up to date from the first to
 * the last while keys go on changing, some with each flush. A piece whose leaves have not changed
 * since it was made stays as it is. So pieces are of different ages, but each is in one batch with
 * all the rows that it speaks of. At a start, what has changed since the copy was begun is taken
 * from the rows: those are there one by one in the order of revisions, and the index says itself
 * which of them it knows.
 *
 * Invariants: the mark names pieces that are whole, since it is written with the last of them. What
 * a compaction beyond the beginning has deleted can no longer be told from the rows, so such a copy
 * is of no use. Without a mark, or with a damaged piece, the index is built from all rows.
 */

import { readU64BE, u64Key } from '../base/bytes.ts';
import type { Rows, RowWrite } from '../base/ports.ts';
import { EMPTY_BYTES, EMPTY_KEY, type Key, type Revision, type RowKey } from '../base/types.ts';
import { Arena } from './arena.ts';
import { trimIndex } from './compaction.ts';
import { Leaf } from './leaf.ts';
import { Tree } from './tree.ts';

/** The member's own affair: below every bucket, and not counted. */
const MARK_ROW = '!copy' as RowKey;
/** The same of a layout that was in use for some days. */
const FORMER_MARK_ROW = '!index' as RowKey;

function pieceRow(id: number): RowKey {
  return `${MARK_ROW}${u64Key(id)}` as RowKey;
}

/** Simulations and tests have smaller ones. */
export interface CheckpointSizes {
  /** Rows that are read so fast that a copy is not worth while. */
  readonly rowsMin: number;
  /** Of a piece: it is made in a few milliseconds. */
  readonly pieceBytes: number;
}

const SIZES: CheckpointSizes = { rowsMin: 20_000, pieceBytes: 1024 * 1024 };
/**
 * Bytes that were written for the last copy, for each change after it until there is a new one: a
 * change costs as much again to copy, wherever it is. If every piece has changed, an eighth of the
 * keys has.
 */
const COPY_BYTES_PER_CHANGE = 640;
/** What it costs to look at a leaf, in bytes written. */
const LOOK_BYTES = 64;
/** Keys copied for each change, so that a copy ends before there are many more. */
const COPIED_PER_CHANGE = 8;
/** Of one flush: they are made in one go, and so are looks at others. */
const PIECES_AT_ONCE = 4;
const LOOKS_AT_ONCE = 64;
const WORD_BYTES = 4;
/** Part of the checksum, so that pieces of an earlier layout are not taken for sound ones. */
const LAYOUT = 2;
/** Before the leaves of a piece: its checksum, and how many there are. */
const HEAD_BYTES = 2 * WORD_BYTES;

/** Some neighbouring leaves, as they are in one row. */
export interface Piece {
  readonly id: number;
  readonly first: Leaf;
  readonly leaves: number;
  readonly bytes: number;
}

/** A copy, whole or begun. */
interface Copy {
  /** The store's when it was begun: everything up to there is in it. */
  readonly revision: Revision;
  /** Up to where the index had been compacted by then; -1 for never. */
  readonly compacted: Revision;
  /** Of its pieces, in order. */
  readonly ids: number[];
}

const NO_COPY: Copy = { revision: 0, compacted: 0, ids: [] };

/** Where a store stands. */
export interface Standing {
  readonly revision: Revision;
  /** What was compacted, and how far the index and the rows have been cleared of it. */
  readonly compactRevision: Revision;
  readonly finished: Revision;
}

export class IndexCheckpoints {
  readonly #tree: Tree;
  readonly #sizes: CheckpointSizes;
  /** The newest pieces, by the leaf that they begin with: no leaf is whole in two of them. */
  readonly #pieces = new Map<Leaf, Piece>();
  /** All that have a row. */
  readonly #stored: Set<number>;
  #former: readonly RowKey[];
  #whole: Copy;
  #begun: Copy | null = null;
  /** What the one that was begun has cost so far, and what the whole one has. */
  #begunBytes = 0;
  #wholeBytes = 0;
  /** Where the next piece begins; null at the end. */
  #next: Key | null = null;
  /** Rows that a start would have to read: with the whole copy, and with the one begun. */
  #unread: number;
  #unreadNext = 0;
  /** Since the last piece. */
  #changes = 0;
  #lastId: number;

  /** `pieces`: what the index was made of, and `rowsRead` besides. */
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
    // What a former life has begun, and nobody needs.
    return this.#stored.size > this.#whole.ids.length || this.#former.length > 0;
  }

  #isOutdated({ compactRevision }: Standing): boolean {
    const isUsable = compactRevision <= this.#whole.revision;
    const unread = isUsable ? this.#unread : Math.max(this.#unread, this.#tree.size);
    return unread > Math.max(this.#sizes.rowsMin, this.#wholeBytes / COPY_BYTES_PER_CHANGE);
  }

  /** The next pieces, to be written in one batch with every row that the index knows of. */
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
    // Those before would ask for many pieces at once.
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
    // Their leaves are no longer there, or have come into others.
    for (const [leaf, { id }] of this.#pieces) if (!ids.has(id)) this.#pieces.delete(leaf);
    this.#whole = begun;
    this.#wholeBytes = this.#begunBytes;
    this.#unread = this.#unreadNext;
    this.#begun = null;
  }

  /** The piece that begins with a leaf and is as the index is, and the leaf behind it. */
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

  /** Of the keys from `from` on, which lie in `first` and behind it. */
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
    // Of a leaf that was cut, the beginning is in another piece.
    if (parts[0] === first) {
      this.#pieces.set(first, { id, first, leaves: parts.length, bytes: value.length });
    }
    return { value, keys };
  }

  /** Small ones come into the one before, or there would be more and more. */
  #isWorthKeeping(leaf: Leaf): boolean {
    const same = this.#sameFrom(leaf);
    return same !== null && same.piece.bytes * 2 >= this.#sizes.pieceBytes;
  }
}

/** Leaves change between two pieces, so the first keys of one may be in the last piece already. */
function partFrom(leaf: Leaf, key: Key): Leaf {
  const from = leaf.lowerBound(key);
  if (from === 0) return leaf;
  const part = new Leaf();
  part.fill([{ leaf, from, to: leaf.length }]);
  return part;
}

/** What the copy holds, and up to which revision it has everything. Null: none is of use. */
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

/** False when the piece is damaged. */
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
 * Of all but the first word. It notices what a disk has damaged, and takes a quarter of the time of
 * the log's checksum.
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

/** The whole copy, and then all pieces that there are. */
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

/** The mark of the former layout, and the pieces of the two copies that it names. */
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
