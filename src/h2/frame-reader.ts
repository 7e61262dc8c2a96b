/**
 * Splits a connection's input into frames. A frame within one chunk is passed on without copying,
 * and a frame that spans chunks is assembled in a new buffer. Buffers are never reused, so the sink
 * may keep slices of a frame.
 *
 * Limit: at most one partial frame is buffered, with a payload of up to `FRAME_BYTES_DEFAULT`.
 */

import { EMPTY_BYTES } from '../base/types.ts';
import { ConnectionError, ErrorCode, FRAME_BYTES_DEFAULT, FRAME_HEADER_BYTES } from './frames.ts';

export interface FrameSink {
  /** True once the sink wants no more frames. */
  readonly closed: boolean;
  /** True once this read has used up its work budget. `read` then returns the unparsed rest. */
  readonly mustYield: boolean;
  /** Called with each complete frame, whose payload is `chunk` from `start` to `end`. */
  onFrame(
    type: number,
    flags: number,
    streamId: number,
    chunk: Buffer,
    start: number,
    end: number,
  ): void;
}

const NOTHING = Buffer.from(EMPTY_BYTES);

export class FrameReader {
  readonly #sink: FrameSink;
  /** Buffers a partial frame. It is sized for the whole frame once the header is complete. */
  #partial: Buffer = NOTHING;
  #partialBytes = 0;

  constructor(sink: FrameSink) {
    this.#sink = sink;
  }

  /**
   * Passes up to `framesMax` frames of `chunk` to the sink, and returns the unparsed rest if it
   * stops early. Throws `ConnectionError` if a frame is too large.
   */
  read(chunk: Buffer, framesMax: number): Buffer | null {
    const sink = this.#sink;
    let pos = this.#partialBytes === 0 ? 0 : this.#complete(chunk);
    for (let frames = 0; chunk.length - pos >= FRAME_HEADER_BYTES && !sink.closed; frames++) {
      const end = pos + frameBytes(chunk, pos);
      if (end > chunk.length) break;
      if (frames === framesMax || sink.mustYield) return chunk.subarray(pos);
      emit(sink, chunk, pos, end);
      pos = end;
    }
    if (pos < chunk.length && !sink.closed) this.#keep(chunk, pos);
    return null;
  }

  #keep(chunk: Buffer, pos: number): void {
    const rest = chunk.length - pos;
    this.#partial = Buffer.alloc(
      rest < FRAME_HEADER_BYTES ? FRAME_HEADER_BYTES : frameBytes(chunk, pos),
    );
    this.#partialBytes = chunk.copy(this.#partial, 0, pos);
  }

  /** Continues the partial frame from `chunk`, and returns the number of bytes consumed. */
  #complete(chunk: Buffer): number {
    let pos = this.#take(chunk, 0);
    if (this.#partialBytes < this.#partial.length) return pos;
    if (this.#partial.length === FRAME_HEADER_BYTES) {
      const header = this.#partial;
      this.#partial = Buffer.alloc(frameBytes(header, 0));
      this.#partialBytes = header.copy(this.#partial);
      pos = this.#take(chunk, pos);
      if (this.#partialBytes < this.#partial.length) return pos;
    }
    const frame = this.#partial;
    this.#partial = NOTHING;
    this.#partialBytes = 0;
    emit(this.#sink, frame, 0, frame.length);
    return pos;
  }

  #take(chunk: Buffer, pos: number): number {
    const wanted = this.#partial.length - this.#partialBytes;
    const taken = chunk.copy(this.#partial, this.#partialBytes, pos, pos + wanted);
    this.#partialBytes += taken;
    return pos + taken;
  }
}

function frameBytes(buffer: Buffer, pos: number): number {
  const length = buffer.readUInt32BE(pos) >>> 8;
  if (length > FRAME_BYTES_DEFAULT) {
    throw new ConnectionError(ErrorCode.FRAME_SIZE_ERROR, 'frame too large');
  }
  return FRAME_HEADER_BYTES + length;
}

function emit(sink: FrameSink, buffer: Buffer, pos: number, end: number): void {
  const type = buffer[pos + 3] ?? 0;
  const flags = buffer[pos + 4] ?? 0;
  const streamId = buffer.readUInt32BE(pos + 5) & 0x7fffffff;
  sink.onFrame(type, flags, streamId, buffer, pos + FRAME_HEADER_BYTES, end);
}
