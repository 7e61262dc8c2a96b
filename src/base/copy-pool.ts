/**
 * A pool for copies of small, long-lived buffers such as Raft entries. Node allocates small buffers
 * from shared slabs, so on an idle member each retained buffer would pin a whole slab of garbage.
 */

const SLAB_BYTES = 8192;
const POOLED_BYTES_MAX = SLAB_BYTES / 2;

/** Copies share slabs only with each other. Callers should drop them oldest first to free slabs. */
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

  /** Like `copy`, but returns a large buffer as is. The caller must not modify `bytes` later. */
  keep(bytes: Uint8Array): Uint8Array {
    return bytes.length > POOLED_BYTES_MAX ? bytes : this.copy(bytes);
  }
}
