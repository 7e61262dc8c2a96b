/**
 * The interface through which the state machine and the snapshot code use the store of etcd's v2
 * API. `src/v2` implements it and the member passes it in at startup, so that v3 code does not
 * import v2 code. Without an implementation, entries for the v2 store are skipped.
 *
 * The v2 store is held in memory, and also saved in the backend as rows, which are staged and
 * flushed like all others.
 */

import type { EngineSnapshot, Rows, RuntimePorts } from '../../base/ports.ts';
import type { Steps } from '../../base/steps.ts';
import type { Index, RowKey } from '../../base/types.ts';
import type { V2Request } from '../../codec/v2-request.ts';
import type { ConfChange, Snapshot } from '../../raft/messages.ts';
import type { Membership } from './members.ts';

/**
 * The range of backend keys under which the v2 store is saved. It sorts after all of etcd's buckets
 * and belongs to none of them, so a backup has to copy it separately, into an extra bucket.
 */
export const V2_ROWS = { from: 'v' as RowKey, to: 'w' as RowKey } as const;

/**
 * The result of applying a v2 request. The state machine only passes it on to the code that serves
 * the v2 API, so its type is opaque here.
 */
export interface V2Outcome {
  readonly v2: unknown;
}

/**
 * A queue of backend writes for v2 entries that are already applied to the in-memory v2 store.
 * Deleting the records of a large directory is slow, so it is queued instead of delaying later
 * entries. The applied state must not be written to disk until the queue is empty, because the
 * stored applied index would then cover entries whose writes are missing.
 */
export interface RowBacklog {
  readonly isEmpty: boolean;
  /**
   * Lets writes remain in the queue after their entry is applied. The caller must then drain the
   * queue with `step`. Until this is called, each entry makes all its writes while it is applied.
   */
  allow(): void;
  /**
   * Takes a small batch of writes from the queue, and adds them to the changes in memory that the
   * next write of the backend to disk includes.
   */
  step(): void;
}

export interface V2State {
  readonly backlog: RowBacklog;
  /** Whether there are v2 keys or users, which etcd 3.6 and later cannot serve. */
  readonly hasData: boolean;
  /**
   * The Raft index up to which this member's v2 store may lack the effects of entries, or 0 if the
   * store is complete. That happens if the backend came without the v2 store, for example from a
   * backup or from a server that skipped v2 entries.
   */
  readonly missedUpTo: Index;
  apply(request: V2Request, index: Index): Steps<V2Outcome>;
  /**
   * Called after a change to the members or the cluster version. etcd 3.4 keeps both in its v2
   * store, so such a change advances that store's index (`X-Etcd-Index`). This advances the index
   * in the same way, so that it agrees with that of etcd 3.4 members.
   */
  clusterChanged(change: ConfChange['type'] | 'attributes' | 'version'): void;
  /**
   * Called when this v2 store, which was loaded from a received snapshot, replaces the store
   * `former`. It takes over the statistics of `former`, and wakes the clients that wait on it.
   */
  inherit(former: V2State): void;
}

export interface V2Backend {
  /** Loads the v2 store from a backend whose applied index is `applied`. */
  open(
    rows: Rows,
    applied: Index,
    ports: Pick<RuntimePorts, 'clock' | 'yieldToLoop'>,
  ): Promise<V2State>;
  /**
   * Converts the v2 store in a Raft snapshot's `data` into rows, and adds them to `rows`, which
   * must not contain a v2 store yet. The caller must then write `rows` to disk.
   */
  restore(rows: Rows, snapshot: Snapshot, yieldToLoop: RuntimePorts['yieldToLoop']): Promise<void>;
  /**
   * Builds the `data` of an outgoing Raft snapshot, which is the JSON of a v2 store, from the
   * backend image `view`. The JSON always lists the members. It leaves out the v2 keys and users if
   * this member's v2 store may be incomplete, as after a restore from a backup that had no v2 data.
   */
  save(
    view: EngineSnapshot,
    members: Membership,
    yieldToLoop: RuntimePorts['yieldToLoop'],
  ): Promise<Uint8Array>;
}
