/**
 * Cancels the watches that start beyond the revision of a store that may have gone back. Their
 * clients have seen discarded revisions, and would wait in silence with a cache that is wrong.
 * The response is that of a compaction, after which clients list again.
 *
 * A watch can also be ahead because this member lags, so it is judged only after a read barrier.
 */

import { expectEtcdError } from '../../base/errors.ts';
import { behaviorOf } from '../../config/behavior.ts';
import type { Watcher } from '../../mvcc/watcher.ts';
import type { ServiceContext } from './context.ts';

export class WatchesAhead {
  readonly #context: ServiceContext;
  readonly #watchers = new Set<Watcher>();
  #isChecking = false;

  constructor(context: ServiceContext) {
    this.#context = context;
  }

  /** Notes a new watcher, if it is ahead of this member. */
  add(watcher: Watcher): void {
    const { config, isRestored } = this.#context;
    if (!this.#isAhead(watcher) || !behaviorOf(config).cancelsWatchesAhead) return;
    if (isRestored?.()) this.#watchers.add(watcher);
  }

  delete(watcher: Watcher): void {
    this.#watchers.delete(watcher);
  }

  /** Judges the noted watchers. Without a quorum, they stay for the next call. */
  tick(): Promise<void> | undefined {
    if (this.#isChecking || this.#watchers.size === 0) return undefined;
    const watchers = [...this.#watchers];
    this.#isChecking = true;
    return this.#context.replica
      .readBarrier()
      .then(() => this.#judge(watchers), expectEtcdError)
      .finally(() => {
        this.#isChecking = false;
      });
  }

  #judge(watchers: readonly Watcher[]): void {
    const { hub, store } = this.#context.replica.view();
    for (const watcher of watchers) {
      if (!this.#watchers.delete(watcher) || !this.#isAhead(watcher)) continue;
      hub.cancel(watcher);
      watcher.sink.compacted(watcher, store.revision);
    }
  }

  #isAhead({ nextRevision }: Watcher): boolean {
    // No client has seen a revision that saturates. Go's grpc-proxy keeps a watch there, only to
    // notice the loss of the leader.
    if (nextRevision >= Number.MAX_SAFE_INTEGER) return false;
    return nextRevision > this.#context.replica.view().store.revision + 1;
  }
}
