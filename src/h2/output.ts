/**
 * Serializes a connection's outgoing frames into one buffer, so that they share a socket write.
 * `onFirst` is called when a frame enters an empty buffer. The connection then schedules `flush`.
 *
 * This class has no limit and no protocol state. The connection applies backpressure by checking
 * `pendingBytes` before it adds frames that can wait.
 */

import { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { copyBytes } from '../base/bytes.ts';
import type { ConnectionAccount } from '../base/flow/response-memory.ts';
import {
  type ErrorCode,
  Flag,
  FRAME_BYTES_DEFAULT,
  FRAME_HEADER_BYTES,
  FrameType,
} from './frames.ts';

export const GRPC_PREFIX_BYTES = 5;
/** The full size of an output buffer, which holds several of the largest frames that we send. */
const BUFFER_BYTES = 65_536;
const SPARE_BUFFERS_MAX = 16;
/** A new buffer starts this small, because thousands of connections may respond at once. */
const FIRST_BYTES = 1024;

const NO_BUFFER = Buffer.alloc(0);
/** A pool of free buffers, shared by all connections. */
const spares: Buffer[] = [];

export class Output {
  readonly #socket: Duplex;
  readonly #onFirst: () => void;
  /** True for real sockets, which no longer reference a buffer once its write has completed. */
  readonly #isNetSocket: boolean;
  /** The buffer of frames that await `flush`, or `NO_BUFFER` if there are none. */
  #buffer: Buffer = NO_BUFFER;
  #length = 0;
  /** Bytes buffered in the socket after the last write. The socket may have sent some since. */
  #backlog = 0;
  #flushedBytes = 0;
  /** `totalBytes` at the end of the last DATA frame. */
  #dataEnd = 0;
  readonly #account: ConnectionAccount;

  constructor(socket: Duplex, account: ConnectionAccount, onFirst: () => void) {
    this.#account = account;
    this.#socket = socket;
    this.#onFirst = onFirst;
    this.#isNetSocket = socket instanceof Socket;
  }

  get pendingBytes(): number {
    return this.#backlog + this.#length;
  }

  /** The total size of all frames written on this connection, whether flushed or not. */
  get totalBytes(): number {
    return this.#flushedBytes + this.#length;
  }

  /** The pending bytes that follow the last DATA frame. Flow control does not limit them. */
  get pendingControlBytes(): number {
    return Math.min(this.pendingBytes, this.totalBytes - this.#dataEnd);
  }

  /** Whether more than `bytes` are unsent and the socket is full. If so, it will emit 'drain'. */
  exceeds(bytes: number): boolean {
    if (this.pendingBytes <= bytes) return false;
    if (!this.#socket.writableNeedDrain) this.flush();
    return this.pendingBytes > bytes && this.#socket.writableNeedDrain;
  }

  drained(): void {
    this.#backlog = 0;
    this.#account.setBackedUp(false);
    this.#account.noteProgress();
  }

  flush(): void {
    const buffer = this.#buffer;
    if (buffer === NO_BUFFER) return;
    const socket = this.#socket;
    const used = this.#length;
    this.#buffer = NO_BUFFER;
    this.#length = 0;
    this.#flushedBytes += used;
    if (used === 0 || !socket.writable) {
      release(buffer);
      return;
    }
    // A write queued in the socket keeps its whole buffer alive. If memory is scarce and the buffer
    // is mostly empty, write a copy of the used part instead.
    const isScarce = this.#backlog > 0 || this.#account.memory.socketBytesMax < BUFFER_BYTES;
    if (!this.#isNetSocket || (isScarce && 2 * used < buffer.buffer.byteLength)) {
      const copy = Buffer.allocUnsafeSlow(used);
      buffer.copy(copy, 0, 0, used);
      socket.write(copy);
      release(buffer);
    } else {
      socket.write(buffer.subarray(0, used));
      if (socket.writableLength === 0) release(buffer);
    }
    this.#backlog = socket.writableLength;
    if (this.#backlog > 0 && socket.writableNeedDrain) this.#account.setBackedUp(true);
  }

  /** Reserves `bytes` in the buffer and returns their offset. It may replace `#buffer`. */
  #reserve(bytes: number): number {
    if (this.#length + bytes > BUFFER_BYTES) this.flush();
    if (this.#buffer === NO_BUFFER) {
      this.#buffer = spares.pop() ?? Buffer.allocUnsafe(FIRST_BYTES);
      this.#onFirst();
    }
    const pos = this.#length;
    if (pos + bytes > this.#buffer.length) {
      const larger = spares.pop() ?? Buffer.allocUnsafeSlow(grownSize(pos + bytes));
      this.#buffer.copy(larger, 0, 0, pos);
      this.#buffer = larger;
    }
    this.#length = pos + bytes;
    return pos;
  }

  #word(type: number, streamId: number, word: number): void {
    const pos = this.#reserve(FRAME_HEADER_BYTES + 4);
    const buffer = this.#buffer;
    putHeader(buffer, pos, 4, type, 0, streamId);
    putWord(buffer, pos + FRAME_HEADER_BYTES, word);
  }

  settings(settings: readonly (readonly [id: number, value: number])[]): void {
    const length = settings.length * 6;
    let pos = this.#reserve(FRAME_HEADER_BYTES + length);
    const buffer = this.#buffer;
    putHeader(buffer, pos, length, FrameType.SETTINGS, 0, 0);
    pos += FRAME_HEADER_BYTES;
    for (const [id, value] of settings) {
      pos = buffer.writeUInt16BE(id, pos);
      pos = buffer.writeUInt32BE(value, pos);
    }
  }

  settingsAck(): void {
    const pos = this.#reserve(FRAME_HEADER_BYTES);
    putHeader(this.#buffer, pos, 0, FrameType.SETTINGS, Flag.ACK, 0);
  }

  ping(flags: number, data: Uint8Array): void {
    const pos = this.#reserve(FRAME_HEADER_BYTES + 8);
    putHeader(this.#buffer, pos, 8, FrameType.PING, flags, 0);
    this.#buffer.set(data, pos + FRAME_HEADER_BYTES);
  }

  windowUpdate(streamId: number, increment: number): void {
    this.#word(FrameType.WINDOW_UPDATE, streamId, increment);
  }

  reset(streamId: number, code: ErrorCode): void {
    this.#word(FrameType.RST_STREAM, streamId, code);
  }

  goaway(lastStreamId: number, code: ErrorCode, debugText: string): void {
    const debug = Buffer.from(debugText, 'utf8').subarray(0, FRAME_BYTES_DEFAULT - 8);
    const length = 8 + debug.length;
    const pos = this.#reserve(FRAME_HEADER_BYTES + length);
    const buffer = this.#buffer;
    putHeader(buffer, pos, length, FrameType.GOAWAY, 0, 0);
    buffer.writeUInt32BE(lastStreamId, pos + FRAME_HEADER_BYTES);
    buffer.writeUInt32BE(code, pos + FRAME_HEADER_BYTES + 4);
    buffer.set(debug, pos + FRAME_HEADER_BYTES + 8);
  }

  headers(streamId: number, block: Uint8Array, endStream: boolean): void {
    let type: number = FrameType.HEADERS;
    let flags: number = endStream ? Flag.END_STREAM : 0;
    for (let start = 0; start === 0 || start < block.length; start += FRAME_BYTES_DEFAULT) {
      const end = Math.min(start + FRAME_BYTES_DEFAULT, block.length);
      if (end === block.length) flags |= Flag.END_HEADERS;
      const pos = this.#reserve(FRAME_HEADER_BYTES + end - start);
      const buffer = this.#buffer;
      putHeader(buffer, pos, end - start, type, flags, streamId);
      copyBytes(buffer, pos + FRAME_HEADER_BYTES, block, start, end);
      type = FrameType.CONTINUATION;
      flags = 0;
    }
  }

  endOfData(streamId: number): void {
    const pos = this.#reserve(FRAME_HEADER_BYTES);
    putHeader(this.#buffer, pos, 0, FrameType.DATA, Flag.END_STREAM, streamId);
  }

  /** Begins a DATA frame, and returns the offset of its payload, which the caller must `fill`. */
  openData(streamId: number, bytes: number): number {
    const pos = this.#reserve(FRAME_HEADER_BYTES + bytes);
    putHeader(this.#buffer, pos, bytes, FrameType.DATA, 0, streamId);
    this.#dataEnd = this.totalBytes;
    return pos + FRAME_HEADER_BYTES;
  }

  fill(pos: number, source: Uint8Array, from: number, to: number): void {
    copyBytes(this.#buffer, pos, source, from, to);
  }

  /**
   * Writes one DATA frame with `bytes` bytes of a gRPC message, starting at `offset`. Offsets
   * include the 5-byte message prefix, which is generated here.
   */
  data(streamId: number, message: Uint8Array, offset: number, bytes: number): void {
    let pos = this.openData(streamId, bytes);
    const buffer = this.#buffer;
    const end = offset + bytes;
    let i = offset;
    for (; i < GRPC_PREFIX_BYTES && i < end; i++) {
      buffer[pos++] = i === 0 ? 0 : (message.length >>> (8 * (4 - i))) & 0xff;
    }
    copyBytes(buffer, pos, message, i - GRPC_PREFIX_BYTES, end - GRPC_PREFIX_BYTES);
  }
}

/**
 * Returns the size of a new buffer for `bytes`. It is tight because V8 frees buffers late, unless
 * the bytes fill a frame, which is usually followed by more.
 */
function grownSize(bytes: number): number {
  return bytes < FRAME_BYTES_DEFAULT ? 2 * bytes : BUFFER_BYTES;
}

/** A buffer that had to grow leaves a spare of the full size, so that the next one need not. */
function release(buffer: Buffer): void {
  if (buffer.length === FIRST_BYTES || spares.length === SPARE_BUFFERS_MAX) return;
  spares.push(buffer.length === BUFFER_BYTES ? buffer : Buffer.allocUnsafeSlow(BUFFER_BYTES));
}

function putHeader(
  buffer: Buffer,
  pos: number,
  length: number,
  type: number,
  flags: number,
  streamId: number,
): void {
  buffer[pos] = length >>> 16;
  buffer[pos + 1] = (length >>> 8) & 0xff;
  buffer[pos + 2] = length & 0xff;
  buffer[pos + 3] = type;
  buffer[pos + 4] = flags;
  putWord(buffer, pos + 5, streamId);
}

function putWord(buffer: Buffer, pos: number, word: number): void {
  buffer[pos] = word >>> 24;
  buffer[pos + 1] = (word >>> 16) & 0xff;
  buffer[pos + 2] = (word >>> 8) & 0xff;
  buffer[pos + 3] = word & 0xff;
}
