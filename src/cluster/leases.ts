/**
 * What the leader does for the leases of all: it keeps their time, and tells the others of it.
 */

import { EtcdError, errors, expectEtcdError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Clock } from '../base/ports.ts';
import type { Key, LeaseId } from '../base/types.ts';
import type { Replica } from '../replica/replica.ts';
import type { View } from '../replica/state-machine.ts';

// The primary lessor is asked by its own clients, and by other members for theirs. Answers that
// depend on which leases exist wait until everything committed is applied.

interface PrimaryLeasesDeps {
  readonly replica: Pick<Replica, 'commit' | 'whenApplied' | 'propose'> & {
    view(): Pick<View, 'lessor'>;
  };
  readonly clock: Pick<Clock, 'monotonic'>;
  /** Whether remaining times are told to the other members (feature gate LeaseCheckpoint). */
  readonly checkpoints: boolean;
}

export interface LeaseTimes {
  /** Whole seconds that remain; not positive just before the end. */
  readonly ttl: number;
  readonly grantedTtl: number;
  readonly keys: readonly Key[];
}

export interface PrimaryLeases {
  /** Rejects with `timeoutWaitAppliedIndex` after a second. */
  caughtUp(): Promise<void>;
  /**
   * The granted TTL after a renewal; 0 for a lease that is missing, also one that had expired and
   * is revoked at last. Rejects with `notPrimaryLessor`.
   */
  renew(id: LeaseId): Promise<number>;
  /** The same without a wait; `null`, and nothing has changed, where there may be one. */
  renewNow(id: LeaseId): number | null;
  /** `null` for a missing lease. Rejects with `notPrimaryLessor`. */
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

    async renew(id) {
      const { lessor } = replica.view();
      const lease = lessor.get(id);
      // Read before, for the renewal forgets it here and only here.
      const isCheckpointed = checkpoints && lease !== null && lease.remainingTtl > 0;
      const ttl = await lessor.renewed(id, clock.monotonic());
      if (isCheckpointed && ttl > 0) await forgetCheckpoint(replica, id);
      return ttl;
    },

    renewNow(id) {
      const { lessor } = replica.view();
      // The other members are to forget what a checkpoint has left, which goes through the log.
      if ((lessor.get(id)?.remainingTtl ?? 0) > 0) return null;
      const renewal = lessor.renew(id, clock.monotonic());
      return renewal.case === 'renewed' ? renewal.ttlSeconds : null;
    },

    async timeToLive(id) {
      await caughtUp();
      const { lessor } = replica.view();
      // A new leader may not have applied the latest grants yet, so it cannot call a lease missing.
      if (!lessor.isPrimary) throw errors.notPrimaryLessor;
      const found = lessor.timeToLive(id, clock.monotonic());
      if (found === null) return null;
      return {
        // etcd: 0 in the last second, and in the first one after the end; never -0.
        ttl: Math.trunc(found.remainingMs / 1000) + 0,
        grantedTtl: found.grantedTtl,
        // Copied only for who asks: a lease may hold very many.
        get keys() {
          return found.keys;
        },
      };
    },
  };
}

/** etcd: a failure is not the client's affair; the next leader then counts less time. */
async function forgetCheckpoint(replica: Pick<Replica, 'propose'>, id: LeaseId): Promise<void> {
  try {
    await replica.propose('leaseCheckpoint', { checkpoints: [{ id, remainingTtl: 0 }] });
  } catch (error) {
    if (!(error instanceof EtcdError)) throw error;
  }
}

// Tells the other members every five minutes how much time long leases have left, so that a change
// of the leader does not give them their whole TTL again (feature gate LeaseCheckpoint).
//
// All leases are looked at in one go, where etcd keeps a deadline for each: no more than five
// minutes of a lease's time get lost either way. What a renewal makes void is taken back there.

interface LeaseCheckpointsDeps {
  readonly replica: Pick<Replica, 'propose'> & {
    view(): Pick<View, 'lessor'>;
  };
}

interface Checkpoint {
  readonly id: LeaseId;
  readonly remainingTtl: number;
}

/** etcd: between checkpoints, and the TTL that is too short to have any. */
const INTERVAL_SECONDS = 300;
const INTERVAL_MS = INTERVAL_SECONDS * 1000;

export class LeaseCheckpoints {
  readonly #deps: LeaseCheckpointsDeps;
  /** `null` while another member keeps the time. */
  #nextMs: number | null = null;
  #telling = false;

  constructor(deps: LeaseCheckpointsDeps) {
    this.#deps = deps;
  }

  /** Called once per heartbeat interval. Resolves when what was due is told. */
  async tick(nowMs: number): Promise<void> {
    const { replica } = this.#deps;
    if (!replica.view().lessor.isPrimary) {
      this.#nextMs = null;
      return;
    }
    this.#nextMs ??= nowMs + INTERVAL_MS;
    if (this.#telling || nowMs < this.#nextMs) return;
    this.#nextMs = nowMs + INTERVAL_MS;
    this.#telling = true;
    try {
      // A refusal, or the end of this leadership: the next time tells more.
      await this.#tell(nowMs).catch(expectEtcdError);
    } finally {
      this.#telling = false;
    }
  }

  async #tell(nowMs: number): Promise<void> {
    const due = this.#due(nowMs);
    const most = limits.leaseCheckpointsPerEntryMax;
    for (let from = 0; from < due.length; from += most) {
      const checkpoints = due.slice(from, from + most);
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
      // Rounded up: a part of a second that was granted is not taken away.
      const remainingTtl = Math.ceil(left.remainingMs / 1000);
      if (remainingTtl < lease.ttlSeconds) due.push({ id, remainingTtl });
    }
    return due;
  }
}
