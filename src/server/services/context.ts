/** The parts of a member that the services depend on. */

import type { Space } from '../../background/space.ts';
import type { EtcdError } from '../../base/errors.ts';
import type { ResponseMemory } from '../../base/flow/response-memory.ts';
import type { OrderPolicy } from '../../base/order-policy.ts';
import type { RuntimePorts } from '../../base/ports.ts';
import type { Revision } from '../../base/types.ts';
import type { RangeRequest, ResponseHeader, TxnRequest } from '../../codec/gen/etcdserverpb.ts';
import type { Settings } from '../../config/flags.ts';
import type { Log } from '../../log/log.ts';
import type { RangeResult } from '../../mvcc/range.ts';
import type { TxnOutcome } from '../../replica/apply/entry.ts';
import type {
  ReplicaLeadership,
  ReplicaReads,
  ReplicaStorage,
  ReplicaWrites,
} from '../../replica/roles.ts';
import type { Access } from '../calls/access.ts';

export interface ServiceContext extends RuntimePorts {
  readonly config: Settings;
  readonly log: Log;
  readonly replica: ReplicaReads & ReplicaWrites & ReplicaLeadership & ReplicaStorage;
  readonly space: Space;
  readonly access: Access;
  readonly responses: ResponseMemory;
  /** Whether clients may have seen revisions that a restore or a forced start has discarded. */
  readonly isRestored?: (() => boolean) | undefined;
  readonly orderPolicy?: OrderPolicy | undefined;
  readonly observation: {
    readonly kv: KvObserver;
    readonly watch: WatchObserver;
    readonly maintenance: MaintenanceObserver;
    /** Records the result of a request to promote a learner. `null` means success. */
    promoted(error: EtcdError | null): void;
  };
}

export function headerAt(
  { replica }: Pick<ServiceContext, 'replica'>,
  revision: Revision = replica.view().store.revision,
): ResponseHeader {
  const { clusterId, memberId, term: raftTerm } = replica;
  return { clusterId, memberId, revision, raftTerm };
}

/** Observes Range calls and read-only transactions, for metrics and the slow-request log. */
export interface KvObserver {
  /** Records how long the store took to read a range. */
  rangeRead(seconds: number, ok: boolean): void;
  /** Records the total latency of a read, including the wait for the read index. */
  readServed(kind: 'range' | 'readonlyTxn', seconds: number, ok: boolean): void;
  /** Reports a range's result and total latency, for the slow-request log. */
  rangeDone(request: RangeRequest, found: RangeResult | EtcdError, ms: number): void;
  /**
   * Reports a read-only transaction's outcome and latency, for the slow-request log. `ms` excludes
   * the wait for the read index.
   */
  txnDone(request: TxnRequest, outcome: TxnOutcome | EtcdError, ms: number): void;
}

/** Records how long a watch stream took to encode and queue its responses. */
export interface WatchObserver {
  controlSent(seconds: number): void;
  eventsSent(seconds: number, events: number): void;
  progressSent(seconds: number): void;
}

/** Records the durations of completed Hash, HashKV and Snapshot calls. */
export interface MaintenanceObserver {
  hashed(seconds: number): void;
  revisionHashed(seconds: number): void;
  snapshotSent(seconds: number): void;
}
