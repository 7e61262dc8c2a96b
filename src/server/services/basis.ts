/** What every service stands on: the member, as far as services may know it. */

import type { EtcdError } from '../../base/errors.ts';
import type { World } from '../../base/ports.ts';
import type { Revision } from '../../base/types.ts';
import type { RangeRequest, ResponseHeader, TxnRequest } from '../../codec/gen/etcdserverpb.ts';
import type { Settings } from '../../config/flags.ts';
import type { Log } from '../../log/log.ts';
import type { RangeResult } from '../../mvcc/range.ts';
import type { TxnOutcome } from '../../replica/entry.ts';
import type { Replica } from '../../replica/replica.ts';
import type { Space } from '../../upkeep/space.ts';
import type { Access } from '../calls/access.ts';

export interface Basis extends World {
  readonly config: Settings;
  readonly log: Log;
  readonly replica: Replica;
  readonly space: Space;
  readonly access: Access;
  readonly observation: {
    readonly kv: KvObserver;
    readonly watch: WatchObserver;
    readonly maintenance: MaintenanceObserver;
    /** This member was asked to promote a learner, and has done so or refused. */
    promoted(error: EtcdError | null): void;
  };
}

/** The header of an answer that speaks of `revision`, which is the present one if not given. */
export function headerAt(
  { replica }: Pick<Basis, 'replica'>,
  revision: Revision = replica.view().store.revision,
): ResponseHeader {
  const { clusterId, memberId, term: raftTerm } = replica;
  return { clusterId, memberId, revision, raftTerm };
}

/** Reads that do not go through the log; times are in seconds. */
export interface KvObserver {
  /** One range was read from the store. */
  rangeRead(seconds: number, ok: boolean): void;
  /** A read was answered, so long after it was asked for. */
  readAnswered(kind: 'range' | 'readonlyTxn', seconds: number, ok: boolean): void;
  /** What a range was answered with, and the milliseconds since it was asked for. */
  rangeDone(request: RangeRequest, found: RangeResult | EtcdError, ms: number): void;
  /** The same of a transaction that only reads, without the wait for its turn. */
  txnDone(request: TxnRequest, outcome: TxnOutcome | EtcdError, ms: number): void;
}

/** Hears how long it took to encode and hand over what a stream sends. */
export interface WatchObserver {
  controlSent(seconds: number): void;
  eventsSent(seconds: number, events: number): void;
  progressSent(seconds: number): void;
}

/** Hears of long work that has ended, and of its seconds. */
export interface MaintenanceObserver {
  hashed(seconds: number): void;
  revisionHashed(seconds: number): void;
  snapshotSent(seconds: number): void;
}
