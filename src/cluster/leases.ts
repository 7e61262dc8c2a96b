/**
 * What the leader does for leases: it serves renewals and TTL requests, and checkpoints the
 * remaining TTLs through Raft. As in etcd, the leader's lessor is called the primary lessor, and is
 * the only one that tracks when leases expire.
 */

import { EtcdError, errors, expectEtcdError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Clock } from '../base/ports.ts';
import type { Key, LeaseId } from '../base/types.ts';
import type { LeaseView } from '../lease/lessor.ts';
import type { View } from '../replica/apply/state-machine.ts';
import type { ReplicaLeadership, ReplicaReads, ReplicaWrites } from '../replica/roles.ts';

/** The parts of the replica that are needed to replicate the remaining TTLs of leases. */
type Checkpointer = Pick<ReplicaWrites, 'propose' | 'term'> & { view(): Pick<View, 'lessor'> };

interface PrimaryLeasesDeps {
  readonly replica: Checkpointer &
    Pick<
      ReplicaReads & ReplicaLeadership,
      'commit' | 'isQuorumOverdue' | 'renewalWindow' | 'readBarrier' | 'whenApplied'
    >;
  /**
   * The clock by which leases expire (`Replica.leaseClock`). It stops while the leader cannot
   * process renewals, so that this time does not count against the leases.
   */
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

/** The leader's lease operations, for both its own clients and the calls that followers forward. */
export interface PrimaryLeases {
  /**
   * Waits until this member has applied its current commit index. Rejects with
   * `timeoutWaitAppliedIndex` after one second. A lease may be reported as missing only after this
   * wait, because its grant could be committed but not yet applied. `timeToLive` waits by itself,
   * but the caller of `renew` must call this method.
   */
  caughtUp(): Promise<void>;
  /**
   * Postpones the lease's expiry on this member as a renewal would, without acknowledging anything
   * to the client. Call this before a renewal request waits for anything. Otherwise the lease could
   * expire during the wait, although the client renewed it in time.
   */
  extend(id: LeaseId): void;
  /**
   * Renews the lease and returns its granted TTL. Returns 0 for a missing lease. For an expired
   * lease, waits until it has been revoked and then returns 0. Rejects with `notPrimaryLessor` if
   * this member is not the leader, or cannot be sure that it still is.
   *
   * `arrivedMs` is the time at which the request arrived, by the member's monotonic clock. Pass it
   * for a request that has waited in a queue; it defaults to the current time.
   */
  renew(id: LeaseId, arrivedMs?: number): Promise<number>;
  /**
   * Renews the lease synchronously if that is possible, and returns its granted TTL. If the renewal
   * would have to wait or would fail, this changes nothing and returns `null`, and the caller must
   * use the asynchronous `renew`.
   */
  renewNow(id: LeaseId): number | null;
  /**
   * Returns the lease's TTLs and keys, or `null` if the lease does not exist. It first waits until
   * this member has applied all committed entries, because one of them may grant the lease, and
   * rejects with `timeoutWaitAppliedIndex` if that takes over a second. Rejects with
   * `notPrimaryLessor` if this member is not the leader. Before it reports a lease as missing, it
   * may confirm the leadership with a linearizable read, and rejects if that read fails.
   */
  timeToLive(id: LeaseId): Promise<LeaseTimes | null>;
}

export function createPrimaryLeases({
  replica,
  clock,
  checkpoints,
}: PrimaryLeasesDeps): PrimaryLeases {
  const caughtUp = (): Promise<void> => replica.whenApplied(replica.commit);
  const extend = (id: LeaseId): void => replica.view().lessor.extend(id, clock.monotonic());
  /**
   * Whether a lease that is missing on this leader might exist on a newer one. Unless
   * `--ext-disable-fast-failover` is set, the followers can elect a new leader before the election
   * timeout, while this member still believes that it leads. The new leader may have granted the
   * lease. The caller must then confirm the leadership with a linearizable read before it reports
   * the lease as missing.
   */
  const mayBeElsewhere = (id: LeaseId): boolean => {
    const { lessor } = replica.view();
    return replica.renewalWindow.isEnforced && lessor.isPrimary && !lessor.has(id);
  };
  return {
    caughtUp,
    extend,

    async renew(id, arrivedMs) {
      // Safety: if slow WAL writes have kept this leader from checking that it still has a quorum,
      // another leader may have been elected already. That leader would not know of this renewal,
      // and could expire the lease earlier than the client was promised.
      if (replica.isQuorumOverdue) throw errors.notPrimaryLessor;
      // Safety: renewals are not replicated. A new leader makes up for those that it has not seen
      // by giving each lease its TTL plus one election timeout. That is enough only for a renewal
      // that arrived within an election timeout of the last moment at which a quorum followed this
      // leader. A renewal outside that window must wait until a quorum responds again.
      if (!replica.renewalWindow.covers(arrivedMs)) {
        extend(id);
        await replica.renewalWindow.whenCovers(arrivedMs);
      }
      if (mayBeElsewhere(id)) await replica.readBarrier();
      const { lessor } = replica.view();
      // Look for a checkpoint (a remaining TTL that was replicated to all members) before renewing,
      // because the renewal erases this member's copy of it. If there was one, the other members
      // still have it, and it is cleared below with a Raft proposal.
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
      // Renewing a lease that has a checkpoint (a remaining TTL that was replicated through Raft)
      // must clear that checkpoint on all members. That takes a Raft proposal, which only the
      // asynchronous `renew` can wait for.
      if (mayHaveCheckpoint(lessor.get(id))) return null;
      const renewal = lessor.renew(id, clock.monotonic());
      return renewal.case === 'renewed' ? renewal.ttlSeconds : null;
    },

    async timeToLive(id) {
      await caughtUp();
      if (mayBeElsewhere(id)) await replica.readBarrier();
      const { lessor } = replica.view();
      // Only the leader's lessor is sure to have the latest grants. Any other lessor could report
      // an existing lease as missing.
      if (!lessor.isPrimary) throw errors.notPrimaryLessor;
      const found = lessor.timeToLive(id, clock.monotonic());
      if (found === null) return null;
      return {
        // Truncate toward zero, as etcd does. Adding 0 turns -0 into 0.
        ttl: Math.trunc(found.remainingMs / 1000) + 0,
        grantedTtl: found.grantedTtl,
        // This is a getter so that the keys are copied only if the caller reads them. A lease may
        // have very many keys.
        get keys() {
          return found.keys;
        },
      };
    },
  };
}

/**
 * Whether a checkpoint of the lease's remaining TTL has been applied, or has been proposed and may
 * still be applied. A new leader would then time the lease from that remaining TTL instead of the
 * full TTL.
 */
function mayHaveCheckpoint(lease: LeaseView | null): boolean {
  return lease !== null && (lease.remainingTtl > 0 || lease.proposedTtl !== null);
}

/**
 * Clears the checkpoint (the replicated remaining TTL) of a renewed lease on all members, by
 * proposing a remaining TTL of 0. etcd ignores a failure of this proposal and acknowledges the
 * renewal, although the next leader would use the old checkpoint and expire the lease too early.
 * Here a failure is reported as `notPrimaryLessor`, which causes the renewal to be retried.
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
  // Propose only while this member leads in the current term. If the proposal reached a later
  // leader, it could overwrite renewals made by that leader with an outdated, shorter TTL.
  const conditions = { onlyInTerm: replica.term };
  await replica.propose('leaseCheckpoint', { checkpoints }, undefined, conditions);
}

// Lease checkpoints (feature gate `LeaseCheckpoint`). Every five minutes, the leader replicates the
// remaining TTL of long leases, so that a leader change does not reset them to their full TTL. All
// leases are checkpointed in one pass, whereas etcd schedules each lease separately. `renew` clears
// the checkpoint of a renewed lease.

interface LeaseCheckpointsDeps {
  readonly replica: Checkpointer;
}

interface Checkpoint {
  readonly id: LeaseId;
  readonly remainingTtl: number;
}

export class LeaseCheckpoints {
  readonly #deps: LeaseCheckpointsDeps;
  /**
   * When the leases' remaining TTLs are next to be replicated; `null` while this member is not the
   * leader that times the leases.
   */
  #nextMs: number | null = null;
  #isProposing = false;

  constructor(deps: LeaseCheckpointsDeps) {
    this.#deps = deps;
  }

  /**
   * Called once per heartbeat interval. If it is time to, proposes checkpoints, which replicate the
   * remaining TTLs of long leases.
   */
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
      // A proposal can fail, for example on a leader change. The error is ignored, because the next
      // pass checkpoints the same leases again.
      await this.#proposeAll(nowMs).catch(expectEtcdError);
    } finally {
      this.#isProposing = false;
    }
  }

  /**
   * Proposes checkpoints (the remaining TTLs) of all long leases, in batches of one log entry each.
   * The TTLs of a batch are read immediately before it is proposed, with no `await` in between. If
   * they were all read in advance, a lease could be renewed while an earlier batch commits, and
   * would then get a checkpoint with its shorter TTL from before the renewal.
   */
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
