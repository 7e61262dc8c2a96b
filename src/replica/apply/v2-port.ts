/**
 * What the replica needs from the v2 store. `src/v2` implements it and the member passes it in, so
 * v3 code does not import v2. A replica without it skips v2 entries.
 */

import type { EngineSnapshot, Rows, RuntimePorts } from '../../base/ports.ts';
import type { Steps } from '../../base/steps.ts';
import type { Index, RowKey } from '../../base/types.ts';
import type { V2Request } from '../../codec/v2-request.ts';
import type { ConfChange, Snapshot } from '../../raft/messages.ts';
import type { Membership } from './members.ts';

/** The rows of the v2 store. They sort after all buckets; `v2-bucket.ts` puts them in a backup. */
export const V2_ROWS = { from: 'v' as RowKey, to: 'w' as RowKey } as const;

/** The result of a v2 entry. Only the v2 API looks inside. */
export interface V2Outcome {
  readonly v2: unknown;
}

/** Rows of applied entries that are not staged yet. Nothing may be flushed while there are any. */
export interface RowBacklog {
  readonly isEmpty: boolean;
  /** Enables the backlog. Until then, each entry stages all its rows while it is applied. */
  allow(): void;
  /** Stages a small batch of rows from the backlog. */
  step(): void;
}

export interface V2State {
  readonly backlog: RowBacklog;
  /** Whether there are v2 keys or users, which etcd 3.6 and later cannot serve. */
  readonly hasData: boolean;
  /** The index up to which this member may have missed v2 entries, or 0 if it missed none. */
  readonly missedUpTo: Index;
  apply(request: V2Request, index: Index): Steps<V2Outcome>;
  /** Advances the v2 index to match etcd 3.4, which keeps members and the cluster version in v2. */
  clusterChanged(change: ConfChange['type'] | 'attributes' | 'version'): void;
  /** Called when this state, loaded from a snapshot, replaces `former`. */
  inherit(former: V2State): void;
}

export interface V2Backend {
  /** Loads the store from rows that reflect the log up to `applied`. */
  open(
    rows: Rows,
    applied: Index,
    ports: Pick<RuntimePorts, 'clock' | 'yieldToLoop'>,
  ): Promise<V2State>;
  /** Stages the store that a Raft snapshot carries, in rows that have no v2 store yet. */
  restore(rows: Rows, snapshot: Snapshot, yieldToLoop: RuntimePorts['yieldToLoop']): Promise<void>;
  /**
   * Returns a Raft snapshot's `data` as v2 store JSON. It always lists the members, and includes
   * the v2 data only if this member has missed no v2 entries.
   */
  save(
    view: EngineSnapshot,
    members: Membership,
    yieldToLoop: RuntimePorts['yieldToLoop'],
  ): Promise<Uint8Array>;
}
