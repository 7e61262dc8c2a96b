/**
 * Memory that many share while somebody is slow: requests of which only a part has arrived, answers
 * that were not taken.
 *
 * Who holds some stands in a line, in the order of the last progress. When all together have too
 * much, the one that has stood still for longest lets go. So bodies that never end, however many,
 * cost each other their place and not those whose requests go on; and who begins now is the last to
 * be asked.
 */

import { limits } from './limits.ts';

interface BudgetOptions {
  readonly bytesMax: number;
  /** What is progress: that more has arrived, or that some was taken. */
  readonly progress: 'more' | 'less';
  /** Milliseconds without progress before which nobody has to make room for a newcomer. */
  readonly patienceMs?: number;
  /** Milliseconds without progress after which one lets go though there is room. */
  readonly idleMsMax?: number;
}

interface Holder {
  bytes: number;
  /** Bytes of progress since the last step. */
  progress: number;
  steppedMs: number;
  readonly onLost: () => void;
}

export class MemoryBudget {
  readonly #options: BudgetOptions;
  #bytes = 0;
  /** In the order of their last step. */
  readonly #holders = new Set<Holder>();

  constructor(options: BudgetOptions) {
    this.#options = options;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /**
   * A part of it. Call what is returned with the bytes that are held from now on, 0 for none. When
   * all of them have to go, `onLost` is called, which may be before that call returns.
   */
  share(onLost: () => void): (bytes: number) => void {
    const holder = { bytes: 0, progress: 0, steppedMs: 0, onLost };
    return (bytes) => this.#hold(holder, bytes);
  }

  /** To be called now and then. */
  tick(): void {
    const { idleMsMax = Number.POSITIVE_INFINITY } = this.#options;
    const nowMs = performance.now();
    for (const holder of this.#holders) {
      if (nowMs - holder.steppedMs < idleMsMax) return;
      this.#lose(holder);
    }
  }

  #hold(holder: Holder, bytes: number): void {
    const more = bytes - holder.bytes;
    this.#bytes += more;
    holder.bytes = bytes;
    if (bytes === 0) {
      this.#holders.delete(holder);
      return;
    }
    holder.progress += Math.max(0, this.#options.progress === 'more' ? more : -more);
    if (holder.progress >= limits.memoryStepBytes || !this.#holders.has(holder)) {
      holder.progress = 0;
      holder.steppedMs = performance.now();
      this.#holders.delete(holder);
      this.#holders.add(holder);
    }
    // The one that crosses the limit has its bytes; it is the next that needs room.
    if (more > 0 && this.#bytes - bytes > this.#options.bytesMax) this.#makeRoomFor(holder);
  }

  #makeRoomFor(newcomer: Holder): void {
    const { bytesMax, patienceMs = 0 } = this.#options;
    const nowMs = performance.now();
    for (const holder of this.#holders) {
      if (nowMs - holder.steppedMs < patienceMs) break;
      this.#lose(holder);
      if (holder === newcomer || this.#bytes - newcomer.bytes <= bytesMax) return;
    }
    this.#lose(newcomer);
  }

  #lose(holder: Holder): void {
    this.#hold(holder, 0);
    holder.onLost();
  }
}

/** Requests of clients of which only a part has arrived, of the whole process. */
export const requestMemory = new MemoryBudget({
  bytesMax: limits.incompleteRequestBytesMax,
  progress: 'more',
  idleMsMax: limits.requestIdleMsMax,
});
/** Requests of other members of which only a part has arrived. */
export const postMemory = new MemoryBudget({
  bytesMax: limits.peerPostsBytesMax,
  progress: 'more',
});
/** Answers that their clients have not taken, of the whole process. */
export const answerMemory = new MemoryBudget({
  bytesMax: limits.waitingAnswerBytesMax,
  progress: 'less',
  patienceMs: limits.answerPatienceMs,
});

/** Smaller requests are limited by their number, and are served however full the budget is. */
const SMALL_REQUEST_BYTES = 1024;

/**
 * Complete, decompressed requests that are being served. Their memory cannot be taken back, so a
 * full budget refuses the next one before it is executed.
 */
export class RequestBudget {
  #bytes = 0;

  static counts(bytes: number): boolean {
    return bytes > SMALL_REQUEST_BYTES;
  }

  /** False if there is no room. The request that crosses the limit is still admitted. */
  admit(bytes: number): boolean {
    if (!RequestBudget.counts(bytes)) return true;
    if (this.#bytes >= limits.admittedRequestBytesMax) return false;
    this.#bytes += bytes;
    return true;
  }

  /** Once for each admitted request, with the same size. */
  release(bytes: number): void {
    if (RequestBudget.counts(bytes)) this.#bytes -= bytes;
  }
}

/**
 * A request that comes in pieces, in one buffer that grows with them: many tiny pieces cost neither
 * an object each nor a copy of all that came before.
 */
export class Assembly {
  #buffer: Buffer = NOTHING;
  #length = 0;
  #isLost = false;
  readonly #hold: (bytes: number) => void;

  constructor(budget: MemoryBudget, onLost: () => void = () => {}) {
    this.#hold = budget.share(() => {
      this.#isLost = true;
      this.clear();
      onLost();
    });
  }

  get length(): number {
    return this.#length;
  }

  /** There was no room for it. It takes nothing more. */
  get isLost(): boolean {
    return this.#isLost;
  }

  /** Up to now. */
  get bytes(): Buffer {
    return this.#buffer.subarray(0, this.#length);
  }

  /** `total`: how many there will be, where that is known. Only what has arrived takes memory. */
  add(piece: Uint8Array, total = Number.POSITIVE_INFINITY): void {
    if (this.#isLost || piece.length === 0) return;
    const length = this.#length + piece.length;
    this.#hold(length);
    if (this.#isLost) return;
    if (length > this.#buffer.length) {
      // Where it is known how many there will be, most of them are never moved; the system gives
      // memory only for what is written.
      const growth = total === Number.POSITIVE_INFINITY ? 2 : 8;
      const room = Math.min(growth * this.#buffer.length, total);
      const larger = Buffer.allocUnsafe(Math.max(length, room));
      this.#buffer.copy(larger, 0, 0, this.#length);
      this.#buffer = larger;
    }
    this.#buffer.set(piece, this.#length);
    this.#length = length;
  }

  /** All of it, after which there is nothing. */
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
