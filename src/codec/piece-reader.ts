/** Reads the fields of a message that is in pieces, without joining them. */

import { must } from '../base/assert.ts';
import { EMPTY_BYTES } from '../base/types.ts';
import { Reader } from './wire.ts';

export class PieceReader {
  readonly #parts: Iterator<Uint8Array, unknown>;
  #part: Uint8Array = EMPTY_BYTES;
  #reader = new Reader(EMPTY_BYTES);
  /** The offset in the message at which the current part ends. */
  #partEnd = 0;

  /** The reader fetches each part only when needed, and does not retain earlier parts. */
  constructor(parts: Iterable<Uint8Array>) {
    this.#parts = parts[Symbol.iterator]();
  }

  get offset(): number {
    return this.#partEnd - this.#reader.remaining;
  }

  /** The reader of the part that has the next byte. */
  current(): Reader {
    if (this.#reader.done) {
      const next = this.#parts.next();
      this.#part = must(next.done === true ? null : next.value, 'the message has another part');
      this.#reader = new Reader(this.#part);
      this.#partEnd += this.#part.length;
    }
    return this.#reader;
  }

  /**
   * Consumes and returns the next `length` bytes if they are one whole part, or else returns null.
   */
  takePart(length: number): Uint8Array | null {
    const r = this.current();
    if (r.remaining !== length || this.#part.length !== length) return null;
    r.take(length);
    return this.#part;
  }

  /** Skips the value of a field whose tag has been read. */
  discard(tag: number): void {
    if ((tag & 7) !== 2) return this.#reader.discard(tag);
    for (let left = this.#reader.uint32(); left > 0;) {
      const r = this.current();
      left -= r.take(Math.min(left, r.remaining)).length;
    }
  }
}
