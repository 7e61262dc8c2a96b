/**
 * The backend quota, as a client meets it: a request that would not fit is refused before anything
 * else is looked at, and raises the NOSPACE alarm for this member. The memory that keys need is
 * judged in the same way, since all of them are in an index.
 *
 * Sizes are logical (bytes of rows, in etcd's pages), so that they do not depend on when LevelDB
 * tidies up. As in etcd the size only grows until a defragmentation; compaction frees "in use".
 */

import { must } from '../base/assert.ts';
import { errors } from '../base/errors.ts';
import { memoryLimitBytes } from '../base/memory-limit.ts';
import type { Log } from '../log/log.ts';
import type { Replica } from '../replica/replica.ts';
import type { View } from '../replica/state-machine.ts';

const PAGE_BYTES = 4096;
/** etcd: an empty database: two meta pages, the root and two more. */
const EMPTY_BYTES = 5 * PAGE_BYTES;

function pages(bytes: number): number {
  return Math.ceil(bytes / PAGE_BYTES) * PAGE_BYTES;
}

/** Of the rows as they are now: an install puts others in their place. */
export class DatabaseSize {
  readonly #rows: () => View['rows'];

  constructor(rows: () => View['rows']) {
    this.#rows = rows;
  }

  get inUse(): number {
    return EMPTY_BYTES + pages(this.#rows().liveBytes);
  }

  get total(): number {
    return EMPTY_BYTES + pages(this.#rows().peakBytes);
  }

  get rows(): number {
    return this.#rows().liveRows;
  }

  defragmented(): void {
    this.#rows().forgetPeak();
  }
}

/**
 * What a key, an older revision and a lease take of V8's heap: measured, with the entries of tables
 * that they need, and rounded up. Keys and most revisions lie outside of it, but not the tree above
 * them, and not the many revisions of one key.
 */
const HEAP_BYTES = { key: 20, revision: 12, lease: 450 } as const;
/** The part of the text of all keys that the tree repeats: the first key of each leaf. */
const KEY_TEXT_PART = 0.05;
/** What the program, its caches and the young generation take of the heap in any case. */
const HEAP_BYTES_TAKEN = 96 * 1024 * 1024;
/**
 * The part of the rest that may be filled with them. Another member's state is built beside the own
 * one before it takes its place, and requests, answers, watches and garbage need room too.
 */
const HEAP_PART = 0.4;
/**
 * The same where most keys are deleted ones. These leave with a compaction beyond their end, for
 * which there must be one more write.
 */
const HEAP_PART_OF_DELETED = 0.7;

/** Bytes outside the heap for each key, without its text, and each older revision (`leaf.ts`). */
const INDEX_BYTES = { key: 52, revision: 16 } as const;
/** The index's blocks are up to a third empty (`arena.ts`). */
const INDEX_OVERHEAD = 1.5;
/** What Node, the smallest caches and uncollected buffers need of a container under write load. */
const CONTAINER_BYTES_TAKEN = 128 * 1024 * 1024;
/** A container smaller than that still serves a small store under light load. */
const CONTAINER_BYTES_LEFT = Math.max(
  memoryLimitBytes - CONTAINER_BYTES_TAKEN,
  memoryLimitBytes / 8,
);

export interface SpaceOptions {
  readonly size: DatabaseSize;
  /** `null`: no quota. */
  readonly quotaBytes: number | null;
  /** Of the process, as V8 was told. */
  readonly heapBytes: number;
  readonly log: Pick<Log, 'warn'>;
}

export class Space {
  readonly #options: SpaceOptions;
  #replica: Replica | null = null;
  #isMemoryFull = false;

  constructor(options: SpaceOptions) {
    this.#options = options;
  }

  /** From here on memory counts too. */
  watch(replica: Replica): void {
    this.#replica = replica;
  }

  /** Whether there is room for `cost` bytes more. */
  fits(cost: number): boolean {
    if (cost === 0) return true;
    const { size, quotaBytes } = this.#options;
    return (quotaBytes === null || size.total + cost < quotaBytes) && this.hasMemory;
  }

  /**
   * A process that outgrows V8's heap or its container is killed, and could not restart with the
   * same keys. Usage is estimated from counts: the resident size includes an embedding program's
   * memory, and does not shrink promptly after a compaction.
   */
  get hasMemory(): boolean {
    if (this.#replica === null) return true;
    const { heapBytes, size, log } = this.#options;
    const { store, lessor } = this.#replica.view();
    const { keys, keyLength } = store.indexed;
    const revisions = Math.max(0, size.rows - keys - lessor.size);
    const { key, revision, lease } = HEAP_BYTES;
    const onHeap =
      keys * key + keyLength * KEY_TEXT_PART + revisions * revision + lessor.size * lease;
    const offHeap =
      (keys * INDEX_BYTES.key + keyLength + revisions * INDEX_BYTES.revision) * INDEX_OVERHEAD;
    const part = store.keyCount * 2 < keys ? HEAP_PART_OF_DELETED : HEAP_PART;
    const isHeapFull = onHeap >= (heapBytes - HEAP_BYTES_TAKEN) * part;
    const wasFull = this.#isMemoryFull;
    this.#isMemoryFull = isHeapFull || onHeap + offHeap >= CONTAINER_BYTES_LEFT * part;
    if (this.#isMemoryFull && !wasFull) {
      const limit = isHeapFull ? '--max-old-space-size' : "the container's memory limit";
      log.warn('key index has reached the memory limit; refusing writes', {
        'index-size-bytes': Math.round(isHeapFull ? onHeap : onHeap + offHeap),
        'heap-size-limit-bytes': heapBytes,
        ...(isHeapFull ? {} : { 'memory-limit-bytes': memoryLimitBytes }),
        advice: `delete keys and compact, or raise ${limit}; then disarm the NOSPACE alarm`,
      });
    }
    return !this.#isMemoryFull;
  }

  /** Raises the alarm, and then refuses. */
  async refuse(): Promise<never> {
    await must(this.#replica, 'who asks for space has a replica').raiseNoSpace();
    throw errors.noSpace;
  }
}
