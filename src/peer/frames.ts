/**
 * The two kinds of streams between members, written and read. A frame is a message or a sign of
 * life.
 *
 * Whatever bytes arrive, a decoder either hands out messages or throws `FrameError` or
 * `DecodeError`, after which its connection is of no use.
 */

import { assert, must } from '../base/assert.ts';
import { u64At, writeLatin1, writeU64BE } from '../base/bytes.ts';
import { limits } from '../base/limits.ts';
import type { MemberId } from '../base/types.ts';
import { decodeEntry, decodeMessage, encodeMessage, entrySize, putEntry } from '../codec/raftpb.ts';
import type { Entry, Message } from '../raft/messages.ts';

/** Malformed bytes on a stream. */
export class FrameError extends Error {
  override readonly name = 'FrameError';
}

export type StreamKind = 'message' | 'msgapp';

export interface FrameEncoder {
  encode(message: Message, frames: FrameWriter): void;
  /** A sign of life, for a connection on which nothing else is said. */
  heartbeat(frames: FrameWriter): void;
}

/** `null` for what a member drops: types of messages that do not travel. */
export type OnFrame = (message: Message | null, bytes: number) => void;

export interface FrameDecoder {
  /** Hands out what has become complete. Entries' data and contexts are views of `bytes`. */
  push(bytes: Buffer): void;
}

/** etcd: raft's own heartbeats have a sender and a receiver, those of the connection do not. */
export function isLinkHeartbeat(message: Message): boolean {
  return message.type === 'heartbeat' && message.from === 0n && message.to === 0n;
}

const FIELDS_BYTES_MAX = 128;
const ENTRY_FIELDS_BYTES_MAX = 48;

/** At least what a message takes on a stream, unless it carries a snapshot; cheap to tell. */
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

// Frames on their way to a stream, written one after the other into one buffer, which is at the
// same time one chunk of an HTTP/1.1 body: a batch of messages is one write to the socket.

/** Eight hex digits and a line's end: a chunk's length may have leading zeros. */
const HEAD_BYTES = 10;
const TAIL_BYTES = 2;
const CR = 0x0d;
const LF = 0x0a;

export class FrameWriter {
  #buffer: Buffer;
  #at = HEAD_BYTES;

  /** `bytes` is what the frames will probably take. */
  constructor(bytes: number) {
    this.#buffer = Buffer.allocUnsafe(HEAD_BYTES + bytes + TAIL_BYTES);
  }

  /** Bytes of the frames so far. */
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

  /** The entry behind its length. */
  entry(entry: Entry): void {
    const size = entrySize(entry);
    this.u64(size);
    this.#reserve(size);
    this.#at = putEntry(this.#buffer, this.#at, entry);
  }

  /** The whole chunk. The writer must not be used afterwards. */
  finish(): Buffer {
    this.#reserve(0);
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

// Received bytes that wait until what they are part of is complete. Each byte is copied at most
// twice, however many pieces it came in, and nothing is set aside before it has arrived: a length
// that somebody announces costs no memory. Nor do many tiny pieces cost an object each.

/** Pieces that wait as they are; tiny ones after them are joined. */
const PIECES_APART = 16;
const JOINED_BYTES = 16_384;

export class ByteQueue {
  readonly #pieces: Buffer[] = [];
  /** Where the first piece goes on. */
  #at = 0;
  #available = 0;
  /** Where tiny pieces are joined: the last of `pieces` is a view of its beginning. */
  #joined: Buffer | null = null;

  get available(): number {
    return this.#available;
  }

  push(piece: Buffer): void {
    if (piece.length === 0) return;
    this.#available += piece.length;
    if (this.#pieces.length <= PIECES_APART || piece.length > JOINED_BYTES / 2) {
      this.#pieces.push(piece);
      this.#joined = null;
      return;
    }
    let length = this.#joined === null ? 0 : (this.#pieces.pop()?.length ?? 0);
    if (this.#joined === null || length + piece.length > JOINED_BYTES) {
      if (this.#joined !== null) this.#pieces.push(this.#joined.subarray(0, length));
      this.#joined = Buffer.allocUnsafe(JOINED_BYTES);
      length = 0;
    }
    this.#joined.set(piece, length);
    this.#pieces.push(this.#joined.subarray(0, length + piece.length));
  }

  /** The next `count` bytes, which must be there: a view of a piece where one holds them all. */
  take(count: number): Buffer {
    assert(count <= this.#available, 'what is taken has arrived');
    const first = this.#pieces[0];
    if (first !== undefined && first.length - this.#at >= count) {
      const bytes = first.subarray(this.#at, this.#at + count);
      this.#skip(count);
      return bytes;
    }
    const bytes = Buffer.allocUnsafe(count);
    for (let filled = 0; filled < count; ) {
      const piece = must(this.#pieces[0], 'bytes that are available are in a piece');
      const copied = piece.copy(bytes, filled, this.#at, this.#at + count - filled);
      filled += copied;
      this.#skip(copied);
    }
    return bytes;
  }

  u8(): number {
    const value = must(this.#pieces[0]?.[this.#at], 'what is taken has arrived');
    this.#skip(1);
    return value;
  }

  /** Big-endian; numbers beyond 2^53 come out rounded, and still as larger than any limit. */
  u64(): number {
    const first = this.#pieces[0];
    if (first === undefined || first.length - this.#at < 8) return u64At(this.take(8), 0);
    const value = u64At(first, this.#at);
    this.#skip(8);
    return value;
  }

  /** Everything that is there, in pieces. */
  takeAll(): Buffer[] {
    const pieces = this.#pieces.splice(0);
    const [first] = pieces;
    if (first !== undefined) pieces[0] = first.subarray(this.#at);
    this.#at = 0;
    this.#available = 0;
    return pieces;
  }

  #skip(count: number): void {
    this.#available -= count;
    this.#at += count;
    if (this.#pieces[0] !== undefined && this.#at >= this.#pieces[0].length) {
      this.#pieces.shift();
      this.#at = 0;
    }
  }
}

// The message stream: each message behind its length, 8 bytes, big-endian.

const LENGTH_BYTES = 8;
/** A heartbeat with nothing in it but its type. */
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
  /** `null` between two frames. */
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

// The msgapp stream (etcd's version 2 of it): appends, of which most only carry entries, since both
// ends know after which position and in which term the next ones follow.
//
// Invariant: encoder and decoder of one connection hold the same position and term after the same
// frames. A term travels only with a whole message.

const SIGN_OF_LIFE = 0;
const ENTRIES = 1;
const MESSAGE = 2;
const U64_BYTES = 8;

type Append = Extract<Message, { readonly type: 'app' }>;

/** Where the next entries are expected to follow. */
interface Position {
  term: number;
  index: number;
}

function follow(position: Position, { term, index, entries }: Append): void {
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
    follow(this.#position, message);
  }

  heartbeat(frames: FrameWriter): void {
    frames.u8(SIGN_OF_LIFE);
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

const FIXED_BYTES: Readonly<Record<Exclude<Part, 'entry' | 'message'>, number>> = {
  kind: 1,
  count: U64_BYTES,
  'entry-length': U64_BYTES,
  commit: U64_BYTES,
  'message-length': U64_BYTES,
};

export class AppendDecoder implements FrameDecoder {
  readonly #queue = new ByteQueue();
  readonly #ends: { readonly from: MemberId; readonly to: MemberId };
  readonly #onFrame: OnFrame;
  readonly #position: Position = { term: 0, index: 0 };
  /** What comes next, and how many bytes it has. */
  #part: Part = 'kind';
  #need = 1;
  // Of the frame that is being read.
  #entries: Entry[] = [];
  #entriesLeft = 0;
  #bytes = 0;

  /** `ends`: who sends on this stream, and who this member is. */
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

  #expectFixed(part: keyof typeof FIXED_BYTES): void {
    this.#expect(part, FIXED_BYTES[part]);
  }

  #expectEntry(): void {
    this.#expectFixed(this.#entriesLeft > 0 ? 'entry-length' : 'commit');
  }

  #begin(kind: number): void {
    if (kind === ENTRIES) this.#expectFixed('count');
    else if (kind === MESSAGE) this.#expectFixed('message-length');
    else if (kind === SIGN_OF_LIFE) this.#finish(LINK_HEARTBEAT);
    else throw new FrameError(`failed to parse type ${kind} in msgappv2 stream`);
  }

  #entry(entry: Entry): void {
    // A position that does not follow means that the ends no longer agree.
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
    this.#finish({ type: 'app', ...this.#ends, term, logTerm: term, index, entries, commit });
  }

  #message(message: Message | null): void {
    if (message?.type !== 'app') throw new FrameError('not an append in msgappv2 stream');
    follow(this.#position, message);
    this.#finish(message);
  }

  #finish(message: Message): void {
    const bytes = this.#bytes;
    this.#bytes = 0;
    this.#expectFixed('kind');
    this.#onFrame(message, bytes);
  }
}

const NOBODY = 0n as MemberId;
const LINK_HEARTBEAT: Message = {
  type: 'heartbeat',
  from: NOBODY,
  to: NOBODY,
  term: 0,
  commit: 0,
  context: new Uint8Array(0),
};
