/**
 * The protobuf wire format: a reader over received bytes, and a writer into a growing buffer.
 *
 * 64-bit counters decode to `number` and saturate at ±(2^53-1). That preserves their order relative
 * to any real revision, so comparisons give the same results as in etcd. IDs decode to an exact
 * `bigint`.
 *
 * The message codecs in `gen/` are generated from `proto/` and build on this file.
 */

import { assert } from '../base/assert.ts';
import { copyBytes, writeLatin1 } from '../base/bytes.ts';
import { allocate, detached } from '../base/copy-pool.ts';
import { limits } from '../base/limits.ts';
import { contiguous, type Message, Pieces } from '../base/message.ts';
import { finish, type Steps } from '../base/steps.ts';
import { EMPTY_BYTES, type Key } from '../base/types.ts';

/** Thrown for malformed input. The message matches protobuf-go's, since gRPC clients see it. */
export class DecodeError extends Error {
  override readonly name = 'DecodeError';
}

const INVALID = 'proto: cannot parse invalid wire-format data';
const TWO_32 = 0x1_0000_0000;
const MAX = Number.MAX_SAFE_INTEGER;
const TOO_DEEP = 'proto: exceeded maximum recursion depth';
/**
 * The maximum nesting of messages. protobuf-go allows 10 000, which would overflow our stack. etcd
 * rejects transactions nested deeper than --max-txn-ops anyway.
 */
const DEPTH_MAX = 5000;

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes)
    ? bytes
    : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

export class Reader {
  readonly #buffer: Buffer;
  #pos: number;
  #end: number;
  #depth = 0;
  // The low and high 32 bits of the last varint that `#varint` read.
  #low = 0;
  #high = 0;

  constructor(bytes: Uint8Array) {
    this.#buffer = asBuffer(bytes);
    this.#pos = 0;
    this.#end = bytes.length;
  }

  get done(): boolean {
    return this.#pos >= this.#end;
  }

  get remaining(): number {
    return this.#end - this.#pos;
  }

  /** Whether the next length-delimited value is complete, and has at most `bytesMax` bytes. */
  isNextWithin(bytesMax: number): boolean {
    const start = this.#pos;
    const isWithin = this.uint32() <= Math.min(bytesMax, this.remaining);
    this.#pos = start;
    return isWithin;
  }

  /** A view of the next `length` bytes. */
  take(length: number): Buffer {
    if (length > this.remaining) throw new DecodeError(INVALID);
    this.#pos += length;
    return this.#buffer.subarray(this.#pos - length, this.#pos);
  }

  /** Narrows the reader to a length-delimited message; returns the end to restore with `leave`. */
  enter(): number {
    const length = this.#length();
    if (++this.#depth > DEPTH_MAX) throw new DecodeError(TOO_DEEP);
    const outer = this.#end;
    this.#end = this.#pos + length;
    return outer;
  }

  leave(outer: number): void {
    this.#depth--;
    this.#end = outer;
  }

  tag(): number {
    this.#varint();
    if (this.#high !== 0 || this.#low >>> 3 === 0) throw new DecodeError(INVALID);
    return this.#low;
  }

  bool(): boolean {
    this.#varint();
    return this.#low !== 0 || this.#high !== 0;
  }

  /** Reads an int32 or enum: the low 32 bits of a varint, as a signed number. */
  int32(): number {
    this.#varint();
    return this.#low | 0;
  }

  uint32(): number {
    this.#varint();
    return this.#low;
  }

  /** Reads an int64 as a number, clamped to ±(2^53-1). */
  int64(): number {
    this.#varint();
    const value = (this.#high | 0) * TWO_32 + this.#low;
    return Math.max(-MAX, Math.min(MAX, value));
  }

  /** Reads a uint64 as a number, clamped to 2^53-1. */
  uint64(): number {
    this.#varint();
    const value = this.#high * TWO_32 + this.#low;
    return Math.min(MAX, value);
  }

  int64Exact(): bigint {
    this.#varint();
    if (this.#high === 0) return BigInt(this.#low);
    return joined(this.#low, this.#high).getBigInt64(0);
  }

  uint64Exact(): bigint {
    this.#varint();
    if (this.#high === 0) return BigInt(this.#low);
    return joined(this.#low, this.#high).getBigUint64(0);
  }

  int64Text(): string {
    this.#varint();
    if (this.#high < 0x20_0000) return String(this.#high * TWO_32 + this.#low);
    return String((BigInt(this.#high | 0) << 32n) | BigInt(this.#low));
  }

  uint64Text(): string {
    this.#varint();
    if (this.#high < 0x20_0000) return String(this.#high * TWO_32 + this.#low);
    return largeText(this.#high, this.#low);
  }

  /** Reads a bytes value, and returns it as standard base64. */
  base64(): string {
    const length = this.#length();
    const start = this.#pos;
    this.#pos = start + length;
    return this.#buffer.toString('base64', start, this.#pos);
  }

  /** Reads a bytes value. The result shares its memory with the input. */
  bytes(): Uint8Array {
    const length = this.#length();
    if (length === 0) return EMPTY_BYTES;
    const start = this.#pos;
    this.#pos = start + length;
    return this.#buffer.subarray(start, start + length);
  }

  key(): Key {
    const length = this.#length();
    const start = this.#pos;
    this.#pos = start + length;
    return this.#buffer.toString('latin1', start, start + length) as Key;
  }

  string(): string {
    const length = this.#length();
    if (length === 0) return '';
    const start = this.#pos;
    this.#pos = start + length;
    try {
      return utf8.decode(this.#buffer.subarray(start, start + length));
    } catch (cause) {
      throw new DecodeError('string field contains invalid UTF-8', { cause });
    }
  }

  discard(tag: number): void {
    switch (tag & 7) {
      case 0:
        this.#varint();
        return;
      case 1:
        this.#advance(8);
        return;
      case 2:
        this.#advance(this.#length());
        return;
      case 3:
        this.#skipGroup(tag >>> 3);
        return;
      case 5:
        this.#advance(4);
        return;
      default:
        throw new DecodeError(INVALID);
    }
  }

  /** Skips a group without recursion, because the client controls the nesting depth. */
  #skipGroup(field: number): void {
    const open = [field];
    while (open.length > 0) {
      if (this.#depth + open.length > DEPTH_MAX) throw new DecodeError(TOO_DEEP);
      const tag = this.tag();
      const type = tag & 7;
      if (type === 3) open.push(tag >>> 3);
      else if (type !== 4) this.discard(tag);
      else if (open.pop() !== tag >>> 3) throw new DecodeError(INVALID);
    }
  }

  #advance(count: number): void {
    if (this.#pos + count > this.#end) throw new DecodeError(INVALID);
    this.#pos += count;
  }

  #length(): number {
    this.#varint();
    if (this.#high !== 0 || this.#pos + this.#low > this.#end) throw new DecodeError(INVALID);
    return this.#low;
  }

  #varint(): void {
    const buffer = this.#buffer;
    let pos = this.#pos;
    if (pos >= this.#end) throw new DecodeError(INVALID);
    const first = buffer[pos++] as number;
    if (first < 0x80) {
      this.#pos = pos;
      this.#low = first;
      this.#high = 0;
      return;
    }
    let low = first & 0x7f;
    let high = 0;
    for (let shift = 7; ; shift += 7) {
      if (pos >= this.#end || shift > 63) throw new DecodeError(INVALID);
      const byte = buffer[pos++] as number;
      const bits = byte & 0x7f;
      if (shift < 28) low |= bits << shift;
      else if (shift === 28) {
        low |= bits << 28;
        high = bits >>> 4;
      } else high |= bits << (shift - 32);
      if (byte < 0x80) {
        if (shift === 63 && byte > 1) throw new DecodeError(INVALID);
        break;
      }
    }
    this.#pos = pos;
    this.#low = low >>> 0;
    this.#high = high >>> 0;
  }
}

interface LargeText {
  readonly high: number;
  readonly low: number;
  readonly text: string;
}

// A direct-mapped cache of IDs in decimal. Responses repeat a few IDs, and formatting is slow.
const largeTexts: (LargeText | undefined)[] = new Array(64);

function largeText(high: number, low: number): string {
  const slot = low & 63;
  const known = largeTexts[slot];
  if (known !== undefined && known.low === low && known.high === high) return known.text;
  const text = String((BigInt(high) << 32n) | BigInt(low));
  largeTexts[slot] = { high, low, text };
  return text;
}

/** Decodes a whole message. Throws `DecodeError`. */
export function decode<T>(decoder: (r: Reader) => T, bytes: Uint8Array): T {
  return decoder(new Reader(bytes));
}

const scratch: { writer: Writer | null } = { writer: null };

/** Encodes a message into a buffer of its own. */
export function encode<T>(encoder: (w: Writer, message: T) => void, message: T): Uint8Array {
  return written(encoder, message, (writer) => writer.finish());
}

/**
 * Encodes a response. The result refers to long values instead of copying them, so those values
 * must not change afterwards. If the response has a long list, the result is a generator (`Steps`),
 * so that the caller can yield to the event loop while the list is encoded.
 */
export function encodeInSteps<T>(
  encoder: (w: Writer, message: T) => void,
  message: T,
): Message | Steps<Message> {
  return written(encoder, message, (writer) => writer.finishInSteps(), limits.sharedPieceBytesMin);
}

/** Encodes a response synchronously. The result refers to long values instead of copying them. */
export function encodeInPieces<T>(encoder: (w: Writer, message: T) => void, message: T): Message {
  const encoded = encodeInSteps(encoder, message);
  return 'length' in encoded ? encoded : finish(encoded);
}

export function encodedLength<T>(encoder: (w: Writer, message: T) => void, message: T): number {
  return written(encoder, message, (writer) => writer.length);
}

/** Runs `encoder` on a shared writer. A nested call gets a new writer. */
function written<T, R>(
  encoder: (w: Writer, message: T) => void,
  message: T,
  take: (writer: Writer) => R,
  deferredBytesMin = DEFERRED_BYTES_MIN,
): R {
  const writer = scratch.writer ?? new Writer();
  scratch.writer = null;
  encoder(writer.reset(deferredBytesMin), message);
  const taken = take(writer);
  // Reset now, so that the shared writer does not keep the deferred values alive.
  scratch.writer = writer.reset();
  return taken;
}

/**
 * Once a message reaches this size, the writer stops copying list items into its buffer. It inserts
 * the remaining items when the message is complete.
 */
const WHOLE_BYTES_MAX = 256 * 1024;
const STEP_BYTES = 256 * 1024;

/** Values of at least this size bypass the writer's buffer, so that they are copied only once. */
const DEFERRED_BYTES_MIN = 64 * 1024;

/** An item of a list: an encoded message, or a key. */
type Item = Uint8Array | Key;

/** Items of a list, or a long value, that are inserted when the message is complete. */
interface Deferred {
  /** The offset in the writer's buffer at which the items belong. */
  at: number;
  /**
   * The tag to write before each list item. Null for a single value, whose tag is in the buffer.
   */
  readonly tag: number | null;
  readonly items: readonly Item[];
  readonly from: number;
  /** The encoded size of the items, including the tags and lengths still to be written. */
  readonly bytes: number;
}

const NONE_DEFERRED: Deferred[] = [];

function varintBytes(value: number): number {
  let bytes = 1;
  for (let rest = value >>> 7; rest > 0; rest >>>= 7) bytes++;
  return bytes;
}

/**
 * Builds the whole message by inserting each deferred value or list into `written` at its offset.
 */
function* assembled(written: Uint8Array, deferred: readonly Deferred[]): Steps<Pieces> {
  const parts: Uint8Array[] = [];
  let from = 0;
  for (const { at, tag, items, from: first } of deferred) {
    parts.push(written.subarray(from, at));
    from = at;
    if (tag === null) parts.push(detached(items[0] as Uint8Array));
    else yield* listed(parts, tag, items.slice(first));
  }
  parts.push(written.subarray(from));
  return new Pieces(parts);
}

/** Encodes list items into `parts`. A long item gets its own part, and short items share parts. */
function* listed(parts: Uint8Array[], tag: number, items: readonly Item[]): Steps<void> {
  const packed = new Writer();
  let stepBytes = 0;
  for (const item of items) {
    packed.uint32(tag);
    const bytes = typeof item === 'string' ? Buffer.from(item, 'latin1') : item;
    packed.uint32(item.length);
    const isLong = item.length >= limits.sharedPieceBytesMin;
    if (!isLong) packed.raw(bytes);
    stepBytes += item.length;
    if (!isLong && stepBytes < STEP_BYTES) continue;
    parts.push(packed.finish());
    packed.reset();
    if (isLong) parts.push(detached(bytes));
    if (stepBytes < STEP_BYTES) continue;
    stepBytes = 0;
    yield;
  }
  parts.push(packed.finish());
}

/** Scratch space to convert between a bigint and its halves, which beats bigint arithmetic. */
const bits = new DataView(new Uint8Array(8).buffer);

function joined(low: number, high: number): DataView {
  bits.setUint32(0, high);
  bits.setUint32(4, low);
  return bits;
}

export class Writer {
  #buffer: Buffer;
  #pos = 0;
  /** The long values and list items to insert when the message is complete, sorted by offset. */
  #deferred: Deferred[] = NONE_DEFERRED;
  #deferredBytes = 0;
  #deferredBytesMin = DEFERRED_BYTES_MIN;

  constructor(capacity = 512) {
    this.#buffer = Buffer.allocUnsafe(capacity);
  }

  get length(): number {
    return this.#pos + this.#deferredBytes;
  }

  reset(deferredBytesMin = DEFERRED_BYTES_MIN): this {
    this.#deferredBytesMin = deferredBytesMin;
    this.#deferredBytes = 0;
    this.#pos = 0;
    this.#deferred = NONE_DEFERRED;
    return this;
  }

  /** Discards the bytes written after `length`. */
  truncate(length: number): void {
    assert(length <= this.#pos, 'only what was written is taken back');
    this.#pos = length;
  }

  /** Whether the last byte written is 0. */
  get endsWithZero(): boolean {
    return this.#buffer[this.#pos - 1] === 0;
  }

  /** Returns a view of the written bytes, which is valid until the next `reset`. */
  view(): Uint8Array {
    assert(this.#deferred.length === 0, 'what is looked at is complete');
    return this.#buffer.subarray(0, this.#pos);
  }

  /** Returns the encoded bytes in a new buffer. */
  finish(): Uint8Array {
    const steps = this.finishInSteps();
    if (ArrayBuffer.isView(steps)) return steps;
    return contiguous(steps instanceof Pieces ? steps : finish(steps));
  }

  /**
   * Returns the encoded message, which is in `Pieces` if long values bypassed the buffer. If list
   * items remain to be encoded, it returns a generator (`Steps`) that completes the message.
   */
  finishInSteps(): Message | Steps<Message> {
    const bytes = allocate(this.#pos);
    copyBytes(bytes, 0, this.#buffer, 0, this.#pos);
    if (this.#deferred.length === 0) return bytes;
    const steps = assembled(bytes, this.#deferred);
    return this.#deferred.every(({ tag }) => tag === null) ? finish(steps) : steps;
  }

  /** Writes a varint below 2^32, such as a field tag. */
  uint32(value: number): void {
    if (this.#pos + 5 > this.#buffer.length) this.#grow(5);
    let rest = value >>> 0;
    while (rest > 0x7f) {
      this.#buffer[this.#pos++] = (rest & 0x7f) | 0x80;
      rest >>>= 7;
    }
    this.#buffer[this.#pos++] = rest;
  }

  bool(value: boolean): void {
    this.uint32(value ? 1 : 0);
  }

  /** Writes a number as an int32, int64 or uint64 varint. A negative value takes ten bytes. */
  int64(value: number): void {
    if (value >= 0 && value < TWO_32) {
      this.uint32(value);
      return;
    }
    // Decoding clamps numbers to safe integers, so an unsafe one is a bug rather than bad input.
    assert(Number.isSafeInteger(value), 'a counted quantity is a safe integer');
    if (value < 0) {
      this.int64Exact(BigInt(value));
      return;
    }
    if (this.#pos + 10 > this.#buffer.length) this.#grow(10);
    let rest = value;
    while (rest > 0x7f) {
      this.#buffer[this.#pos++] = (rest % 128) | 0x80;
      rest = Math.floor(rest / 128);
    }
    this.#buffer[this.#pos++] = rest;
  }

  /** Writes a bigint, such as an ID, as a 64-bit varint. Negative values use two's complement. */
  int64Exact(value: bigint): void {
    if (this.#pos + 10 > this.#buffer.length) this.#grow(10);
    bits.setBigUint64(0, value);
    let high = bits.getUint32(0);
    let low = bits.getUint32(4);
    while (high !== 0) {
      this.#buffer[this.#pos++] = (low & 0x7f) | 0x80;
      low = ((low >>> 7) | (high << 25)) >>> 0;
      high >>>= 7;
    }
    this.uint32(low);
  }

  bytes(value: Uint8Array): void {
    const length = value.length;
    this.uint32(length);
    if (length >= this.#deferredBytesMin) {
      this.#defer({ at: this.#pos, tag: null, items: [value], from: 0, bytes: length });
      return;
    }
    if (this.#pos + length > this.#buffer.length) this.#grow(length);
    this.#buffer.set(value, this.#pos);
    this.#pos += length;
  }

  /** Writes a bytes value given as standard or URL-safe base64 without white space. */
  base64(text: string): void {
    const length = Buffer.byteLength(text, 'base64');
    this.uint32(length);
    if (this.#pos + length > this.#buffer.length) this.#grow(length);
    this.#buffer.write(text, this.#pos, 'base64');
    this.#pos += length;
  }

  key(value: Key): void {
    const length = value.length;
    this.uint32(length);
    if (this.#pos + length > this.#buffer.length) this.#grow(length);
    this.#pos = writeLatin1(this.#buffer, this.#pos, value);
  }

  string(value: string): void {
    const length = Buffer.byteLength(value);
    this.uint32(length);
    if (this.#pos + length > this.#buffer.length) this.#grow(length);
    this.#buffer.write(value, this.#pos, 'utf8');
    this.#pos += length;
  }

  /** Appends bytes that are already encoded. */
  raw(value: Uint8Array): void {
    if (this.#pos + value.length > this.#buffer.length) this.#grow(value.length);
    this.#buffer.set(value, this.#pos);
    this.#pos += value.length;
  }

  /** Writes a repeated field of keys, or of messages that are already encoded. */
  encoded(tag: number, items: readonly Item[]): void {
    for (let i = 0; i < items.length; i++) {
      if (this.length >= WHOLE_BYTES_MAX) {
        this.#deferItems(tag, items, i);
        return;
      }
      this.uint32(tag);
      const item = items[i] as Item;
      if (typeof item === 'string') this.key(item);
      else this.bytes(item);
    }
  }

  #deferItems(tag: number, items: readonly Item[], from: number): void {
    let bytes = 0;
    for (let i = from; i < items.length; i++) {
      const { length } = items[i] as Item;
      bytes += varintBytes(tag) + varintBytes(length) + length;
    }
    this.#defer({ at: this.#pos, tag, items, from, bytes });
  }

  #defer(deferred: Deferred): void {
    if (this.#deferred === NONE_DEFERRED) this.#deferred = [];
    this.#deferred.push(deferred);
    this.#deferredBytes += deferred.bytes;
  }

  /** Opens a length-delimited message; `close` with the returned position writes its length. */
  open(): number {
    if (this.#pos + 1 > this.#buffer.length) this.#grow(1);
    return ++this.#pos;
  }

  close(start: number): void {
    let length = this.#pos - start;
    if (length < 0x80 && this.#deferred.length === 0) {
      this.#buffer[start - 1] = length;
      return;
    }
    const all = this.#deferred;
    let first = all.length;
    for (; first > 0 && (all[first - 1] as Deferred).at >= start; first--) {
      length += (all[first - 1] as Deferred).bytes;
    }
    // The length needs more than the one byte that `open` left free: move the body up.
    const extra = varintBytes(length) - 1;
    for (let i = first; i < all.length; i++) (all[i] as Deferred).at += extra;
    if (this.#pos + extra > this.#buffer.length) this.#grow(extra);
    this.#buffer.copyWithin(start + extra, start, this.#pos);
    const end = this.#pos + extra;
    this.#pos = start - 1;
    this.uint32(length);
    this.#pos = end;
  }

  #grow(need: number): void {
    const larger = Buffer.allocUnsafe(Math.max(this.#buffer.length * 2, this.#pos + need));
    this.#buffer.copy(larger, 0, 0, this.#pos);
    this.#buffer = larger;
  }
}
