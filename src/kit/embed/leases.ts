/**
 * Implements `expireLeases` of a link. etcd does not record who holds a lease, so the kit notes
 * through which link each one is granted and renewed.
 */

import { errors } from '../../base/errors.ts';
import { contiguous } from '../../base/message.ts';
import type { Clock } from '../../base/ports.ts';
import type { LeaseId } from '../../base/types.ts';
import { keyTextOf } from '../../client/kv/pairs.ts';
import {
  decodeLeaseGrantResponse,
  decodeLeaseKeepAliveResponse,
} from '../../codec/gen/etcdserverpb.ts';
import { decode } from '../../codec/wire.ts';
import { ValueError } from '../../config/go-text.ts';
import type { LeaseView } from '../../lease/lessor.ts';
import type { ReplicaLeadership, ReplicaStatus, ReplicaWrites } from '../../replica/roles.ts';
import type { Caller } from '../../server/calls/access.ts';
import type { RpcGate } from '../../server/calls/rpc-gate.ts';

/** A lease that `ClientLink.expireLeases` has expired. */
export interface ExpiredLease {
  /** The lease ID in decimal. */
  readonly id: string;
  /** The keys that were deleted with it. */
  readonly keys: readonly string[];
}

/** A lease's holder: the link that its client uses, or null for any client without a link. */
type Holder = { readonly name: string; readonly isCutOff: boolean } | null;

interface Use {
  readonly grantedTo: Holder;
  /** The time of each holder's last renewal. */
  readonly renewedMs: Map<Holder, number>;
}

/**
 * Limits the records kept of revoked leases. They are deleted when the number of all records
 * reaches `STALE_MAX` plus twice the number that the previous cleanup left.
 */
const STALE_MAX = 1024;
const REVOKES_AT_ONCE = 100;

export class LeaseHolders {
  readonly #clock: Pick<Clock, 'monotonic'>;
  readonly #exists: (id: LeaseId) => boolean;
  readonly #onRenewal: (id: LeaseId) => void;
  readonly #uses = new Map<LeaseId, Use>();
  #sweepAt = STALE_MAX;

  /** `onRenewal` is called whenever a lease is granted or renewed. */
  constructor(
    clock: Pick<Clock, 'monotonic'>,
    exists: (id: LeaseId) => boolean,
    onRenewal: (id: LeaseId) => void,
  ) {
    this.#onRenewal = onRenewal;
    this.#clock = clock;
    this.#exists = exists;
  }

  /** Wraps `inner` to record through which link each lease is granted and renewed. */
  gate(inner: RpcGate, holderOf: (caller: Caller) => Holder): RpcGate {
    return {
      ...inner,
      unary: (method, request, caller) => {
        if (method.name !== 'LeaseGrant') return inner.unary(method, request, caller);
        const holder = holderOf(caller);
        return Promise.resolve(inner.unary(method, request, caller)).then((response) => {
          this.#add(decode(decodeLeaseGrantResponse, contiguous(response)).id, holder);
          return response;
        });
      },
      stream: (method, caller, output) => {
        if (method.name !== 'LeaseKeepAlive') return inner.stream(method, caller, output);
        const holder = holderOf(caller);
        return inner.stream(method, caller, {
          get bufferedBytes() {
            return output.bufferedBytes;
          },
          send: (response) => {
            const { id, ttl } = decode(decodeLeaseKeepAliveResponse, contiguous(response));
            if (ttl > 0) this.#noteRenewal(id, holder);
            output.send(response);
          },
          onDrain: (fn) => output.onDrain(fn),
          end: (error) => output.end(error),
        });
      },
    };
  }

  /** The leases that a client has granted or renewed. Some may have ended since. */
  get ids(): LeaseId[] {
    return [...this.#uses.keys()];
  }

  /** The leases of `replica` that a client has granted or renewed. */
  usedIn(replica: ReplicaStatus | undefined): LeaseView[] {
    return this.ids.flatMap((id) => replica?.view().lessor.get(id) ?? []);
  }

  /** Forgets all leases, because the store has been replaced. */
  clear(): void {
    this.#uses.clear();
  }

  /** Revokes the leases that only `link` kept alive, as the leader does on expiry. */
  async expire(
    link: NonNullable<Holder>,
    replica: ReplicaWrites & ReplicaLeadership,
  ): Promise<ExpiredLease[]> {
    const revoke = async (id: LeaseId): Promise<ExpiredLease> => {
      const { lessor, auth } = replica.view();
      const keys = [...(lessor.get(id)?.keys ?? [])].sort().map(keyTextOf);
      try {
        const revoked = replica.propose('leaseRevoke', { id }, auth.root);
        replica.onLeaseExpiry?.(id, revoked);
        await revoked;
      } catch (error) {
        // `leaseNotFound` means that the lease has expired by itself in the meantime.
        if (error !== errors.leaseNotFound) throw error;
      }
      return { id: String(id), keys };
    };
    const ids = this.#doomed(link, replica);
    const expired: ExpiredLease[] = [];
    for (let from = 0; from < ids.length; from += REVOKES_AT_ONCE) {
      expired.push(...(await Promise.all(ids.slice(from, from + REVOKES_AT_ONCE).map(revoke))));
    }
    return expired;
  }

  /** The leases that would expire if `link` stayed cut off, shortest TTL first. Throws if none. */
  #doomed(link: NonNullable<Holder>, replica: ReplicaStatus): LeaseId[] {
    const nowMs = this.#clock.monotonic();
    const doomed: { readonly id: LeaseId; readonly ttlSeconds: number }[] = [];
    let problem = 'holds no lease: none that exists was granted or renewed through it';
    for (const [id, { grantedTo, renewedMs }] of this.#uses) {
      const lease = replica.view().lessor.get(id);
      if (lease === null || (grantedTo !== link && !renewedMs.has(link))) continue;
      const keeper = [...renewedMs].find(
        ([holder, ms]) => holder?.isCutOff !== true && nowMs - ms < lease.ttlSeconds * 1000,
      );
      if (keeper === undefined) doomed.push(lease);
      else {
        const way = keeper[0] === null ? 'without a link' : `through ${keeper[0].name}`;
        problem = `has no lease that would expire: ${id} is also renewed ${way}`;
      }
    }
    if (doomed.length === 0) throw new ValueError(`expireLeases(): ${link.name} ${problem}`);
    return doomed.sort((a, b) => a.ttlSeconds - b.ttlSeconds).map(({ id }) => id);
  }

  #noteRenewal(id: LeaseId, holder: Holder): void {
    const { renewedMs } = this.#uses.get(id) ?? this.#add(id, null);
    this.#onRenewal(id);
    renewedMs.set(holder, this.#clock.monotonic());
  }

  #add(id: LeaseId, grantedTo: Holder): Use {
    if (this.#uses.size >= this.#sweepAt) {
      for (const known of this.#uses.keys()) if (!this.#exists(known)) this.#uses.delete(known);
      this.#sweepAt = 2 * this.#uses.size + STALE_MAX;
    }
    const use = { grantedTo, renewedMs: new Map<Holder, number>() };
    this.#uses.set(id, use);
    this.#onRenewal(id);
    return use;
  }
}
