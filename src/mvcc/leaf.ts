/**
 * A B+-tree leaf: up to 64 keys and their revisions, packed outside V8's heap (`arena.ts`). As
 * objects, keys would take twice the memory and slow down every garbage collection.
 *
 * The layout is fixed-size records in key order, then one hint (four bytes of the key) per key,
 * then the text area, which holds each key's bytes and older revisions in any order. Only long
 * histories stay in arrays. A search compares the hints first: they are contiguous, whereas each
 * key's bytes could cost a cache miss.
 */

import { writeLatin1 } from '../base/bytes.ts';
import type { Key, LeaseId, Revision } from '../base/types.ts';
import { Arena, type Block, NO_BLOCK, type Relocatable } from './arena.ts';
import type { KeyEntry } from './key-index.ts';

export const LEAF_KEYS_MAX = 64;

/** Byte offsets of the fields in a record. */
const CREATE_REVISION = 0;
const MOD_REVISION = 8;
const VERSION = 16;
const LEASE = 24;
const MOD_SUB = 32;
/** This field holds the key's offset from the start of the text area. */
const KEY_START = 36;
const KEY_LENGTH = 40;
/**
 * This field holds the length of the history that follows the key's bytes. It is 0 for a long
 * history, which is kept in a separate array.
 */
const HISTORY_LENGTH = 44;
const RECORD_BYTES = 48;
const NUMBER_BYTES = 8;
/** The size of a hint: a key's first bytes after the common prefix, which searches try first. */
const HINT_BYTES = 4;
/** Fixed bytes per key, excluding the text area. */
const KEY_BYTES = RECORD_BYTES + HINT_BYTES;
/** The number of float64 fields in the header that `pack` writes before the records. */
const HEAD_NUMBERS = 5;

/** A history of at least this many numbers is kept in an array, which grows in place. */
const LONG_HISTORY = 64;
/** Length above which a native copy or comparison beats a loop. Keys can exceed a megabyte. */
const LONG_TEXT = 256;
/** Spare record slots that a leaf gets when it is reallocated. */
const SPARE_RECORDS = 16;

/** The entries `from <= at < to` of a leaf. */
export interface Part {
  readonly leaf: Leaf;
  readonly from: number;
  readonly to: number;
}

export class Leaf implements Relocatable {
  readonly leaf = true;
  readonly arena: Arena;
  next: Leaf | null = null;
  /** Set when the leaf is checkpointed, and cleared when it changes. */
  isCheckpointed = false;
  #length = 0;
  /** The leaf occupies `size` bytes of `block` from `begin`. Offsets below are into `block`. */
  block = NO_BLOCK;
  begin = 0;
  size = 0;
  /** Offset of the hints, which follow the last record slot. */
  #hintStart = 0;
  /** Offset of the text area, which holds keys and short histories. */
  #textStart = 0;
  #textEnd = 0;
  /** Bytes in the text area that no key uses any more. */
  #unused = 0;
  /** The histories kept in arrays, by position. Null until one is needed. */
  #longHistories: (number[] | null)[] | null = null;
  /** Length of a prefix shared by all keys, not always the longest. Hints start after it. */
  #prefixLength = 0;

  constructor(arena = new Arena()) {
    this.arena = arena;
  }

  get length(): number {
    return this.#length;
  }

  /** Returns a view of an entry, valid until a key is inserted into or removed from the leaf. */
  entry(at: number): KeyEntry {
    return new PackedEntry(this, at);
  }

  keyAt(at: number): Key {
    const record = this.#recordAt(at);
    const start = this.#textStart + this.block.view.getUint32(record + KEY_START, true);
    const end = start + this.block.view.getUint32(record + KEY_LENGTH, true);
    return this.block.bytes.toString('latin1', start, end) as Key;
  }

  /** Returns a key's history. A short one is a copy, but a long one is the leaf's own array. */
  historyAt(at: number): number[] | null {
    const record = this.#recordAt(at);
    const length = this.block.view.getUint32(record + HISTORY_LENGTH, true);
    if (length === 0) return this.#longHistories?.[at] ?? null;
    const start = this.#textStart + this.block.view.getUint32(record + KEY_START, true);
    const first = start + this.block.view.getUint32(record + KEY_LENGTH, true);
    const history: number[] = [];
    for (let i = 0; i < length; i++) {
      history.push(this.block.view.getFloat64(first + i * NUMBER_BYTES, true));
    }
    return history;
  }

  historyLengthAt(at: number): number {
    const length = this.block.view.getUint32(this.#recordAt(at) + HISTORY_LENGTH, true);
    return length === 0 ? (this.#longHistories?.[at]?.length ?? 0) : length;
  }

  setHistory(at: number, history: number[] | null): void {
    if (history === null && this.historyLengthAt(at) === 0) return;
    this.isCheckpointed = false;
    const isLong = history !== null && history.length >= LONG_HISTORY;
    if (this.#longHistories !== null) this.#longHistories[at] = isLong ? history : null;
    else if (isLong) {
      this.#longHistories = new Array<null>(this.#length).fill(null);
      this.#longHistories[at] = history;
    }
    const length = history === null || isLong ? 0 : history.length;
    let record = this.#recordAt(at);
    const former = this.block.view.getUint32(record + HISTORY_LENGTH, true);
    if (length > historyCapacity(former)) {
      this.#moveText(at, length);
      record = this.#recordAt(at);
    }
    this.block.view.setUint32(record + HISTORY_LENGTH, length, true);
    const start = this.#textStart + this.block.view.getUint32(record + KEY_START, true);
    const first = start + this.block.view.getUint32(record + KEY_LENGTH, true);
    for (let i = 0; i < length; i++) {
      this.block.view.setFloat64(first + i * NUMBER_BYTES, history?.[i] as number, true);
    }
    const spared = historyCapacity(former) - historyCapacity(length);
    if (spared > 0) this.#freeText(spared * NUMBER_BYTES);
  }

  /** Appends a revision to a key's history, usually in place. */
  archive(at: number, main: Revision, kind: number): void {
    this.isCheckpointed = false;
    const length = this.historyLengthAt(at);
    if (length + 2 >= LONG_HISTORY) {
      const history = this.historyAt(at) ?? [];
      history.push(main, kind);
      if (length < LONG_HISTORY) this.setHistory(at, history);
      return;
    }
    if (length + 2 > historyCapacity(length)) this.#moveText(at, length + 2);
    const { view } = this.block;
    const record = this.#recordAt(at);
    const start = this.#textStart + view.getUint32(record + KEY_START, true);
    const next = start + view.getUint32(record + KEY_LENGTH, true) + length * NUMBER_BYTES;
    view.setFloat64(next, main, true);
    view.setFloat64(next + NUMBER_BYTES, kind, true);
    view.setUint32(record + HISTORY_LENGTH, length + 2, true);
  }

  /** Moves a key and its history to the end of the text, with room for `historyLength` numbers. */
  #moveText(at: number, historyLength: number): void {
    const moved = this.#textBytes(at);
    const keyLength = this.block.view.getUint32(this.#recordAt(at) + KEY_LENGTH, true);
    const needed = keyLength + historyCapacity(historyLength) * NUMBER_BYTES;
    if (this.#textEnd + needed > this.begin + this.size) {
      this.fill([{ leaf: this, from: 0, to: this.#length }], needed);
    }
    const record = this.#recordAt(at);
    const start = this.#textStart + this.block.view.getUint32(record + KEY_START, true);
    this.block.view.setUint32(record + KEY_START, this.#textEnd - this.#textStart, true);
    this.#unused += moved;
    this.block.bytes.copyWithin(this.#textEnd, start, start + moved);
    this.#textEnd += needed;
  }

  /** Counts the keys among the first `end` that are not deleted. */
  liveKeysBelow(end: number): number {
    let live = 0;
    for (let at = 0; at < end; at++) {
      if (this.block.view.getFloat64(this.#recordAt(at) + VERSION, true) > 0) live++;
    }
    return live;
  }

  get keyLength(): number {
    let length = 0;
    for (let at = 0; at < this.#length; at++) {
      length += this.block.view.getUint32(this.#recordAt(at) + KEY_LENGTH, true);
    }
    return length;
  }

  /** Returns a key's position or, if it is missing, the complement (`~`) of where it belongs. */
  find(key: string): number {
    if (this.#length === 0) return ~0;
    const view = this.block.view;
    const hint = hintOf(key, this.#prefixLength);
    let low = 0;
    let high = this.#length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      let order = view.getUint32(this.#hintStart + middle * HINT_BYTES, true) - hint;
      if (order === 0) {
        order = this.#compare(middle, key, Number.POSITIVE_INFINITY);
        if (order === 0) return middle;
      }
      if (order < 0) low = middle + 1;
      else high = middle;
    }
    // Hints are meaningless for a key without the common prefix: it sorts before or after all keys.
    const order = this.#compare(Math.min(low, this.#length - 1), key, this.#prefixLength);
    return order === 0 ? ~low : order < 0 ? ~this.#length : ~0;
  }

  /** Compares the key at `at` with `key`, looking at no more than `lengthMax` bytes. */
  #compare(at: number, key: string, lengthMax: number): number {
    const { bytes, view } = this.block;
    const record = this.#recordAt(at);
    const start = this.#textStart + view.getUint32(record + KEY_START, true);
    const length = Math.min(view.getUint32(record + KEY_LENGTH, true), lengthMax);
    const otherLength = Math.min(key.length, lengthMax);
    const end = Math.min(length, otherLength);
    const near = Math.min(end, LONG_TEXT);
    for (let i = 0; i < near; i++) {
      const order = (bytes[start + i] as number) - key.charCodeAt(i);
      if (order !== 0) return order;
    }
    if (end === near) return length - otherLength;
    const rest = Buffer.from(key.slice(near, end), 'latin1');
    const order = bytes.compare(rest, 0, rest.length, start + near, start + end);
    return order === 0 ? length - otherLength : order;
  }

  /** Sets the hint of a new key. Recomputes all hints if the key shortens the common prefix. */
  #hintAt(at: number, key: Key): void {
    if (this.#length === 1) this.#prefixLength = key.length;
    else if (at === 0 || at === this.#length - 1) {
      const common = this.#sharedWith(at === 0 ? 1 : 0, key);
      if (common < this.#prefixLength) {
        this.#prefixLength = common;
        this.#hintAll();
        return;
      }
    }
    const place = this.#hintStart + at * HINT_BYTES;
    this.block.view.setUint32(place, hintOf(key, this.#prefixLength), true);
  }

  #sharedWith(at: number, key: Key): number {
    const record = this.#recordAt(at);
    const start = this.#textStart + this.block.view.getUint32(record + KEY_START, true);
    const length = this.block.view.getUint32(record + KEY_LENGTH, true);
    let shared = 0;
    while (shared < length && this.block.bytes[start + shared] === key.charCodeAt(shared)) shared++;
    return shared;
  }

  #hintAll(): void {
    const { bytes, view } = this.block;
    const common = this.#prefixLength;
    for (let at = 0; at < this.#length; at++) {
      const record = this.#recordAt(at);
      const start = this.#textStart + view.getUint32(record + KEY_START, true);
      const length = view.getUint32(record + KEY_LENGTH, true);
      let hint = 0;
      for (let i = common; i < common + HINT_BYTES; i++) {
        hint = hint * 256 + (i < length ? (bytes[start + i] as number) : 0);
      }
      view.setUint32(this.#hintStart + at * HINT_BYTES, hint, true);
    }
  }

  /** How many keys are below `key`. */
  lowerBound(key: string): number {
    const found = this.find(key);
    return found < 0 ? ~found : found;
  }

  insert(at: number, entry: KeyEntry): void {
    this.isCheckpointed = false;
    const { key } = entry;
    const isFull = this.#length === this.#capacity();
    if (isFull || this.#textEnd + key.length > this.begin + this.size) {
      this.fill([{ leaf: this, from: 0, to: this.#length }], key.length);
    }
    const record = this.#recordAt(at);
    this.block.bytes.copyWithin(record + RECORD_BYTES, record, this.#recordAt(this.#length));
    this.block.view.setUint32(record + KEY_START, this.#textEnd - this.#textStart, true);
    this.block.view.setUint32(record + KEY_LENGTH, key.length, true);
    this.block.view.setUint32(record + HISTORY_LENGTH, 0, true);
    this.#textEnd = writeLatin1(this.block.bytes, this.#textEnd, key);
    const hint = this.#hintStart + at * HINT_BYTES;
    const hintEnd = this.#hintStart + this.#length * HINT_BYTES;
    this.block.bytes.copyWithin(hint + HINT_BYTES, hint, hintEnd);
    this.#length++;
    this.#hintAt(at, key);
    this.#longHistories?.splice(at, 0, null);
    const packed = this.entry(at);
    packed.createRevision = entry.createRevision;
    packed.modRevision = entry.modRevision;
    packed.modSub = entry.modSub;
    packed.version = entry.version;
    packed.lease = entry.lease;
    packed.history = entry.history;
  }

  remove(at: number): void {
    this.isCheckpointed = false;
    const record = this.#recordAt(at);
    const textBytes = this.#textBytes(at);
    const end = this.#recordAt(this.#length);
    this.block.bytes.copyWithin(record, record + RECORD_BYTES, end);
    const hint = this.#hintStart + at * HINT_BYTES;
    const hintEnd = this.#hintStart + this.#length * HINT_BYTES;
    this.block.bytes.copyWithin(hint, hint + HINT_BYTES, hintEnd);
    this.#length--;
    this.#longHistories?.splice(at, 1);
    this.#freeText(textBytes);
  }

  /** Marks bytes of the text area as unused. Repacks the leaf once most of that area is unused. */
  #freeText(textBytes: number): void {
    this.#unused += textBytes;
    if (this.#unused * 2 <= this.#textEnd - this.#textStart) return;
    this.fill([{ leaf: this, from: 0, to: this.#length }]);
  }

  /**
   * Reallocates the leaf with the entries of `parts`, which may refer to this leaf. Leaves space
   * for some more records, and for `more` bytes of keys and history.
   */
  fill(parts: readonly Part[], more = 0): void {
    this.isCheckpointed = false;
    let length = 0;
    let text = 0;
    for (const { leaf, from, to } of parts) {
      length += to - from;
      for (let at = from; at < to; at++) text += leaf.#textBytes(at);
    }
    const capacity = Math.min(LEAF_KEYS_MAX, length + SPARE_RECORDS);
    const textCapacity = Math.ceil((text / Math.max(1, length)) * capacity);
    // When the text area grows, add 25%: if one key's history has grown, others probably will.
    const needed = more === 0 ? text : text + (text >>> 2) + more;
    const size = capacity * KEY_BYTES + Math.max(textCapacity, needed);
    const block = this.arena.allocate(size);
    const begin = block.end - size;
    const textStart = begin + capacity * KEY_BYTES;
    const { bytes, view } = block;
    const hasLong = parts.some(({ leaf }) => leaf.#longHistories !== null);
    const longHistories: (number[] | null)[] | null = hasLong ? [] : null;
    let record = begin;
    let textEnd = textStart;
    for (const { leaf, from, to } of parts) {
      const source = leaf.block.bytes;
      const first = leaf.begin + from * RECORD_BYTES;
      source.copy(bytes, record, first, first + (to - from) * RECORD_BYTES);
      for (let at = from; at < to; at++, record += RECORD_BYTES) {
        const start = leaf.#textStart + view.getUint32(record + KEY_START, true);
        const end = start + leaf.#textBytes(at);
        view.setUint32(record + KEY_START, textEnd - textStart, true);
        if (end - start > LONG_TEXT) textEnd += source.copy(bytes, textEnd, start, end);
        else for (let i = start; i < end; i++) bytes[textEnd++] = source[i] as number;
        longHistories?.push(leaf.#longHistories?.[at] ?? null);
      }
    }
    this.arena.deallocate(this.block, this.size);
    this.#length = length;
    this.#place(block, begin, size, capacity, textEnd - textStart);
    this.#unused = 0;
    this.#longHistories = longHistories;
    this.#prefixLength = length === 0 ? 0 : this.#sharedWith(0, this.keyAt(length - 1));
    this.#hintAll();
    this.arena.defragment(size);
  }

  /**
   * Preallocates this empty leaf for 64 keys whose total length is that of the given leaf's keys.
   */
  reserveFor({ keyLength }: Leaf): void {
    const size = LEAF_KEYS_MAX * KEY_BYTES + keyLength;
    const block = this.arena.allocate(size);
    this.#place(block, block.end - size, size, LEAF_KEYS_MAX, 0);
  }

  /** Frees the leaf's memory. The leaf must not be used afterwards. */
  release(): void {
    this.arena.deallocate(this.block, this.size);
    this.#length = 0;
    this.#longHistories = null;
    this.#place(NO_BLOCK, 0, 0, 0, 0);
  }

  move(): void {
    const { block, begin, size } = this;
    const taken = this.arena.allocate(size);
    block.bytes.copy(taken.bytes, taken.end - size, begin, begin + size);
    this.#place(taken, taken.end - size, size, this.#capacity(), this.#textEnd - this.#textStart);
    this.arena.deallocate(block, size);
  }

  #place(block: Block, begin: number, size: number, capacity: number, textBytes: number): void {
    this.block = block;
    this.begin = begin;
    this.size = size;
    this.#hintStart = begin + capacity * RECORD_BYTES;
    this.#textStart = begin + capacity * KEY_BYTES;
    this.#textEnd = this.#textStart + textBytes;
  }

  #capacity(): number {
    return (this.#textStart - this.begin) / KEY_BYTES;
  }

  copy(arena: Arena): Leaf {
    const copy = new Leaf(arena);
    const { block, begin, size } = this;
    const taken = arena.allocate(size);
    block.bytes.copy(taken.bytes, taken.end - size, begin, begin + size);
    copy.#place(taken, taken.end - size, size, this.#capacity(), this.#textEnd - this.#textStart);
    copy.#length = this.#length;
    copy.#prefixLength = this.#prefixLength;
    copy.#unused = this.#unused;
    // Long histories are mutated in place, so they cannot be shared.
    copy.#longHistories = this.#longHistories?.map((history) => history?.slice() ?? null) ?? null;
    return copy;
  }

  get packedBytes(): number {
    let numbers = HEAD_NUMBERS;
    for (const history of this.#longHistories ?? []) {
      if (history !== null) numbers += 2 + history.length;
    }
    const text = this.#textEnd - this.#textStart;
    return numbers * NUMBER_BYTES + this.#length * KEY_BYTES + text;
  }

  /** Serializes the leaf for `unpack`. Returns the end offset. */
  pack(target: Buffer, from: number): number {
    const length = this.#length;
    const textBytes = this.#textEnd - this.#textStart;
    let at = from + HEAD_NUMBERS * NUMBER_BYTES;
    const { bytes } = this.block;
    at += bytes.copy(target, at, this.begin, this.#recordAt(length));
    at += bytes.copy(target, at, this.#hintStart, this.#hintStart + length * HINT_BYTES);
    at += bytes.copy(target, at, this.#textStart, this.#textEnd);
    const longFrom = at;
    this.#longHistories?.forEach((history, position) => {
      if (history === null) return;
      for (const number of [position, history.length]) at = target.writeDoubleLE(number, at);
      for (const number of history) at = target.writeDoubleLE(number, at);
    });
    let headAt = from;
    for (const number of [length, textBytes, this.#unused, this.#prefixLength, at - longFrom]) {
      headAt = target.writeDoubleLE(number, headAt);
    }
    return at;
  }

  /** Deserializes the output of `pack`. The leaf uses the bytes in `block` without copying. */
  static unpack(
    block: Block,
    from: number,
    arena: Arena,
  ): { readonly leaf: Leaf; readonly end: number } {
    const packed = block.bytes;
    const length = packed.readDoubleLE(from);
    const textBytes = packed.readDoubleLE(from + NUMBER_BYTES);
    const longBytes = packed.readDoubleLE(from + 4 * NUMBER_BYTES);
    const leaf = new Leaf(arena);
    leaf.isCheckpointed = true;
    const begin = from + HEAD_NUMBERS * NUMBER_BYTES;
    const size = length * KEY_BYTES + textBytes;
    arena.occupy(block, size);
    leaf.#length = length;
    leaf.#place(block, begin, size, length, textBytes);
    leaf.#unused = packed.readDoubleLE(from + 2 * NUMBER_BYTES);
    leaf.#prefixLength = packed.readDoubleLE(from + 3 * NUMBER_BYTES);
    let at = begin + size;
    const end = at + longBytes;
    while (at < end) {
      const position = packed.readDoubleLE(at);
      const history: number[] = [];
      const first = at + 2 * NUMBER_BYTES;
      at = first + packed.readDoubleLE(at + NUMBER_BYTES) * NUMBER_BYTES;
      for (let i = first; i < at; i += NUMBER_BYTES) history.push(packed.readDoubleLE(i));
      leaf.setHistory(position, history);
    }
    return { leaf, end };
  }

  #recordAt(at: number): number {
    return this.begin + at * RECORD_BYTES;
  }

  /** Bytes of the text area reserved for a key and its history. */
  #textBytes(at: number): number {
    const record = this.#recordAt(at);
    const historyLength = this.block.view.getUint32(record + HISTORY_LENGTH, true);
    const keyLength = this.block.view.getUint32(record + KEY_LENGTH, true);
    return keyLength + historyCapacity(historyLength) * NUMBER_BYTES;
  }
}

/** Capacity of a history: its length rounded up to a power of two, so that it rarely moves. */
function historyCapacity(historyLength: number): number {
  return historyLength <= 2 ? historyLength : 1 << (32 - Math.clz32(historyLength - 1));
}

function hintOf(key: string, from: number): number {
  let hint = 0;
  for (let i = from; i < from + HINT_BYTES; i++) {
    hint = hint * 256 + (i < key.length ? key.charCodeAt(i) : 0);
  }
  return hint;
}

/** A view of an entry in a leaf. Its setters write through to the leaf's bytes. */
class PackedEntry implements KeyEntry {
  readonly #leaf: Leaf;
  readonly #at: number;

  constructor(leaf: Leaf, at: number) {
    this.#leaf = leaf;
    this.#at = at;
  }

  // `#view` and `#record` are methods because Node 26 makes a runtime call for each private getter.
  #view(): DataView {
    return this.#leaf.block.view;
  }

  #record(): number {
    return this.#leaf.begin + this.#at * RECORD_BYTES;
  }

  get key(): Key {
    return this.#leaf.keyAt(this.#at);
  }

  get createRevision(): Revision {
    return this.#view().getFloat64(this.#record() + CREATE_REVISION, true);
  }

  set createRevision(revision: Revision) {
    this.#view().setFloat64(this.#record() + CREATE_REVISION, revision, true);
  }

  get modRevision(): Revision {
    return this.#view().getFloat64(this.#record() + MOD_REVISION, true);
  }

  set modRevision(revision: Revision) {
    this.#view().setFloat64(this.#record() + MOD_REVISION, revision, true);
  }

  get modSub(): number {
    return this.#view().getUint32(this.#record() + MOD_SUB, true);
  }

  set modSub(sub: number) {
    this.#view().setUint32(this.#record() + MOD_SUB, sub, true);
  }

  get version(): number {
    return this.#view().getFloat64(this.#record() + VERSION, true);
  }

  set version(version: number) {
    this.#view().setFloat64(this.#record() + VERSION, version, true);
  }

  get lease(): LeaseId {
    return this.#view().getBigInt64(this.#record() + LEASE, true) as LeaseId;
  }

  set lease(lease: LeaseId) {
    this.#view().setBigInt64(this.#record() + LEASE, lease, true);
  }

  get history(): number[] | null {
    return this.#leaf.historyAt(this.#at);
  }

  set history(history: number[] | null) {
    this.#leaf.setHistory(this.#at, history);
  }

  get historyLength(): number {
    return this.#leaf.historyLengthAt(this.#at);
  }

  archive(): void {
    const kind = this.modSub * 2 + (this.version > 0 ? 0 : 1);
    this.#leaf.archive(this.#at, this.modRevision, kind);
  }
}
