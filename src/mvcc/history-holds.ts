/**
 * Keeps the history of watchers that were live, and lag only because the member defers its work. In
 * etcd such a watcher is still synced, so a compaction must not cancel it.
 *
 * A hold delays the deletion of rows, but not the compaction's effect on other readers. It lasts at
 * most `limits.watchHoldMsMax`, and a watcher gets another only after it has been live again.
 *
 * Invariant: the store keeps the revision before each held watcher's `nextRevision`, which has the
 * previous values of its next events.
 */

import { limits } from '../base/limits.ts';
import type { Revision } from '../base/types.ts';
import type { KvStore } from './store.ts';

export interface Holder {
  readonly nextRevision: Revision;
  /** Whether the watcher's history is kept. Only `HistoryHolds` sets it. */
  isHeld: boolean;
}

export class HistoryHolds {
  readonly #store: Pick<KvStore, 'hold'>;
  /** The time at which each watcher's hold ends. */
  readonly #endsMs = new Map<Holder, number>();
  /** All watchers share one hold on the store, at the oldest revision that any of them needs. */
  #oldest: { readonly revision: Revision; readonly release: () => void } | null = null;

  constructor(store: Pick<KvStore, 'hold'>) {
    this.#store = store;
  }

  /** Whether the events from `revision` on are kept. */
  covers(revision: Revision): boolean {
    return this.#oldest !== null && this.#oldest.revision < revision;
  }

  /** Holds the history of a watcher that was live until now. */
  add(watcher: Holder, nowMs: number): void {
    watcher.isHeld = true;
    this.#endsMs.set(watcher, nowMs + limits.watchHoldMsMax);
    if (!this.covers(watcher.nextRevision)) this.#moveTo(watcher.nextRevision - 1);
  }

  delete(watcher: Holder): void {
    if (!watcher.isHeld) return;
    watcher.isHeld = false;
    this.#endsMs.delete(watcher);
    if (this.#endsMs.size > 0) return;
    this.#oldest?.release();
    this.#oldest = null;
  }

  clear(): void {
    for (const watcher of this.#endsMs.keys()) this.delete(watcher);
  }

  /** Ends the holds whose time is up, and frees the revisions that the others have passed. */
  tick(nowMs: number): void {
    let next = Number.POSITIVE_INFINITY;
    for (const [watcher, endsMs] of this.#endsMs) {
      if (nowMs >= endsMs) this.delete(watcher);
      else next = Math.min(next, watcher.nextRevision);
    }
    if (this.#endsMs.size > 0) this.#moveTo(next - 1);
  }

  #moveTo(revision: Revision): void {
    const former = this.#oldest;
    // The new hold comes first, because a release may start a compaction.
    this.#oldest = { revision, release: this.#store.hold(revision) };
    former?.release();
  }
}
