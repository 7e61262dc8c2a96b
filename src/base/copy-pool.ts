/**
 * Copies long-lived bytes out of larger buffers. A view keeps its whole `ArrayBuffer` alive, which
 * may be a chunk from a socket, a WAL segment, or a slab of Node's Buffer pool.
 */

/**
 * A buffer of at least this size gets its own `ArrayBuffer` instead of part of a slab, so that
 * responses can refer to it without a copy.
 */
const LONG_BYTES_MIN = 4096;
const SLAB_BYTES = 2 * LONG_BYTES_MIN;

/** Returns `bytes`, or a copy if they are a view of an `ArrayBuffer` over twice their size. */
export function detached<T extends Uint8Array>(bytes: T): T | Buffer {
  if (bytes.buffer.byteLength <= 2 * bytes.length) return bytes;
  const copy = Buffer.allocUnsafeSlow(bytes.length);
  copy.set(bytes);
  return copy;
}

/** Like `Buffer.allocUnsafe`, but a long buffer never comes from Node's shared Buffer pool. */
export function allocate(length: number): Buffer {
  return length < LONG_BYTES_MIN ? Buffer.allocUnsafe(length) : Buffer.allocUnsafeSlow(length);
}

/** Returns an allocator whose buffers share their memory, so each is valid until the next call. */
export function reusing(): (length: number) => Buffer {
  let memory = Buffer.alloc(0);
  return (length) => {
    // The spare room saves most of the allocations for slightly longer buffers.
    if (memory.length < length) memory = Buffer.allocUnsafeSlow(length + (length >>> 3));
    return memory.subarray(0, length);
  };
}

/**
 * Packs short buffers into shared slabs, which is cheaper than one allocation each. A slab is freed
 * only with its last buffer, so the owner must drop the buffers oldest first, or all at once.
 */
export class CopyPool {
  #slab = new ArrayBuffer(0);
  #used = 0;

  allocate(length: number): Buffer {
    if (length >= LONG_BYTES_MIN) return Buffer.allocUnsafeSlow(length);
    if (this.#used + length > this.#slab.byteLength) {
      this.#slab = new ArrayBuffer(SLAB_BYTES);
      this.#used = 0;
    }
    this.#used += length;
    return Buffer.from(this.#slab, this.#used - length, length);
  }

  copy(bytes: Uint8Array): Buffer {
    const copy = this.allocate(bytes.length);
    copy.set(bytes);
    return copy;
  }

  /**
   * Returns `bytes` in a form that does not pin a large `ArrayBuffer`. The result may be `bytes`
   * itself instead of a copy, so the caller must not modify them later.
   */
  keep(bytes: Uint8Array): Uint8Array {
    return bytes.length < LONG_BYTES_MIN ? this.copy(bytes) : detached(bytes);
  }
}
