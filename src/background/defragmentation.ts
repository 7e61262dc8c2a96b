/**
 * Online defragmentation, for etcd's `Defragment` call and its startup option: returns the space of
 * deleted rows to the disk. One runs at a time; callers that arrive meanwhile share the next.
 */

import { expectEtcdError } from '../base/errors.ts';
import type { Engine } from '../base/ports.ts';
import type { ReplicaReads } from '../replica/roles.ts';
import type { DatabaseSize } from './space.ts';

/** The backend's `dbSize` and `dbSizeInUse` in bytes, measured together. */
interface Sizes {
  readonly total: number;
  readonly inUse: number;
}

export interface DefragmentationObserver {
  began(before: Sizes): void;
  /** Called when a defragmentation finishes. `after` is null if it failed. */
  ended(before: Sizes, after: Sizes | null, milliseconds: number): void;
  /** Called if startup skips defragmentation because it would free less than `thresholdBytes`. */
  skipped(sizes: Sizes, thresholdBytes: number): void;
}

interface DefragmentationDeps {
  readonly engine: Engine;
  readonly size: DatabaseSize;
  readonly monotonic: () => number;
  readonly observer: DefragmentationObserver;
}

export class Defragmentation {
  readonly #deps: DefragmentationDeps;
  #running: Promise<void> | null = null;

  constructor(deps: DefragmentationDeps) {
    this.#deps = deps;
  }

  /** Wraps `call` so that it first waits for a running defragmentation, as calls do in etcd. */
  blocking<A extends unknown[], R>(call: (...given: A) => R | Promise<R>): typeof call {
    return (...given) =>
      this.#running === null
        ? call(...given)
        : Promise.allSettled([this.#running]).then(() => call(...given));
  }

  /** Defragments the backend. `flush` must persist the staged rows. Rejects if the disk fails. */
  async run(flush: () => Promise<void>): Promise<void> {
    // A running defragmentation may miss rows deleted since it began, so wait and start another.
    if (this.#running !== null) await Promise.allSettled([this.#running]);
    this.#running ??= this.#run(flush).finally(() => {
      this.#running = null;
    });
    return this.#running;
  }

  /** Defragments at startup, if that would free at least `thresholdBytes`. */
  async runIfFrees(thresholdBytes: number): Promise<void> {
    const { size, observer } = this.#deps;
    const sizes = sizesOf(size);
    if (sizes.total - sizes.inUse < thresholdBytes) observer.skipped(sizes, thresholdBytes);
    else await this.run(() => Promise.resolve());
  }

  async #run(flush: () => Promise<void>): Promise<void> {
    const { engine, size, monotonic, observer } = this.#deps;
    const before = sizesOf(size);
    const startedMs = monotonic();
    let after: Sizes | null = null;
    observer.began(before);
    try {
      await flush();
      await engine.compact();
      size.defragmented();
      after = sizesOf(size);
      // Persist the reduced size, so that it survives a restart.
      await flush();
    } finally {
      observer.ended(before, after, monotonic() - startedMs);
    }
  }
}

/**
 * Resolves once this member has physically finished every compaction that any member accepted
 * before the call. Without a quorum, it waits only for the compactions that it has applied.
 */
export async function compactionsFinished(
  replica: Pick<ReplicaReads, 'lead' | 'readBarrier' | 'whenCompacted'>,
): Promise<void> {
  if (replica.lead !== null) await replica.readBarrier().catch(expectEtcdError);
  await replica.whenCompacted();
}

function sizesOf({ total, inUse }: DatabaseSize): Sizes {
  return { total, inUse };
}
