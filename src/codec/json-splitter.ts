/**
 * Cuts a stream of bytes into JSON values: white space or nothing may stand between them. A value
 * is complete at its closing bracket; what is not an object or a list ends at white space.
 *
 * Each byte is looked at once, however the stream is cut. It does not check the values.
 */

import type { Assembly } from '../base/memory-budget.ts';
import { DecodeError } from './wire.ts';

const QUOTE = 0x22;
const BACKSLASH = 0x5c;

export class JsonSplitter {
  readonly #bytesMax: number;
  /** The beginning of a value that is not complete. */
  readonly #begun: Assembly;
  /** What the next byte is a part of. */
  #place: 'space' | 'scalar' | 'nested' | 'string' | 'escape' = 'space';
  #depth = 0;

  constructor(bytesMax: number, begun: Assembly) {
    this.#bytesMax = bytesMax;
    this.#begun = begun;
  }

  /** The values that `chunk` completes. Throws `DecodeError` when one grows beyond the limit. */
  push(chunk: Buffer): Buffer[] {
    const values: Buffer[] = [];
    let start = 0;
    const complete = (end: number): void => {
      values.push(this.#whole(chunk.subarray(start, end)));
      this.#place = 'space';
    };
    for (let at = 0; at < chunk.length; at++) {
      const byte = chunk[at] ?? 0;
      switch (this.#place) {
        case 'string':
          if (byte === QUOTE) this.#place = 'nested';
          else if (byte === BACKSLASH) this.#place = 'escape';
          break;
        case 'escape':
          this.#place = 'string';
          break;
        case 'nested':
          if (byte === QUOTE) this.#place = 'string';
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
          this.#place = opens(byte) ? 'nested' : 'scalar';
      }
    }
    if (this.#place !== 'space') {
      this.#begun.add(chunk.subarray(start));
      if (this.#begun.length > this.#bytesMax) throw new DecodeError('proto: value is too large');
    }
    return values;
  }

  /** What is left when the stream has ended: an incomplete value, or nothing. */
  end(): Buffer | null {
    return this.#begun.length === 0 ? null : this.#begun.take();
  }

  #whole(last: Buffer): Buffer {
    if (this.#begun.length === 0) return last;
    this.#begun.add(last);
    return this.#begun.take();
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
