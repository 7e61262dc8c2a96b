/**
 * Splits the request bytes of a call into gRPC messages and decompresses them. A message within one
 * frame is passed on as a slice, and one that spans frames is reassembled.
 *
 * Limit: a message has at most `messageBytesMax` bytes. Memory use follows the bytes received, not
 * the declared length.
 */

import { gunzipSync } from 'node:zlib';
import { Code } from '../base/errors.ts';
import { ReassemblyBuffer, requestMemory } from '../base/flow/memory-budget.ts';
import { EMPTY_BYTES } from '../base/types.ts';

export interface MessageSink {
  readonly closed: boolean;
  onBytes(message: Uint8Array): void;
  /** Reports the bytes decompressed. A failed attempt is charged as a message of maximum size. */
  onDecompressed(bytes: number): void;
  onBadMessage(code: Code, text: string): void;
}

const PREFIX_BYTES = 5;
const GZIP_HEADER_BYTES = 10;

export class MessageReader {
  readonly #bytesMax: number;
  readonly #encoding: string;
  readonly #onEvicted: () => void;
  /** The partial message, with its prefix. `null` until a message first spans frames. */
  #partial: ReassemblyBuffer | null = null;

  /** `onEvicted` is called if the memory budget evicts a partially received message. */
  constructor(bytesMax: number, encoding: string, onEvicted: () => void) {
    this.#bytesMax = bytesMax;
    this.#encoding = encoding;
    this.#onEvicted = onEvicted;
  }

  /** Whether a message is partially received. As in etcd, a partial prefix does not count. */
  get insideMessage(): boolean {
    return this.#partial !== null && this.#partial.length >= PREFIX_BYTES;
  }

  clear(): void {
    this.#partial?.clear();
  }

  read(chunk: Buffer, start: number, end: number, sink: MessageSink): void {
    let pos = start;
    if (this.#partial !== null && this.#partial.length > 0) {
      pos = this.#complete(this.#partial, chunk, start, end, sink);
      if (this.#partial.length > 0) return;
    }
    while (end - pos >= PREFIX_BYTES && !sink.closed) {
      const length = chunk.readUInt32BE(pos + 1);
      if (!this.#admit(length, sink)) return;
      const next = pos + PREFIX_BYTES + length;
      if (next > end) break;
      this.#emit(chunk[pos] ?? 0, chunk, pos + PREFIX_BYTES, next, sink);
      pos = next;
    }
    if (pos >= end || sink.closed) return;
    this.#partial ??= new ReassemblyBuffer(requestMemory, this.#onEvicted);
    const total = end - pos < PREFIX_BYTES ? undefined : PREFIX_BYTES + chunk.readUInt32BE(pos + 1);
    this.#partial.add(chunk.subarray(pos, end), total);
  }

  #admit(length: number, sink: MessageSink): boolean {
    if (length <= this.#bytesMax) return true;
    sink.onBadMessage(
      Code.RESOURCE_EXHAUSTED,
      `grpc: received message larger than max (${length} vs. ${this.#bytesMax})`,
    );
    return false;
  }

  /** Continues the partial message, and returns the offset of the first unconsumed byte. */
  #complete(
    partial: ReassemblyBuffer,
    chunk: Buffer,
    start: number,
    end: number,
    sink: MessageSink,
  ): number {
    let pos = start;
    const take = (total: number): boolean => {
      const next = Math.min(end, pos + total - partial.length);
      partial.add(chunk.subarray(pos, next), total);
      pos = next;
      return partial.length === total;
    };
    if (partial.length < PREFIX_BYTES) {
      if (!take(PREFIX_BYTES)) return end;
      if (!this.#admit(partial.bytes.readUInt32BE(1), sink)) {
        partial.clear();
        return end;
      }
    }
    const total = PREFIX_BYTES + partial.bytes.readUInt32BE(1);
    if (partial.length < total && !take(total)) return end;
    const message = partial.take();
    this.#emit(message[0] ?? 0, message, PREFIX_BYTES, total, sink);
    return pos;
  }

  #emit(format: number, buffer: Buffer, start: number, end: number, sink: MessageSink): void {
    if (format === 0) {
      sink.onBytes(start === end ? EMPTY_BYTES : buffer.subarray(start, end));
    } else if (format !== 1) {
      sink.onBadMessage(Code.INTERNAL, `grpc: received unexpected payload format ${format}`);
    } else if (this.#encoding === '' || this.#encoding === 'identity') {
      sink.onBadMessage(Code.INTERNAL, 'grpc: compressed flag set with identity or empty encoding');
    } else {
      this.#decompress(buffer.subarray(start, end), sink);
    }
  }

  #decompress(bytes: Buffer, sink: MessageSink): void {
    const opened = 'grpc: failed to decompress the message:';
    if (bytes.length < GZIP_HEADER_BYTES) {
      sink.onBadMessage(Code.INTERNAL, `${opened} unexpected EOF`);
    } else if (bytes.readUInt16BE(0) !== 0x1f8b || bytes[2] !== 8) {
      sink.onBadMessage(Code.INTERNAL, `${opened} gzip: invalid header`);
    } else {
      let message: Buffer;
      try {
        message = gunzipSync(bytes, { maxOutputLength: this.#bytesMax });
      } catch (error) {
        sink.onDecompressed(this.#bytesMax);
        this.#refuse(error, sink);
        return;
      }
      sink.onDecompressed(message.length);
      sink.onBytes(message);
    }
  }

  #refuse(error: unknown, sink: MessageSink): void {
    if (error instanceof RangeError) {
      sink.onBadMessage(
        Code.RESOURCE_EXHAUSTED,
        `grpc: received message after decompression larger than max ${this.#bytesMax}`,
      );
    } else {
      sink.onBadMessage(Code.INTERNAL, 'grpc: failed to read decompressed data: unexpected EOF');
    }
  }
}
