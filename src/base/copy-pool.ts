/**
 * Copies long-lived bytes out of larger buffers. A view keeps its whole `ArrayBuffer` alive, which
 * may be a chunk from a socket, a WAL segment, or a slab of Node's Buffer pool.
 */

/** From this size on, a buffer has its own memory, so that responses can share it without a copy. */
const LONG_BYTES_MIN = 4096;
const SLAB_BYTES = 2 * LONG_BYTES_MIN;

/** Returns `bytes`, or a copy if they would keep more than twice their size alive. */
export function detached<T extends Uint8Array>(bytes: T): T | Buffer {
  if (bytes.buffer.byteLength <= 2 * bytes.length) return bytes;
  const copy = Buffer.allocUnsafeSlow(bytes.length);
  copy.set(bytes);
  return copy;
}

/** Like `Buffer.allocUnsafe`, but a long buffer is already detached, whatever Node's pool size. */
export function allocate(length: number): Buffer {
  return length < LONG_BYTES_MIN ? Buffer.allocUnsafe(length) : Buffer.allocUnsafeSlow(length);
}

/**
 * Packs short buffers into slabs, which is cheaper than detaching each. A slab is freed only with
 * its last buffer, so the owner must drop the buffers oldest first, or all at once.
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

  /** Like `copy`, but may return `bytes` itself, so the caller must not modify them later. */
  keep(bytes: Uint8Array): Uint8Array {
    return bytes.length < LONG_BYTES_MIN ? this.copy(bytes) : detached(bytes);
  }
}
