/** A watcher, and the sink that takes its events. `watch-hub.ts` describes its states. */

import type { Interval } from '../base/interval-tree.ts';
import type { Steps } from '../base/steps.ts';
import type { Revision } from '../base/types.ts';
import type { Event } from './event.ts';
import type { Holder } from './history-holds.ts';

export interface WatchSink {
  /**
   * The approximate maximum bytes of events per `deliver` call while the watcher catches up. By
   * default, a call has all of the watcher's events from one read of the history.
   */
  readonly catchUpBytesMax?: number | undefined;
  /** Whether the watcher holds its history while the sink is full. */
  readonly holdsWhileBlocked?: boolean;
  /**
   * Takes the events of whole revisions, in order; the array may be shared among watchers.
   * `revision` goes into the response header. It is that of the last event for a live watcher, and
   * otherwise the store's. A full sink takes nothing, returns false and later calls
   * `WatchHub.resume`. The sink may cancel the watcher.
   *
   * A sink with much work returns steps, the last of which takes or refuses the events. The hub may
   * abandon them, and does so if the watcher ends or the store is replaced.
   */
  deliver(watcher: Watcher, events: readonly Event[], revision: Revision): boolean | Steps<boolean>;
  /** The watcher was cancelled because the history that it needs is compacted. */
  compacted(watcher: Watcher, compactRevision: Revision): void;
  /**
   * The watcher was cancelled because `deliver` threw or history could not be read. Must not throw:
   * the hub may be in the middle of delivering to other watchers.
   */
  failed(watcher: Watcher, error: unknown): void;
}

export interface Watcher extends Holder {
  readonly range: Interval;
  readonly sink: WatchSink;
  /** The next revision to deliver. It is not advanced while the watcher is live. */
  nextRevision: Revision;
  /** `nextRevision` when history was last read for this watcher, or `NEVER_READ`. */
  readAtRevision: Revision;
  state: 'live' | 'catching-up' | 'blocked' | 'ended';
}

/**
 * The initial `readAtRevision`. The length of a history read grows with the watcher's distance from
 * that revision, so this value makes the first read as long as allowed.
 */
export const NEVER_READ = Number.NEGATIVE_INFINITY;

export function hasEnded({ state }: Watcher): boolean {
  return state === 'ended';
}
