/**
 * The backend quota: a request that would not fit is refused before any other check, and raises
 * this member's NOSPACE alarm. The memory of the key index is limited in the same way.
 *
 * Sizes are logical (bytes of rows, rounded to etcd's pages), so they do not depend on LevelDB's
 * compactions. As in etcd, compaction lowers the size in use, and only defragmentation the total.
 */

import { must } from '../base/assert.ts';
import { errors } from '../base/errors.ts';
import { CONTAINER_BASELINE_BYTES, memoryLimitBytes } from '../base/memory-limit.ts';
import type { Log } from '../log/log.ts';
import type { View } from '../replica/apply/state-machine.ts';
import type { ReplicaWrites } from '../replica/roles.ts';

const PAGE_BYTES = 4096;
/** etcd: an empty bbolt database has five pages: two meta pages, the root and two more. */
const EMPTY_BYTES = 5 * PAGE_BYTES;

function pages(bytes: number): number {
  return Math.ceil(bytes / PAGE_BYTES) * PAGE_BYTES;
}

/** The logical size of the backend. `rows` is a getter because a snapshot replaces the rows. */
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
 * Measured V8 heap use per key, older revision and lease, including table entries, rounded up. Keys
 * and most revisions are off the heap, but inner tree nodes and long histories are on it.
 */
const HEAP_BYTES = { key: 20, revision: 12, lease: 450 } as const;
/**
 * The fraction of key bytes that the key index copies to its inner nodes: each leaf's first key.
 */
const KEY_TEXT_FRACTION = 0.05;
/** Baseline heap use of the program, its caches and V8's young generation. */
const HEAP_BASELINE_BYTES = 96 * 1024 * 1024;
/**
 * The fraction of the memory above the baseline that keys and leases may use. The rest is for
 * requests, responses, watches, garbage, and a second copy of the state while a snapshot loads.
 */
const HEAP_FRACTION = 0.4;
/**
 * Replaces `HEAP_FRACTION` when most keys are deleted. Their memory is freed only by compacting to
 * a revision after the deletes, and this higher limit admits the write that creates that revision.
 */
const HEAP_FRACTION_MOSTLY_DELETED = 0.7;

/**
 * The index's off-heap bytes per key (excluding the key itself) and per older revision. See
 * `leaf.ts` for the layout.
 */
const INDEX_BYTES = { key: 52, revision: 16 } as const;
/** Allows for unused space: the index's memory blocks are up to a third empty (`arena.ts`). */
const INDEX_OVERHEAD = 1.5;
/**
 * The container's memory above the baseline. It is at least an eighth of the limit, so that a
 * container smaller than the baseline can still serve a small store under light load.
 */
const CONTAINER_BYTES_LEFT = Math.max(
  memoryLimitBytes - CONTAINER_BASELINE_BYTES,
  memoryLimitBytes / 8,
);

interface SpaceOptions {
  readonly size: DatabaseSize;
  /** The backend quota, or `null` if there is none. */
  readonly quotaBytes: number | null;
  /** The process's V8 heap limit. */
  readonly heapBytes: number;
  readonly log: Pick<Log, 'warn'>;
}

export class Space {
  readonly #options: SpaceOptions;
  #replica: ReplicaWrites | null = null;
  #isMemoryFull = false;

  constructor(options: SpaceOptions) {
    this.#options = options;
  }

  /** Starts enforcing the memory limit, with usage estimated from `replica`'s keys and leases. */
  watch(replica: ReplicaWrites): void {
    this.#replica = replica;
  }

  /** Whether `cost` more bytes fit the backend quota, and the memory limit has not been reached. */
  fits(cost: number): boolean {
    if (cost === 0) return true;
    const { size, quotaBytes } = this.#options;
    return (quotaBytes === null || size.total + cost < quotaBytes) && this.hasMemory;
  }

  /**
   * Whether the keys and leases fit the memory limits. A process that outgrows V8's heap or its
   * container is killed, and could not restart with the same keys. Usage is estimated from counts,
   * because RSS includes an embedding program's memory and is slow to shrink after a compaction.
   */
  get hasMemory(): boolean {
    if (this.#replica === null) return true;
    const { heapBytes, size, log } = this.#options;
    const { store, lessor } = this.#replica.view();
    const { keys, keyLength } = store.indexed;
    const revisions = Math.max(0, size.rows - keys - lessor.size);
    const { key, revision, lease } = HEAP_BYTES;
    const onHeap =
      keys * key + keyLength * KEY_TEXT_FRACTION + revisions * revision + lessor.size * lease;
    const offHeap =
      (keys * INDEX_BYTES.key + keyLength + revisions * INDEX_BYTES.revision) * INDEX_OVERHEAD;
    const part = store.keyCount * 2 < keys ? HEAP_FRACTION_MOSTLY_DELETED : HEAP_FRACTION;
    const isHeapFull = onHeap >= (heapBytes - HEAP_BASELINE_BYTES) * part;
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

  async refuse(): Promise<never> {
    await must(this.#replica, 'who asks for space has a replica').raiseNoSpace();
    throw errors.noSpace;
  }
}
