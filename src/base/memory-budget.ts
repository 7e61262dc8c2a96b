/**
 * Shared memory budgets for slow connections: partially received requests and unread responses.
 *
 * A holder is one such transfer. When a holder needs room, holders that have stalled for at least
 * `graceMs` are evicted, starting with the one that has stalled longest. If that does not free
 * enough, the holder that needs the room is evicted itself.
 *
 * A producer that can wait, such as a watch, avoids that. It buffers little while the budget
 * `isTight`, and produces nothing large unless `makeRoom` succeeds.
 */

import { limits } from './limits.ts';

/** The share of a budget from which it is tight. */
const TIGHT_SHARE = 1 / 4;
/** The share of a budget that producers who can wait may fill. The rest is for those who cannot. */
const ROOM_SHARE = 3 / 4;
/** Replaces `graceMs` for them, because a healthy reader may wait behind many rounds of others. */
const ROOM_GRACE_MS = 1000;

interface BudgetOptions {
  readonly bytesMax: number;
  /** What counts as progress: holding more bytes (receiving) or fewer bytes (sending). */
  readonly progress: 'more' | 'less';
  /** A holder must stall for this long before it can be evicted for another one. */
  readonly graceMs?: number;
  /** A holder that stalls for this long is evicted even if the budget is not exceeded. */
  readonly idleMsMax?: number;
}

/**
 * Reports the bytes now held, or 0 to release them. `moved` is the progress since the last call, for
 * a holder that keeps a whole message until its last byte has been sent.
 */
export type Hold = (bytes: number, moved?: number) => void;

interface Holder {
  bytes: number;
  /** Bytes of progress since `lastProgressMs`. */
  progress: number;
  lastProgressMs: number;
  readonly onEvicted: () => void;
  readonly mayExceed: boolean;
}

export class MemoryBudget {
  readonly #options: BudgetOptions;
  #bytes = 0;
  /** Ordered by last progress, oldest first. */
  readonly #holders = new Set<Holder>();
  /** Each is called once, by the first tick that can make room. */
  readonly waitingForRoom = new Set<() => void>();

  constructor(options: BudgetOptions) {
    this.#options = options;
  }

  get bytes(): number {
    return this.#bytes;
  }

  get isTight(): boolean {
    return this.#bytes > TIGHT_SHARE * this.#options.bytesMax;
  }

  /** Evicts stalled holders as needed. Returns whether a producer that can wait may add more. */
  makeRoom(): boolean {
    const bytesMax = ROOM_SHARE * this.#options.bytesMax;
    return this.#evictStalled(ROOM_GRACE_MS, () => this.#bytes <= bytesMax);
  }

  /**
   * Adds a holder. `onEvicted` is called on eviction, possibly from within the returned function.
   *
   * A holder that `mayExceed` the budget is evicted only once it has stalled. It must limit itself.
   */
  share(onEvicted: () => void, mayExceed = false): Hold {
    const holder = { bytes: 0, progress: 0, lastProgressMs: 0, onEvicted, mayExceed };
    return (bytes, moved) => this.#hold(holder, bytes, moved);
  }

  /** Wakes those who wait, and evicts holders that have stalled for `idleMsMax`. Call it often. */
  tick(): void {
    if (this.waitingForRoom.size > 0 && this.makeRoom()) {
      const waiting = [...this.waitingForRoom];
      this.waitingForRoom.clear();
      for (const wake of waiting) wake();
    }
    const { idleMsMax = Number.POSITIVE_INFINITY } = this.#options;
    const nowMs = performance.now();
    for (const holder of this.#holders) {
      if (nowMs - holder.lastProgressMs < idleMsMax) return;
      this.#evict(holder);
    }
  }

  #hold(holder: Holder, bytes: number, moved?: number): void {
    const more = bytes - holder.bytes;
    this.#bytes += more;
    holder.bytes = bytes;
    if (bytes === 0) {
      this.#holders.delete(holder);
      return;
    }
    holder.progress += moved ?? Math.max(0, this.#options.progress === 'more' ? more : -more);
    if (holder.progress >= limits.memoryStepBytes || !this.#holders.has(holder)) {
      holder.progress = 0;
      holder.lastProgressMs = performance.now();
      this.#holders.delete(holder);
      this.#holders.add(holder);
    }
    // A holder may cross the limit. Eviction starts when the other holders alone exceed it.
    if (more > 0 && this.#bytes - bytes > this.#options.bytesMax) this.#evictFor(holder);
  }

  #evictFor(requester: Holder): void {
    const { bytesMax, graceMs = 0 } = this.#options;
    const isDone = (): boolean =>
      requester.bytes === 0 || this.#bytes - requester.bytes <= bytesMax;
    if (!this.#evictStalled(graceMs, isDone) && !requester.mayExceed) this.#evict(requester);
  }

  #evictStalled(graceMs: number, isDone: () => boolean): boolean {
    for (const holder of this.#holders) {
      if (isDone() || performance.now() - holder.lastProgressMs < graceMs) break;
      this.#evict(holder);
    }
    return isDone();
  }

  #evict(holder: Holder): void {
    this.#hold(holder, 0);
    holder.onEvicted();
  }
}

/** The process-wide budget for partially received client requests. */
export const requestMemory = new MemoryBudget({
  bytesMax: limits.incompleteRequestBytesMax,
  progress: 'more',
  idleMsMax: limits.requestIdleMsMax,
});
/** The process-wide budget for the buffered bodies of peer requests. */
export const peerRequestMemory = new MemoryBudget({
  bytesMax: limits.peerPostsBytesMax,
  progress: 'more',
});
/** The process-wide budget for responses that clients have not read yet. */
export const responseMemory = new MemoryBudget({
  bytesMax: limits.unreadResponseBytesMax,
  progress: 'less',
  graceMs: limits.responseGraceMs,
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

  /** Must be called once for each admitted request, with the same size. */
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
      const larger = Buffer.allocUnsafe(Math.max(length, capacity));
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
