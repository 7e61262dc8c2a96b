/**
 * Memory budgets for requests. Those for responses are in `response-memory.ts`.
 *
 * A holder is one partially received request. When it needs room, the holders that have stalled
 * longest are evicted.
 */

import { limits } from '../limits.ts';

interface BudgetOptions {
  readonly bytesMax: number;
  /** A request that stalls for this long is evicted even if the budget is not exceeded. */
  readonly idleMsMax?: number;
}

interface Holder {
  bytes: number;
  /** Bytes received since `lastProgressMs`. */
  progress: number;
  lastProgressMs: number;
  readonly onEvicted: () => void;
}

export class MemoryBudget {
  readonly #options: BudgetOptions;
  #bytes = 0;
  /** The requests that hold memory, ordered by their last progress, oldest first. */
  readonly #holders = new Set<Holder>();

  constructor(options: BudgetOptions) {
    this.#options = options;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /**
   * Registers a request with the budget. Returns a function that sets how many bytes the request
   * holds; 0 releases them. `onEvicted` is called on eviction, possibly from within that function.
   */
  share(onEvicted: () => void): (bytes: number) => void {
    const holder = { bytes: 0, progress: 0, lastProgressMs: 0, onEvicted };
    return (bytes) => this.#hold(holder, bytes);
  }

  /** Evicts the partially received requests that have stalled for `idleMsMax`. Call it often. */
  tick(): void {
    const { idleMsMax = Number.POSITIVE_INFINITY } = this.#options;
    const nowMs = performance.now();
    for (const holder of this.#holders) {
      if (nowMs - holder.lastProgressMs < idleMsMax) return;
      this.#evict(holder);
    }
  }

  #hold(holder: Holder, bytes: number): void {
    const more = bytes - holder.bytes;
    this.#bytes += more;
    holder.bytes = bytes;
    if (bytes === 0) this.#holders.delete(holder);
    if (more <= 0) return;
    holder.progress += more;
    if (holder.progress >= limits.memoryStepBytes || !this.#holders.has(holder)) {
      holder.progress = 0;
      holder.lastProgressMs = performance.now();
      this.#holders.delete(holder);
      this.#holders.add(holder);
    }
    // The growing request may take the total over the limit. Evict the longest-stalled requests
    // only while the total without the growing one exceeds the limit.
    for (const oldest of this.#holders) {
      if (holder.bytes === 0 || this.#bytes - holder.bytes <= this.#options.bytesMax) return;
      this.#evict(oldest);
    }
  }

  #evict(holder: Holder): void {
    this.#hold(holder, 0);
    holder.onEvicted();
  }
}

/** The process-wide budget for partially received client requests. */
export const requestMemory = new MemoryBudget({
  bytesMax: limits.incompleteRequestBytesMax,
  idleMsMax: limits.requestIdleMsMax,
});
/** The process-wide budget for the buffered bodies of peer requests. */
export const peerRequestMemory = new MemoryBudget({
  bytesMax: limits.peerPostsBytesMax,
});

/** Requests up to this size bypass `RequestBudget`. Only their number is limited. */
const SMALL_REQUEST_BYTES = 1024;

/**
 * A budget for complete, decompressed requests that are being served. They cannot be evicted, so a
 * full budget rejects new requests before they execute.
 */
export class RequestBudget {
  #bytes = 0;

  static counts(bytes: number): boolean {
    return bytes > SMALL_REQUEST_BYTES;
  }

  /**
   * Always admits a small request. Admits a larger one unless the budget is already full, so the
   * request that crosses the limit is still admitted.
   */
  admit(bytes: number): boolean {
    if (!RequestBudget.counts(bytes)) return true;
    if (this.#bytes >= limits.admittedRequestBytesMax) return false;
    this.#bytes += bytes;
    return true;
  }

  /** Frees a request's bytes. Call it once per admitted request, with the size given to `admit`. */
  release(bytes: number): void {
    if (RequestBudget.counts(bytes)) this.#bytes -= bytes;
  }
}

/**
 * Reassembles a request from chunks, charged to a `MemoryBudget`. It uses one buffer that grows
 * geometrically, so that many tiny chunks cost neither an object each nor quadratic copying.
 */
export class ReassemblyBuffer {
  #buffer: Buffer = NOTHING;
  #length = 0;
  #isEvicted = false;
  readonly #hold: (bytes: number) => void;

  constructor(budget: MemoryBudget, onEvicted: () => void = () => {}) {
    this.#hold = budget.share(() => {
      this.#isEvicted = true;
      this.clear();
      onEvicted();
    });
  }

  get length(): number {
    return this.#length;
  }

  /** True once the budget has evicted this buffer. Further chunks are ignored. */
  get isEvicted(): boolean {
    return this.#isEvicted;
  }

  get bytes(): Buffer {
    return this.#buffer.subarray(0, this.#length);
  }

  /** Appends a chunk. `total` is the final size, if known, and caps the buffer's growth. */
  add(chunk: Uint8Array, total = Number.POSITIVE_INFINITY): void {
    if (this.#isEvicted || chunk.length === 0) return;
    const length = this.#length + chunk.length;
    this.#hold(length);
    if (this.#isEvicted) return;
    if (length > this.#buffer.length) {
      // If the final size is known, grow faster so that most bytes are never copied again. The
      // operating system commits only the pages that are written.
      const growth = total === Number.POSITIVE_INFINITY ? 2 : 8;
      const capacity = Math.min(growth * this.#buffer.length, total);
      const larger = Buffer.allocUnsafeSlow(Math.max(length, capacity));
      this.#buffer.copy(larger, 0, 0, this.#length);
      this.#buffer = larger;
    }
    this.#buffer.set(chunk, this.#length);
    this.#length = length;
  }

  take(): Buffer {
    const { bytes } = this;
    this.clear();
    return bytes;
  }

  clear(): void {
    this.#buffer = NOTHING;
    this.#length = 0;
    this.#hold(0);
  }
}

const NOTHING = Buffer.alloc(0);
