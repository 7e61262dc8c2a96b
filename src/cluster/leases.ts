/** The leader's lease duties: serving renewals and TTLs, and checkpointing remaining TTLs. */

import { EtcdError, errors, expectEtcdError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Clock } from '../base/ports.ts';
import type { Key, LeaseId } from '../base/types.ts';
import type { LeaseView } from '../lease/lessor.ts';
import type { View } from '../replica/apply/state-machine.ts';
import type { Replica } from '../replica/replica.ts';

// The primary lessor serves local clients and requests that followers forward. A lease may be
// reported missing only after `caughtUp`. `timeToLive` waits for that, but `renew` leaves the wait
// to its caller.

type Checkpointer = Pick<Replica, 'propose' | 'term'> & { view(): Pick<View, 'lessor'> };

interface PrimaryLeasesDeps {
  readonly replica: Checkpointer &
    Pick<Replica, 'commit' | 'isQuorumOverdue' | 'renewalWindow' | 'readBarrier' | 'whenApplied'>;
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
   * one after it has been revoked. Rejects with `notPrimaryLessor`. `arrivedMs` is for a request
   * that has been queued, by the member's monotonic clock.
   */
  renew(id: LeaseId, arrivedMs?: number): Promise<number>;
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
  const extend = (id: LeaseId): void => replica.view().lessor.extend(id, clock.monotonic());
  /** Whether a successor that was elected early may have granted a lease that is missing here. */
  const mayBeElsewhere = (id: LeaseId): boolean => {
    const { lessor } = replica.view();
    return replica.renewalWindow.isEnforced && lessor.isPrimary && !lessor.has(id);
  };
  return {
    caughtUp,
    extend,

    async renew(id, arrivedMs) {
      // Safety: a successor would not know of this renewal.
      if (replica.isQuorumOverdue) throw errors.notPrimaryLessor;
      // Safety: a successor adds only one election timeout to each lease.
      if (!replica.renewalWindow.covers(arrivedMs)) {
        extend(id);
        await replica.renewalWindow.whenCovers(arrivedMs);
      }
      if (mayBeElsewhere(id)) await replica.readBarrier();
      const { lessor } = replica.view();
      // Check before renewing: the renewal clears the checkpoint, though only on this member.
      const isCheckpointed = checkpoints && mayHaveCheckpoint(lessor.get(id));
      const nowMs = clock.monotonic();
      const renewal = lessor.renew(id, nowMs);
      if (renewal.case !== 'renewed') return lessor.renewed(id, nowMs);
      if (isCheckpointed) await clearCheckpoint(replica, id);
      return renewal.ttlSeconds;
    },

    renewNow(id) {
      if (replica.isQuorumOverdue || !replica.renewalWindow.covers()) return null;
      const { lessor } = replica.view();
      // Clearing a checkpoint on the other members takes a proposal, so `renew` is needed.
      if (mayHaveCheckpoint(lessor.get(id))) return null;
      const renewal = lessor.renew(id, clock.monotonic());
      return renewal.case === 'renewed' ? renewal.ttlSeconds : null;
    },

    async timeToLive(id) {
      await caughtUp();
      if (mayBeElsewhere(id)) await replica.readBarrier();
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

/** Whether a successor might start from a checkpoint instead of the full TTL. */
function mayHaveCheckpoint(lease: LeaseView | null): boolean {
  return lease !== null && (lease.remainingTtl > 0 || lease.proposedTtl !== null);
}

/**
 * Clears the lease's checkpoint on all members. etcd ignores a failure, and acknowledges a renewal
 * that the next leader would cut short. Here it is `notPrimaryLessor`, so the renewal is retried.
 */
async function clearCheckpoint(replica: Checkpointer, id: LeaseId): Promise<void> {
  try {
    await proposeCheckpoints(replica, [{ id, remainingTtl: 0 }]);
  } catch (error) {
    throw error instanceof EtcdError ? errors.notPrimaryLessor : error;
  }
}

async function proposeCheckpoints(
  replica: Checkpointer,
  checkpoints: readonly Checkpoint[],
): Promise<void> {
  const { lessor } = replica.view();
  for (const { id, remainingTtl } of checkpoints) lessor.checkpointProposed(id, remainingTtl);
  // Propose only in this term, because a later leader may have renewed the leases.
  const conditions = { onlyInTerm: replica.term };
  await replica.propose('leaseCheckpoint', { checkpoints }, undefined, conditions);
}

// Replicates the remaining TTL of long leases every five minutes, so that a leader change does not
// reset them to their full TTL (feature gate `LeaseCheckpoint`). All leases are checkpointed in one
// pass, whereas etcd schedules each separately. `renew` clears the checkpoint of a renewed lease.

interface LeaseCheckpointsDeps {
  readonly replica: Checkpointer;
}

interface Checkpoint {
  readonly id: LeaseId;
  readonly remainingTtl: number;
}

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
    const intervalMs = limits.leaseCheckpointSeconds * 1000;
    this.#nextMs ??= nowMs + intervalMs;
    if (this.#isProposing || nowMs < this.#nextMs) return;
    this.#nextMs = nowMs + intervalMs;
    this.#isProposing = true;
    try {
      // A proposal can fail, for example on a leader change. The next checkpoint makes up for it.
      await this.#proposeAll(nowMs).catch(expectEtcdError);
    } finally {
      this.#isProposing = false;
    }
  }

  /** Each entry's TTLs are read right before it is proposed, so that it misses no renewal. */
  async #proposeAll(nowMs: number): Promise<void> {
    const { replica } = this.#deps;
    const { lessor } = replica.view();
    let due: Checkpoint[] = [];
    for (const id of lessor.leases()) {
      const lease = lessor.get(id);
      const left = lessor.timeToLive(id, nowMs);
      if (lease === null || left === null || left.remainingMs < 0) continue;
      if ((lease.remainingTtl || lease.ttlSeconds) <= limits.leaseCheckpointSeconds) continue;
      // Round up, so that a checkpoint never shortens a lease.
      const remainingTtl = Math.ceil(left.remainingMs / 1000);
      if (remainingTtl < lease.ttlSeconds) due.push({ id, remainingTtl });
      if (due.length < limits.leaseCheckpointsPerEntryMax) continue;
      await proposeCheckpoints(replica, due);
      due = [];
    }
    if (due.length > 0) await proposeCheckpoints(replica, due);
  }
}
