/** The leader's lease duties: serving renewals and TTLs, and checkpointing remaining TTLs. */

import { EtcdError, errors, expectEtcdError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Clock } from '../base/ports.ts';
import type { Key, LeaseId } from '../base/types.ts';
import type { Replica } from '../replica/replica.ts';
import type { View } from '../replica/state-machine.ts';

// The primary lessor serves local clients and requests that followers forward. A lease may be
// reported missing only after `caughtUp`. `timeToLive` waits for that, but `renew` leaves the wait
// to its caller.

interface PrimaryLeasesDeps {
  readonly replica: Pick<Replica, 'commit' | 'isQuorumOverdue' | 'whenApplied' | 'propose'> & {
    view(): Pick<View, 'lessor'>;
  };
  /** The replica's `leaseClock`. */
  readonly clock: Pick<Clock, 'monotonic'>;
  /** Whether remaining TTLs are replicated (feature gate `LeaseCheckpoint`). */
  readonly checkpoints: boolean;
}

export interface LeaseTimes {
  /** The remaining TTL in whole seconds. Zero or negative for a lease about to be revoked. */
  readonly ttl: number;
  readonly grantedTtl: number;
  readonly keys: readonly Key[];
}

export interface PrimaryLeases {
  /** Waits for the commit index to be applied. Rejects with `timeoutWaitAppliedIndex` after 1 s. */
  caughtUp(): Promise<void>;
  /** Call it before a renewal waits for anything, so that the wait cannot expire the lease. */
  extend(id: LeaseId): void;
  /**
   * Renews the lease and returns its granted TTL. Returns 0 for a missing lease, and for an expired
   * one after it has been revoked. Rejects with `notPrimaryLessor`.
   */
  renew(id: LeaseId): Promise<number>;
  /** The synchronous fast path of `renew`. Returns `null`, with no effect, if `renew` is needed. */
  renewNow(id: LeaseId): number | null;
  /** `null` for a missing lease. Rejects with `notPrimaryLessor`, or as `caughtUp` does. */
  timeToLive(id: LeaseId): Promise<LeaseTimes | null>;
}

export function createPrimaryLeases({
  replica,
  clock,
  checkpoints,
}: PrimaryLeasesDeps): PrimaryLeases {
  const caughtUp = (): Promise<void> => replica.whenApplied(replica.commit);
  return {
    caughtUp,

    extend: (id) => replica.view().lessor.extend(id, clock.monotonic()),

    async renew(id) {
      // Safety: a successor would not know of this renewal.
      if (replica.isQuorumOverdue) throw errors.notPrimaryLessor;
      const { lessor } = replica.view();
      const lease = lessor.get(id);
      // Check before renewing: the renewal clears the checkpoint, though only on this member.
      const isCheckpointed = checkpoints && lease !== null && lease.remainingTtl > 0;
      const ttl = await lessor.renewed(id, clock.monotonic());
      if (isCheckpointed && ttl > 0) await clearCheckpoint(replica, id);
      return ttl;
    },

    renewNow(id) {
      if (replica.isQuorumOverdue) return null;
      const { lessor } = replica.view();
      // Clearing a checkpoint on the other members takes a proposal, so `renew` is needed.
      if ((lessor.get(id)?.remainingTtl ?? 0) > 0) return null;
      const renewal = lessor.renew(id, clock.monotonic());
      return renewal.case === 'renewed' ? renewal.ttlSeconds : null;
    },

    async timeToLive(id) {
      await caughtUp();
      const { lessor } = replica.view();
      // A lessor that is not primary may lack the latest grants, so it cannot call a lease missing.
      if (!lessor.isPrimary) throw errors.notPrimaryLessor;
      const found = lessor.timeToLive(id, clock.monotonic());
      if (found === null) return null;
      return {
        // Truncate toward zero, as etcd does. Adding 0 turns -0 into 0.
        ttl: Math.trunc(found.remainingMs / 1000) + 0,
        grantedTtl: found.grantedTtl,
        // The keys are copied only on demand, because a lease may have very many.
        get keys() {
          return found.keys;
        },
      };
    },
  };
}

/**
 * Clears the lease's checkpoint on all members. As in etcd, a failed proposal is ignored. The next
 * leader would then start from the old checkpoint instead of the full TTL.
 */
async function clearCheckpoint(replica: Pick<Replica, 'propose'>, id: LeaseId): Promise<void> {
  try {
    await replica.propose('leaseCheckpoint', { checkpoints: [{ id, remainingTtl: 0 }] });
  } catch (error) {
    if (!(error instanceof EtcdError)) throw error;
  }
}

// Replicates the remaining TTL of long leases every five minutes, so that a leader change does not
// reset them to their full TTL (feature gate `LeaseCheckpoint`). All leases are checkpointed in one
// pass, whereas etcd schedules each separately. `renew` clears the checkpoint of a renewed lease.

interface LeaseCheckpointsDeps {
  readonly replica: Pick<Replica, 'propose'> & {
    view(): Pick<View, 'lessor'>;
  };
}

interface Checkpoint {
  readonly id: LeaseId;
  readonly remainingTtl: number;
}

/** As in etcd. Leases whose TTL or checkpointed TTL is at most this are not checkpointed. */
const INTERVAL_SECONDS = 300;
const INTERVAL_MS = INTERVAL_SECONDS * 1000;

export class LeaseCheckpoints {
  readonly #deps: LeaseCheckpointsDeps;
  /** When the next checkpoint is due; `null` while this member is not the primary lessor. */
  #nextMs: number | null = null;
  #isProposing = false;

  constructor(deps: LeaseCheckpointsDeps) {
    this.#deps = deps;
  }

  /** Called once per heartbeat interval. Proposes the checkpoints if they are due. */
  async tick(nowMs: number): Promise<void> {
    const { replica } = this.#deps;
    if (!replica.view().lessor.isPrimary) {
      this.#nextMs = null;
      return;
    }
    this.#nextMs ??= nowMs + INTERVAL_MS;
    if (this.#isProposing || nowMs < this.#nextMs) return;
    this.#nextMs = nowMs + INTERVAL_MS;
    this.#isProposing = true;
    try {
      // A proposal can fail, for example on a leader change. The next checkpoint makes up for it.
      await this.#proposeCheckpoints(nowMs).catch(expectEtcdError);
    } finally {
      this.#isProposing = false;
    }
  }

  async #proposeCheckpoints(nowMs: number): Promise<void> {
    const due = this.#due(nowMs);
    const batchSize = limits.leaseCheckpointsPerEntryMax;
    for (let from = 0; from < due.length; from += batchSize) {
      const checkpoints = due.slice(from, from + batchSize);
      await this.#deps.replica.propose('leaseCheckpoint', { checkpoints });
    }
  }

  #due(nowMs: number): readonly Checkpoint[] {
    const { lessor } = this.#deps.replica.view();
    const due: Checkpoint[] = [];
    for (const id of lessor.leases()) {
      const lease = lessor.get(id);
      const left = lessor.timeToLive(id, nowMs);
      if (lease === null || left === null || left.remainingMs < 0) continue;
      if ((lease.remainingTtl || lease.ttlSeconds) <= INTERVAL_SECONDS) continue;
      // Round up, so that a checkpoint never shortens a lease.
      const remainingTtl = Math.ceil(left.remainingMs / 1000);
      if (remainingTtl < lease.ttlSeconds) due.push({ id, remainingTtl });
    }
    return due;
  }
}
