/**
 * Encoders and decoders for rafthttp's two stream types. A frame holds a Raft message or a link
 * heartbeat.
 *
 * For any input, a decoder either emits messages or throws `FrameError` or `DecodeError`. After an
 * error, the connection must be closed.
 */

import { assert, must } from '../base/assert.ts';
import { u64At, writeLatin1, writeU64BE } from '../base/bytes.ts';
import { limits } from '../base/limits.ts';
import type { MemberId } from '../base/types.ts';
import { decodeEntry, decodeMessage, encodeMessage, entrySize, putEntry } from '../codec/raftpb.ts';
import type { Entry, Message } from '../raft/messages.ts';

export class FrameError extends Error {
  override readonly name = 'FrameError';
}

export type StreamKind = 'message' | 'msgapp';

export interface FrameEncoder {
  encode(message: Message, frames: FrameWriter): void;
  /** Writes a link heartbeat, which keeps an idle connection from timing out. */
  heartbeat(frames: FrameWriter): void;
}

/**
 * Receives each decoded frame and its size. `message` is `null` if its Raft type is unknown or is
 * never sent between members. The receiver drops such a frame.
 */
export type OnFrame = (message: Message | null, bytes: number) => void;

export interface FrameDecoder {
  /** Emits every frame that `bytes` completes. Entry data and contexts may alias `bytes`. */
  push(bytes: Buffer): void;
}

/** As in etcd, a link heartbeat is a heartbeat message without a sender or a recipient. */
export function isLinkHeartbeat(message: Message): boolean {
  return message.type === 'heartbeat' && message.from === 0n && message.to === 0n;
}

const FIELDS_BYTES_MAX = 128;
const ENTRY_FIELDS_BYTES_MAX = 48;

/** A cheap upper bound on a message's encoded size. It does not count snapshot metadata. */
export function messageBytesMax(message: Message): number {
  let bytes = FIELDS_BYTES_MAX;
  if ('entries' in message) for (const entry of message.entries) bytes += entryBytesMax(entry);
  if ('context' in message) bytes += message.context.length;
  if (message.type === 'snap') bytes += message.snapshot.data.length;
  return bytes;
}

function entryBytesMax({ data }: Entry): number {
  return data.length + ENTRY_FIELDS_BYTES_MAX;
}

// Collects outgoing frames in one buffer, laid out as one chunk of a chunked HTTP/1.1 body, so that
// a batch of messages takes one socket write.

/** The chunk header: the size as eight hex digits (leading zeros are allowed), then CRLF. */
const HEAD_BYTES = 10;
const TAIL_BYTES = 2;
const CR = 0x0d;
const LF = 0x0a;

export class FrameWriter {
  #buffer: Buffer;
  #at = HEAD_BYTES;

  /** `bytes` is the expected size of the frames. The buffer grows if needed. */
  constructor(bytes: number) {
    this.#buffer = Buffer.allocUnsafe(HEAD_BYTES + bytes + TAIL_BYTES);
  }

  get bytes(): number {
    return this.#at - HEAD_BYTES;
  }

  u8(value: number): void {
    this.#reserve(1);
    this.#buffer[this.#at++] = value;
  }

  u64(value: number): void {
    this.#reserve(8);
    writeU64BE(this.#buffer, this.#at, value);
    this.#at += 8;
  }

  raw(bytes: Uint8Array): void {
    this.#reserve(bytes.length);
    this.#buffer.set(bytes, this.#at);
    this.#at += bytes.length;
  }

  entry(entry: Entry): void {
    const size = entrySize(entry);
    this.u64(size);
    this.#reserve(size);
    this.#at = putEntry(this.#buffer, this.#at, entry);
  }

  /** Returns the complete chunk. The writer must not be used afterwards. */
  finish(): Buffer {
    writeLatin1(this.#buffer, 0, this.bytes.toString(16).padStart(8, '0'));
    this.#buffer[8] = CR;
    this.#buffer[9] = LF;
    this.#buffer[this.#at] = CR;
    this.#buffer[this.#at + 1] = LF;
    return this.#buffer.subarray(0, this.#at + TAIL_BYTES);
  }

  #reserve(count: number): void {
    const need = this.#at + count + TAIL_BYTES;
    if (need <= this.#buffer.length) return;
    const larger = Buffer.allocUnsafe(Math.max(need, this.#buffer.length * 2));
    this.#buffer.copy(larger, 0, 0, this.#at);
    this.#buffer = larger;
  }
}

// Buffers received bytes until a frame is complete. Each byte is copied at most twice, however the
// input is split. Memory is allocated only for bytes that have arrived, never for a length that the
// sender announces. Small chunks are coalesced, so they do not each cost an object.

/** Once more than this many chunks are queued, further small chunks are coalesced. */
const COALESCE_AFTER_CHUNKS = 16;
const COALESCED_BYTES = 16_384;

export class ByteQueue {
  readonly #chunks: Buffer[] = [];
  /** The read offset in the first chunk. */
  #at = 0;
  #available = 0;
  /** The buffer that small chunks are copied into. The last of `#chunks` is a prefix of it. */
  #coalesced: Buffer | null = null;

  get available(): number {
    return this.#available;
  }

  push(chunk: Buffer): void {
    if (chunk.length === 0) return;
    this.#available += chunk.length;
    if (this.#chunks.length <= COALESCE_AFTER_CHUNKS || chunk.length > COALESCED_BYTES / 2) {
      this.#chunks.push(chunk);
      this.#coalesced = null;
      return;
    }
    let length = this.#coalesced === null ? 0 : (this.#chunks.pop()?.length ?? 0);
    if (this.#coalesced === null || length + chunk.length > COALESCED_BYTES) {
      if (this.#coalesced !== null) this.#chunks.push(this.#coalesced.subarray(0, length));
      this.#coalesced = Buffer.allocUnsafe(COALESCED_BYTES);
      length = 0;
    }
    this.#coalesced.set(chunk, length);
    this.#chunks.push(this.#coalesced.subarray(0, length + chunk.length));
  }

  /** Consumes `count` bytes, which must be available. Copies only if they span chunks. */
  take(count: number): Buffer {
    assert(count <= this.#available, 'enough bytes are buffered');
    const first = this.#chunks[0];
    if (first !== undefined && first.length - this.#at >= count) {
      const bytes = first.subarray(this.#at, this.#at + count);
      this.#skip(count);
      return bytes;
    }
    const bytes = Buffer.allocUnsafe(count);
    for (let filled = 0; filled < count;) {
      const chunk = must(this.#chunks[0], 'bytes that are available are in a piece');
      const copied = chunk.copy(bytes, filled, this.#at, this.#at + count - filled);
      filled += copied;
      this.#skip(copied);
    }
    return bytes;
  }

  u8(): number {
    const value = must(this.#chunks[0]?.[this.#at], 'enough bytes are buffered');
    this.#skip(1);
    return value;
  }

  /** Reads a big-endian uint64. A value above 2^53 is rounded, but still fails any size check. */
  u64(): number {
    const first = this.#chunks[0];
    if (first === undefined || first.length - this.#at < 8) return u64At(this.take(8), 0);
    const value = u64At(first, this.#at);
    this.#skip(8);
    return value;
  }

  takeAll(): Buffer[] {
    const chunks = this.#chunks.splice(0);
    const [first] = chunks;
    if (first !== undefined) chunks[0] = first.subarray(this.#at);
    this.#at = 0;
    this.#available = 0;
    return chunks;
  }

  #skip(count: number): void {
    this.#available -= count;
    this.#at += count;
    if (this.#chunks[0] !== undefined && this.#at >= this.#chunks[0].length) {
      this.#chunks.shift();
      this.#at = 0;
    }
  }
}

// The message stream: each message is prefixed with its length as 8 big-endian bytes.

const LENGTH_BYTES = 8;
/** An encoded heartbeat message with only its type set. */
const HEARTBEAT = Uint8Array.of(0x08, 0x08);

export class MessageEncoder implements FrameEncoder {
  encode(message: Message, frames: FrameWriter): void {
    const bytes = encodeMessage(message);
    frames.u64(bytes.length);
    frames.raw(bytes);
  }

  heartbeat(frames: FrameWriter): void {
    frames.u64(HEARTBEAT.length);
    frames.raw(HEARTBEAT);
  }
}

export class MessageDecoder implements FrameDecoder {
  readonly #queue = new ByteQueue();
  readonly #onFrame: OnFrame;
  /** The length of the frame being read, or `null` between frames. */
  #length: number | null = null;

  constructor(onFrame: OnFrame) {
    this.#onFrame = onFrame;
  }

  push(bytes: Buffer): void {
    const queue = this.#queue;
    queue.push(bytes);
    for (;;) {
      if (this.#length === null) {
        if (queue.available < LENGTH_BYTES) return;
        this.#length = queue.u64();
        if (this.#length > limits.peerFrameBytesMax) throw new FrameError(TOO_LONG);
      }
      if (queue.available < this.#length) return;
      const frame = queue.take(this.#length);
      this.#length = null;
      this.#onFrame(decodeMessage(frame), frame.length);
    }
  }
}

const TOO_LONG = 'rafthttp: error limit exceeded';

// The msgappv2 stream carries only appends. Most frames hold just entries and a commit index,
// because both sides track the index and term that the next entries follow.
//
// Invariant: after the same frames, a connection's encoder and decoder hold the same index and
// term. Only a frame with a full message changes the term.

const HEARTBEAT_FRAME = 0;
const ENTRIES = 1;
const MESSAGE = 2;
const U64_BYTES = 8;

type Append = Extract<Message, { readonly type: 'app' }>;

/** The term and last index of the previous append on this stream. */
interface Position {
  term: number;
  index: number;
}

function advancePosition(position: Position, { term, index, entries }: Append): void {
  position.term = term;
  position.index = entries.at(-1)?.index ?? index;
}

export class AppendEncoder implements FrameEncoder {
  readonly #position: Position = { term: 0, index: 0 };

  encode(message: Message, frames: FrameWriter): void {
    if (message.type !== 'app') throw new FrameError('a msgapp stream accepts only appends');
    const { term, index } = this.#position;
    if (message.index === index && message.logTerm === term && message.term === term) {
      this.#entries(message, frames);
      return;
    }
    const bytes = encodeMessage(message);
    frames.u8(MESSAGE);
    frames.u64(bytes.length);
    frames.raw(bytes);
    advancePosition(this.#position, message);
  }

  heartbeat(frames: FrameWriter): void {
    frames.u8(HEARTBEAT_FRAME);
  }

  #entries({ entries, commit }: Append, frames: FrameWriter): void {
    frames.u8(ENTRIES);
    frames.u64(entries.length);
    for (const entry of entries) frames.entry(entry);
    frames.u64(commit);
    this.#position.index += entries.length;
  }
}

type Part = 'kind' | 'count' | 'entry-length' | 'entry' | 'commit' | 'message-length' | 'message';

export class AppendDecoder implements FrameDecoder {
  readonly #queue = new ByteQueue();
  readonly #ends: { readonly from: MemberId; readonly to: MemberId };
  readonly #onFrame: OnFrame;
  readonly #position: Position = { term: 0, index: 0 };
  /** The next part of the frame to read. `#need` is its size in bytes. */
  #part: Part = 'kind';
  #need = 1;
  #entries: Entry[] = [];
  #entriesLeft = 0;
  #bytes = 0;

  /** `ends` holds the stream's sender and recipient, which entry-only frames omit. */
  constructor(ends: { readonly from: MemberId; readonly to: MemberId }, onFrame: OnFrame) {
    this.#ends = ends;
    this.#onFrame = onFrame;
  }

  push(bytes: Buffer): void {
    this.#queue.push(bytes);
    while (this.#queue.available >= this.#need) this.#step();
  }

  #step(): void {
    const queue = this.#queue;
    this.#bytes += this.#need;
    switch (this.#part) {
      case 'kind':
        return this.#begin(queue.u8());
      case 'count':
        this.#entriesLeft = queue.u64();
        if (this.#entriesLeft > limits.peerFrameEntriesMax) throw new FrameError(TOO_LONG);
        return this.#expectEntry();
      case 'entry-length':
        return this.#expect('entry', queue.u64());
      case 'entry':
        this.#entry(decodeEntry(queue.take(this.#need)));
        return this.#expectEntry();
      case 'commit':
        return this.#finishEntries(queue.u64());
      case 'message-length':
        return this.#expect('message', queue.u64());
      case 'message':
        return this.#message(decodeMessage(queue.take(this.#need)));
    }
  }

  #expect(part: Part, bytes: number): void {
    if (this.#bytes + bytes > limits.peerFrameBytesMax) throw new FrameError(TOO_LONG);
    this.#part = part;
    this.#need = bytes;
  }

  #expectEntry(): void {
    this.#expect(this.#entriesLeft > 0 ? 'entry-length' : 'commit', U64_BYTES);
  }

  #begin(kind: number): void {
    if (kind === ENTRIES) this.#expect('count', U64_BYTES);
    else if (kind === MESSAGE) this.#expect('message-length', U64_BYTES);
    else if (kind === HEARTBEAT_FRAME) this.#finish(LINK_HEARTBEAT);
    else throw new FrameError(`failed to parse type ${kind} in msgappv2 stream`);
  }

  #entry(entry: Entry): void {
    // An unexpected index means that the encoder and the decoder are out of sync.
    if (entry.index !== this.#position.index + this.#entries.length + 1) {
      throw new FrameError('entries in msgappv2 stream are not consecutive');
    }
    this.#entries.push(entry);
    this.#entriesLeft--;
  }

  #finishEntries(commit: number): void {
    const { term, index } = this.#position;
    const entries = this.#entries;
    this.#entries = [];
    this.#position.index += entries.length;
    const { from, to } = this.#ends;
    this.#finish({ type: 'app', from, to, term, logTerm: term, index, entries, commit });
  }

  #message(message: Message | null): void {
    if (message?.type !== 'app') throw new FrameError('not an append in msgappv2 stream');
    advancePosition(this.#position, message);
    this.#finish(message);
  }

  #finish(message: Message): void {
    const bytes = this.#bytes;
    this.#bytes = 0;
    this.#expect('kind', 1);
    this.#onFrame(message, bytes);
  }
}

const NO_MEMBER = 0n as MemberId;
const LINK_HEARTBEAT: Message = {
  type: 'heartbeat',
  from: NO_MEMBER,
  to: NO_MEMBER,
  term: 0,
  commit: 0,
  context: new Uint8Array(0),
};
