/**
 * A checkpoint of the key index, stored in member-local rows, so that startup need not read every
 * row of bucket `key`.
 *
 * It consists of chunks of adjacent leaves. Each flush writes a few chunks, in key order, while
 * writes continue; a chunk whose leaves are unchanged is reused. Chunks therefore differ in age,
 * but none is durable before the rows that it refers to. Startup replays the rows written since the
 * checkpoint began, and skips the revisions that the index already has.
 *
 * Invariant: the manifest, a row that lists the chunks, switches to a new checkpoint only in the
 * batch that completes it. The index is rebuilt from all rows if no checkpoint is complete, if a
 * chunk is corrupt, or if a compaction has passed the checkpoint's revision and so may have deleted
 * rows that the replay needs.
 */

import { readU64BE, u64Key } from '../base/bytes.ts';
import type { Rows, RowWrite } from '../base/ports.ts';
import { EMPTY_BYTES, EMPTY_KEY, type Key, type Revision, type RowKey } from '../base/types.ts';
import { Arena } from './arena.ts';
import { trimIndex } from './compaction.ts';
import { Leaf } from './leaf.ts';
import { Tree } from './tree.ts';

/**
 * The row key of the manifest, which lists the checkpoint's chunks. The row is local to this
 * member: it sorts below every bucket, and is not counted in the backend's `RowTotals`.
 */
const MANIFEST_ROW = '!copy' as RowKey;
/** The manifest's row in an obsolete layout, whose rows are deleted when found. */
const LEGACY_MANIFEST_ROW = '!index' as RowKey;

function chunkRow(id: number): RowKey {
  return `${MANIFEST_ROW}${u64Key(id)}` as RowKey;
}

/** The size thresholds of checkpoints. Simulations and tests pass smaller ones. */
export interface CheckpointSizes {
  /** No checkpoint is started until startup would have to read more rows than this. */
  readonly rowsMin: number;
  /** Target size of a chunk, small enough to encode in a few milliseconds. */
  readonly chunkBytes: number;
}

const SIZES: CheckpointSizes = { rowsMin: 20_000, chunkBytes: 1024 * 1024 };
/**
 * Bounds write amplification: after a checkpoint that cost N bytes, the next one waits for N /
 * CHECKPOINT_BYTES_PER_CHANGE key changes. If the whole index was rewritten, that is about an
 * eighth of the number of keys.
 */
const CHECKPOINT_BYTES_PER_CHANGE = 640;
/** An unchanged leaf is checked but not rewritten. It adds this much to a checkpoint's cost. */
const VISIT_COST_BYTES = 64;
/**
 * For each key change since the previous flush, a flush aims to add this many keys to the
 * checkpoint in progress, so that the checkpoint outpaces the writes.
 */
const KEYS_PER_CHANGE = 8;
/** Limits on the chunks written and examined per flush, since that work does not yield. */
const CHUNKS_WRITTEN_PER_FLUSH = 4;
const CHUNKS_VISITED_PER_FLUSH = 64;
const WORD_BYTES = 4;
/** Seeds the checksum, so that chunks in an older layout fail it. */
const LAYOUT = 2;
/** Size of a chunk's header: its checksum and its number of leaves. */
const HEAD_BYTES = 2 * WORD_BYTES;

/** A chunk of a checkpoint: adjacent leaves stored in one row. */
export interface CheckpointChunk {
  readonly id: number;
  readonly first: Leaf;
  readonly leaves: number;
  readonly bytes: number;
}

/** A checkpoint, complete or in progress. */
interface Checkpoint {
  /** The store's revision when the checkpoint began. Every chunk is at least this recent. */
  readonly revision: Revision;
  /** The last finished compaction when the checkpoint began; -1 if none. */
  readonly compacted: Revision;
  /** The IDs of the checkpoint's chunks, in key order. */
  readonly ids: number[];
}

const NO_CHECKPOINT: Checkpoint = { revision: 0, compacted: 0, ids: [] };

export interface StoreRevisions {
  readonly revision: Revision;
  /**
   * The revision of the last compaction. `finished` is that of the last one to delete all its rows.
   */
  readonly compactRevision: Revision;
  readonly finished: Revision;
}

export class IndexCheckpoints {
  readonly #tree: Tree;
  readonly #sizes: CheckpointSizes;
  /** The reusable chunks, keyed by their first leaf. No two chunks contain the same whole leaf. */
  readonly #chunks = new Map<Leaf, CheckpointChunk>();
  /** The IDs of all chunks that have a row. */
  readonly #stored: Set<number>;
  #legacyRows: readonly RowKey[];
  #complete: Checkpoint;
  #inProgress: Checkpoint | null = null;
  /**
   * The cost of the checkpoint in progress and of the last complete one: the bytes written, plus
   * `VISIT_COST_BYTES` per reused leaf. A higher cost delays the next checkpoint.
   */
  #inProgressBytes = 0;
  #completeBytes = 0;
  /** The first key of the next chunk; null after the last chunk. */
  #next: Key | null = null;
  /**
   * The number of rows written since the complete checkpoint began, which startup would replay, and
   * the same count for the checkpoint in progress.
   */
  #rowsToReplay: number;
  #rowsToReplayNext = 0;
  /** The number of key changes since a flush last worked on a checkpoint. */
  #changes = 0;
  #lastId: number;

  /** `tree` was built from the checkpoint's `chunks` and from `rowsRead` rows of bucket `key`. */
  constructor(
    rows: Rows,
    {
      tree,
      chunks,
      rowsRead,
    }: { tree: Tree; chunks: readonly CheckpointChunk[]; rowsRead: number },
    sizes = SIZES,
  ) {
    const { complete, stored } = readManifest(rows);
    this.#tree = tree;
    this.#sizes = sizes;
    for (const chunk of chunks) this.#chunks.set(chunk.first, chunk);
    this.#complete = complete;
    this.#stored = new Set(stored);
    this.#rowsToReplay = rowsRead;
    this.#legacyRows = legacyRows(rows);
    this.#lastId = Math.max(0, ...this.#stored);
  }

  changed(rows: number): void {
    this.#rowsToReplay += rows;
    this.#rowsToReplayNext += rows;
    this.#changes += rows;
  }

  /** Whether `next()` has checkpoint rows to write or delete. */
  isDue(revisions: StoreRevisions): boolean {
    if (this.#inProgress !== null || this.#isOutdated(revisions)) return true;
    // Leftover rows need deleting, such as chunks of a checkpoint that a restart interrupted.
    return this.#stored.size > this.#complete.ids.length || this.#legacyRows.length > 0;
  }

  #isOutdated({ compactRevision }: StoreRevisions): boolean {
    const isUsable = compactRevision <= this.#complete.revision;
    const unread = isUsable ? this.#rowsToReplay : Math.max(this.#rowsToReplay, this.#tree.size);
    return (
      unread > Math.max(this.#sizes.rowsMin, this.#completeBytes / CHECKPOINT_BYTES_PER_CHANGE)
    );
  }

  /** Returns the next checkpoint rows. Write them in one batch with all staged rows. */
  next(revisions: StoreRevisions): readonly RowWrite[] {
    if (!this.isDue(revisions)) return [];
    if (this.#inProgress !== null && this.#inProgress.revision < revisions.compactRevision)
      this.#inProgress = null;
    if (this.#inProgress === null && this.#isOutdated(revisions)) this.#begin(revisions);
    const rows = this.#inProgress === null ? [] : this.#advance(this.#inProgress);
    const needed = new Set([...this.#complete.ids, ...(this.#inProgress?.ids ?? [])]);
    for (const { id } of this.#chunks.values()) needed.add(id);
    for (const id of this.#stored) {
      if (needed.has(id)) continue;
      rows.push({ key: chunkRow(id), value: null });
      this.#stored.delete(id);
    }
    rows.push(...this.#legacyRows.map((key) => ({ key, value: null })));
    this.#legacyRows = [];
    rows.push({ key: MANIFEST_ROW, value: encodeManifest(this.#complete, this.#stored) });
    return rows;
  }

  #begin({ revision, finished: compacted }: StoreRevisions): void {
    this.#inProgress = { revision, compacted, ids: [] };
    this.#inProgressBytes = 0;
    this.#next = EMPTY_KEY;
    this.#rowsToReplayNext = 0;
    // A flush writes chunks in proportion to `#changes`. Without this reset, the changes since the
    // previous checkpoint would make the first flush write many chunks at once.
    this.#changes = 0;
  }

  #advance(started: Checkpoint): RowWrite[] {
    const rows: RowWrite[] = [];
    const wanted = this.#changes * KEYS_PER_CHANGE;
    let copied = 0;
    this.#changes = 0;
    for (let visited = 0; this.#next !== null && visited < CHUNKS_VISITED_PER_FLUSH; visited++) {
      const leaf = this.#tree.leafWith(this.#next);
      const same = leaf.lowerBound(this.#next) === 0 ? this.#unchangedChunkAt(leaf) : null;
      if (same !== null) {
        started.ids.push(same.chunk.id);
        this.#inProgressBytes += same.chunk.leaves * VISIT_COST_BYTES;
        this.#next = same.nextLeaf?.keyAt(0) ?? null;
        continue;
      }
      if (rows.length === CHUNKS_WRITTEN_PER_FLUSH || (rows.length > 0 && copied >= wanted)) break;
      const { value, keys } = this.#encodeChunk(leaf, this.#next, ++this.#lastId);
      rows.push({ key: chunkRow(this.#lastId), value });
      started.ids.push(this.#lastId);
      this.#stored.add(this.#lastId);
      this.#inProgressBytes += value.length;
      copied += keys;
    }
    if (this.#next === null) this.#end(started);
    return rows;
  }

  #end(started: Checkpoint): void {
    const ids = new Set(started.ids);
    // Forget the chunks whose leaves were removed or now belong to other chunks.
    for (const [leaf, { id }] of this.#chunks) if (!ids.has(id)) this.#chunks.delete(leaf);
    this.#complete = started;
    this.#completeBytes = this.#inProgressBytes;
    this.#rowsToReplay = this.#rowsToReplayNext;
    this.#inProgress = null;
  }

  /** Returns the reusable chunk that begins at `first` and the leaf after that chunk, or null. */
  #unchangedChunkAt(
    first: Leaf,
  ): { readonly chunk: CheckpointChunk; readonly nextLeaf: Leaf | null } | null {
    const chunk = this.#chunks.get(first);
    if (chunk === undefined) return null;
    let leaf: Leaf | null = first;
    for (let left = chunk.leaves; left > 0; left--) {
      if (leaf === null || !leaf.isCheckpointed) return null;
      leaf = leaf.next;
    }
    return { chunk, nextLeaf: leaf };
  }

  /** Encodes a chunk that begins at key `from` in leaf `first`, and advances `#next`. */
  #encodeChunk(first: Leaf, from: Key, id: number): { value: Uint8Array; keys: number } {
    const parts: Leaf[] = [];
    let leavesBytes = 0;
    let keys = 0;
    let leaf: Leaf | null = first;
    for (; leaf !== null && leavesBytes < this.#sizes.chunkBytes; leaf = leaf.next) {
      if (leaf !== first && this.#isWorthKeeping(leaf)) break;
      const part: Leaf = leaf === first ? partFrom(leaf, from) : leaf;
      if (part === leaf) {
        this.#chunks.delete(leaf);
        leaf.isCheckpointed = true;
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
      this.#chunks.set(first, { id, first, leaves: parts.length, bytes: value.length });
    }
    return { value, keys };
  }

  /**
   * Whether an unchanged chunk of at least half the target size begins at `leaf`. A smaller one is
   * merged into the chunk being written, so that small chunks do not pile up.
   */
  #isWorthKeeping(leaf: Leaf): boolean {
    const same = this.#unchangedChunkAt(leaf);
    return same !== null && same.chunk.bytes * 2 >= this.#sizes.chunkBytes;
  }
}

/** Returns the entries of `leaf` from `key` on, for a chunk that has to begin inside the leaf. */
function partFrom(leaf: Leaf, key: Key): Leaf {
  const from = leaf.lowerBound(key);
  if (from === 0) return leaf;
  const part = new Leaf();
  part.fill([{ leaf, from, to: leaf.length }]);
  return part;
}

/** Loads the checkpoint, which has all changes up to the returned `revision`; null if unusable. */
export async function readCheckpoint(
  rows: Rows,
  { compactRevision, finished }: Omit<StoreRevisions, 'revision'>,
  yieldToLoop: () => Promise<void>,
): Promise<{
  readonly tree: Tree;
  readonly revision: Revision;
  readonly chunks: readonly CheckpointChunk[];
} | null> {
  const { revision, compacted, ids } = readManifest(rows).complete;
  if (ids.length === 0 || revision < compactRevision) return null;
  const arena = new Arena();
  const leaves: Leaf[] = [];
  const chunks: CheckpointChunk[] = [];
  for (const id of ids) {
    const value = rows.get(chunkRow(id), true);
    const from = leaves.length;
    if (value === null || !unpack(value, arena, leaves)) return null;
    const first = leaves[from];
    if (first !== undefined) {
      chunks.push({ id, first, leaves: leaves.length - from, bytes: value.length });
    }
    await yieldToLoop();
  }
  const tree = Tree.of(leaves);
  if (compacted !== finished) await trimIndex(tree, finished, yieldToLoop);
  return { tree, revision, chunks };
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
 * Checksums a chunk, except its first word, where the result is stored. This detects disk
 * corruption, and is four times faster than a table-driven CRC-32C.
 */
function checksumOf(chunk: Uint8Array): number {
  const words = new Uint32Array(chunk.buffer, chunk.byteOffset, chunk.length / WORD_BYTES);
  let sum = words.length ^ LAYOUT;
  for (let i = 1; i < words.length; i++) {
    sum = Math.imul(sum ^ (words[i] as number), 0x9e37_79b1);
    sum ^= sum >>> 15;
  }
  return sum >>> 0;
}

/** Encodes the manifest: the complete checkpoint, followed by the IDs of all stored chunks. */
function encodeManifest(
  { revision, compacted, ids }: Checkpoint,
  stored: ReadonlySet<number>,
): Uint8Array {
  const numbers = [revision, compacted + 1, ids.length, ...ids, ...stored];
  return Buffer.from(numbers.map(u64Key).join(''), 'latin1');
}

function readManifest(rows: Pick<Rows, 'get'>): {
  readonly complete: Checkpoint;
  readonly stored: number[];
} {
  const text = Buffer.from(rows.get(MANIFEST_ROW, true) ?? EMPTY_BYTES).toString('latin1');
  if (text === '') return { complete: NO_CHECKPOINT, stored: [] };
  const numbers = Array.from({ length: text.length / 8 }, (_, i) => readU64BE(text, i * 8));
  const [revision = 0, compacted = 0, length = 0, ...ids] = numbers;
  const complete = { revision, compacted: compacted - 1, ids: ids.slice(0, length) };
  return { complete, stored: ids.slice(length) };
}

/** The rows of the obsolete layout: its manifest and the chunks of its two checkpoints. */
function legacyRows(rows: Pick<Rows, 'get'>): RowKey[] {
  const mark = Buffer.from(rows.get(LEGACY_MANIFEST_ROW, true) ?? EMPTY_BYTES).toString('latin1');
  const found: RowKey[] = mark === '' ? [] : [LEGACY_MANIFEST_ROW];
  for (let at = 0; at < mark.length; at += 32) {
    const copy = mark.slice(at, at + 8);
    for (let chunk = readU64BE(mark, at + 8) - 1; chunk >= 0; chunk--) {
      found.push(`${LEGACY_MANIFEST_ROW}${copy}${u64Key(chunk)}` as RowKey);
    }
  }
  return found;
}
