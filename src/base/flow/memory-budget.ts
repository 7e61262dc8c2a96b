/**
 * Memory budgets for requests. Those for responses are in `response-memory.ts`.
 *
 * A holder is one partially received request. When it needs room, the holders that have stalled
 * longest are evicted. A complete request cannot be evicted, so while those fill the budget, a large
 * request is refused at its first bytes.
 *
 * A large request reserves its declared length, and for a moment no other large one evicts it. So
 * the excess of a burst is refused before it is sent, and does not fill the memory with garbage.
 *
 * Small requests have a share beyond the budget, so that they are served beside such a burst.
 */

import { limits } from '../limits.ts';

/** Requests up to this size are never refused. Only their number is limited. */
const TINY_REQUEST_BYTES = 1024;
/** Requests up to this size fit into any HTTP/2 window, so an early refusal would save nothing. */
const SMALL_REQUEST_BYTES = 64 * 1024;
/** Small requests, complete or not, may take this part of the budget even if large ones fill it. */
const SMALL_SHARE = 1 / 8;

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
  /** What it is charged: the bytes received, or its reservation. */
  charged: number;
  isSmall: boolean;
  reservedUntilMs: number;
  readonly onEvicted: () => void;
}

export class MemoryBudget {
  readonly #options: BudgetOptions;
  #bytes = 0;
  /** The size of the complete, decompressed requests that are being served. */
  #admittedBytes = 0;
  /** The size of the small requests, whether they are being received or served. */
  #smallBytes = 0;
  /** The requests that hold memory, ordered by their last progress, oldest first. */
  readonly #holders = new Set<Holder>();

  constructor(options: BudgetOptions) {
    this.#options = options;
  }

  static counts(bytes: number): boolean {
    return bytes > TINY_REQUEST_BYTES;
  }

  /** The size of the partially received requests. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Admits a complete request unless the budget is full, so also the one that crosses the limit. */
  admit(bytes: number): boolean {
    if (!MemoryBudget.counts(bytes)) return true;
    const hasShare = bytes <= SMALL_REQUEST_BYTES && this.#smallBytes < this.#smallBytesMax;
    if (this.#isFull && !hasShare) return false;
    this.#charge(bytes, 1);
    return true;
  }

  /** Frees a request's bytes. Call it once per admitted request, with the size given to `admit`. */
  release(bytes: number): void {
    if (MemoryBudget.counts(bytes)) this.#charge(bytes, -1);
  }

  /**
   * Registers a request with the budget. Returns a function that sets how many bytes the request
   * holds, and of how many. 0 releases them. `onEvicted` is called on eviction, possibly from
   * within that function.
   */
  share(onEvicted: () => void): (bytes: number, declared?: number) => void {
    const holder = {
      bytes: 0,
      progress: 0,
      lastProgressMs: 0,
      charged: 0,
      isSmall: true,
      reservedUntilMs: 0,
      onEvicted,
    };
    return (bytes, declared) => this.#hold(holder, bytes, declared);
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

  get #isFull(): boolean {
    return this.#admittedBytes >= this.#options.bytesMax;
  }

  get #smallBytesMax(): number {
    return this.#options.bytesMax * SMALL_SHARE;
  }

  #charge(bytes: number, sign: 1 | -1): void {
    this.#admittedBytes += sign * bytes;
    if (bytes <= SMALL_REQUEST_BYTES) this.#smallBytes += sign * bytes;
  }

  #hold(holder: Holder, bytes: number, declared?: number): void {
    const isSmall = (declared ?? bytes) <= SMALL_REQUEST_BYTES;
    const isLarge = !isSmall && bytes > limits.memoryStepBytes;
    const charged = isLarge ? (declared ?? bytes) : bytes;
    const grows = charged > holder.charged;
    if (isLarge && grows && this.#isFull) return this.#evict(holder);
    if (isLarge && grows && declared !== undefined)
      holder.reservedUntilMs = performance.now() + limits.requestReservationMs;
    const more = bytes - holder.bytes;
    this.#bytes += charged - holder.charged;
    this.#smallBytes += (isSmall ? bytes : 0) - (holder.isSmall ? holder.bytes : 0);
    holder.isSmall = isSmall;
    holder.bytes = bytes;
    holder.charged = charged;
    if (bytes === 0) this.#holders.delete(holder);
    if (more <= 0) return;
    holder.progress += more;
    if (holder.progress >= limits.memoryStepBytes || !this.#holders.has(holder)) {
      holder.progress = 0;
      holder.lastProgressMs = performance.now();
      this.#holders.delete(holder);
      this.#holders.add(holder);
    }
    if (!grows) return;
    // The growing request may take the total over the limit. Evict the longest-stalled requests
    // only while the total without the growing one exceeds the limit.
    const free = Math.max(this.#options.bytesMax - this.#admittedBytes, 0);
    const room = isLarge ? Math.max(free, this.#smallBytesMax) : free + this.#smallBytesMax;
    for (const oldest of this.#holders) {
      if (holder.bytes === 0 || this.#bytes - holder.charged <= room) return;
      if (oldest.isSmall && this.#smallBytes <= this.#smallBytesMax) continue;
      const yields =
        !isSmall && declared !== undefined && performance.now() < oldest.reservedUntilMs;
      this.#evict(yields ? holder : oldest);
    }
  }

  #evict(holder: Holder): void {
    this.#hold(holder, 0);
    holder.onEvicted();
  }
}

export const REQUEST_LIMITS: BudgetOptions = {
  get bytesMax(): number {
    return limits.requestsBytesMax;
  },
  idleMsMax: limits.requestIdleMsMax,
};
/** The process-wide budget for client requests. */
export const requestMemory = new MemoryBudget(REQUEST_LIMITS);
/** The process-wide budget for the buffered bodies of peer requests. */
export const peerRequestMemory = new MemoryBudget({
  bytesMax: limits.peerPostsBytesMax,
});

/**
 * Reassembles a request from chunks, charged to a `MemoryBudget`. It uses one buffer that grows
 * geometrically, so that many tiny chunks cost neither an object each nor quadratic copying.
 */
export class ReassemblyBuffer {
  #buffer: Buffer = NOTHING;
  #length = 0;
  #isEvicted = false;
  readonly #hold: (bytes: number, declared?: number) => void;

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
  add(chunk: Uint8Array, total?: number): void {
    if (this.#isEvicted || chunk.length === 0) return;
    const length = this.#length + chunk.length;
    this.#hold(length, total);
    if (this.#isEvicted) return;
    if (length > this.#buffer.length) {
      // If the final size is known, grow faster so that most bytes are never copied again. The
      // operating system commits only the pages that are written.
      const growth = total === undefined ? 2 : 8;
      const capacity = Math.min(growth * this.#buffer.length, total ?? Number.POSITIVE_INFINITY);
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
