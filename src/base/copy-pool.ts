/**
 * Copies of small buffers that are kept for long, such as Raft entries. Node cuts all small buffers
 * from shared slabs, so on a quiet member each kept one would hold a whole slab of garbage.
 */

const SLAB_BYTES = 8192;
const POOLED_BYTES_MAX = SLAB_BYTES / 2;

/** Its copies share slabs only with each other, so they should be released in order. */
export class CopyPool {
  #slab = Buffer.alloc(0);
  #used = 0;

  copy(bytes: Uint8Array): Buffer {
    if (bytes.length > POOLED_BYTES_MAX) return Buffer.from(bytes);
    if (this.#used + bytes.length > this.#slab.length) {
      this.#slab = Buffer.allocUnsafeSlow(SLAB_BYTES);
      this.#used = 0;
    }
    this.#slab.set(bytes, this.#used);
    this.#used += bytes.length;
    return this.#slab.subarray(this.#used - bytes.length, this.#used);
  }

  /** For bytes that will not change: large ones need no copy. */
  keep(bytes: Uint8Array): Uint8Array {
    return bytes.length > POOLED_BYTES_MAX ? bytes : this.copy(bytes);
  }
}
