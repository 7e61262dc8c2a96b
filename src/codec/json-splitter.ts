/**
 * Splits a byte stream into JSON values, optionally separated by white space. An object or array
 * ends at its closing bracket, and any other value ends at white space.
 *
 * Each byte is scanned once, regardless of chunk boundaries. The values are not validated.
 */

import type { ReassemblyBuffer } from '../base/flow/memory-budget.ts';
import { DecodeError } from './wire.ts';

const QUOTE = 0x22;
const BACKSLASH = 0x5c;

export class JsonSplitter {
  readonly #bytesMax: number;
  /** Buffers a value that spans chunks. */
  readonly #partial: ReassemblyBuffer;
  /** The scanner's state before the next byte. */
  #state: 'space' | 'scalar' | 'nested' | 'string' | 'escape' = 'space';
  #depth = 0;

  constructor(bytesMax: number, partial: ReassemblyBuffer) {
    this.#bytesMax = bytesMax;
    this.#partial = partial;
  }

  /** The values that `chunk` completes. Throws `DecodeError` when one grows beyond the limit. */
  push(chunk: Buffer): Buffer[] {
    const values: Buffer[] = [];
    let start = 0;
    const complete = (end: number): void => {
      values.push(this.#whole(chunk.subarray(start, end)));
      this.#state = 'space';
    };
    for (let at = 0; at < chunk.length; at++) {
      const byte = chunk[at] ?? 0;
      switch (this.#state) {
        case 'string':
          if (byte === QUOTE) this.#state = 'nested';
          else if (byte === BACKSLASH) this.#state = 'escape';
          break;
        case 'escape':
          this.#state = 'string';
          break;
        case 'nested':
          if (byte === QUOTE) this.#state = 'string';
          else if (opens(byte)) this.#depth++;
          else if (closes(byte) && --this.#depth === 0) complete(at + 1);
          break;
        case 'scalar':
          if (isSpace(byte)) complete(at);
          break;
        case 'space':
          if (isSpace(byte)) break;
          start = at;
          this.#depth = 1;
          this.#state = opens(byte) ? 'nested' : 'scalar';
      }
    }
    if (this.#state !== 'space') {
      this.#partial.add(chunk.subarray(start));
      if (this.#partial.length > this.#bytesMax) throw new DecodeError('proto: value is too large');
    }
    return values;
  }

  /** Returns the unterminated value at the end of the stream, or `null` if there is none. */
  end(): Buffer | null {
    return this.#partial.length === 0 ? null : this.#partial.take();
  }

  #whole(last: Buffer): Buffer {
    if (this.#partial.length === 0) return last;
    this.#partial.add(last);
    return this.#partial.take();
  }
}

function opens(byte: number): boolean {
  return byte === 0x7b || byte === 0x5b;
}

function closes(byte: number): boolean {
  return byte === 0x7d || byte === 0x5d;
}

function isSpace(byte: number): boolean {
  return byte === 0x20 || byte === 0x0a || byte === 0x0d || byte === 0x09;
}
