/**
 * Cuts the request bytes of one call into gRPC messages and decompresses them. A message inside one
 * frame is handed on as a slice; one that is spread over frames is put together.
 *
 * Limit: a message has at most `messageBytesMax`, and memory grows with what has arrived, not with
 * what was announced.
 */

import { gunzipSync } from 'node:zlib';
import { Code } from '../base/errors.ts';
import { Assembly, requestMemory } from '../base/memory-budget.ts';
import { EMPTY_BYTES } from '../base/types.ts';

export interface MessageSink {
  readonly closed: boolean;
  onBytes(message: Uint8Array): void;
  /** The cost of a compressed message, whether or not it was valid. */
  onDecompressed(bytes: number): void;
  onBadMessage(code: Code, text: string): void;
}

const PREFIX_BYTES = 5;
const GZIP_HEADER_BYTES = 10;

export class MessageReader {
  readonly #bytesMax: number;
  readonly #encoding: string;
  readonly #onLost: () => void;
  /** Prefix and message as far as they are here; `null` until one comes in parts. */
  #kept: Assembly | null = null;

  /** `onLost`: there is no room for a message that has begun, and of which nothing is kept. */
  constructor(bytesMax: number, encoding: string, onLost: () => void) {
    this.#bytesMax = bytesMax;
    this.#encoding = encoding;
    this.#onLost = onLost;
  }

  /** A message has begun and is not complete; etcd: a part of a prefix does not count. */
  get insideMessage(): boolean {
    return this.#kept !== null && this.#kept.length >= PREFIX_BYTES;
  }

  clear(): void {
    this.#kept?.clear();
  }

  read(chunk: Buffer, start: number, end: number, sink: MessageSink): void {
    let pos = start;
    if (this.#kept !== null && this.#kept.length > 0) {
      pos = this.#complete(this.#kept, chunk, start, end, sink);
      if (this.#kept.length > 0) return;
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
    this.#kept ??= new Assembly(requestMemory, this.#onLost);
    this.#kept.add(chunk.subarray(pos, end));
  }

  #admit(length: number, sink: MessageSink): boolean {
    if (length <= this.#bytesMax) return true;
    sink.onBadMessage(
      Code.RESOURCE_EXHAUSTED,
      `grpc: received message larger than max (${length} vs. ${this.#bytesMax})`,
    );
    return false;
  }

  /** Goes on with the kept message; returns where the rest begins. */
  #complete(kept: Assembly, chunk: Buffer, start: number, end: number, sink: MessageSink): number {
    let pos = start;
    const take = (total: number): boolean => {
      const next = Math.min(end, pos + total - kept.length);
      kept.add(chunk.subarray(pos, next), total);
      pos = next;
      return kept.length === total;
    };
    if (kept.length < PREFIX_BYTES) {
      if (!take(PREFIX_BYTES)) return end;
      if (!this.#admit(kept.bytes.readUInt32BE(1), sink)) {
        kept.clear();
        return end;
      }
    }
    const total = PREFIX_BYTES + kept.bytes.readUInt32BE(1);
    if (kept.length < total && !take(total)) return end;
    const message = kept.take();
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
