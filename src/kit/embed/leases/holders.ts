/**
 * Tracks who holds each lease, which etcd does not record. The kit notes through which link a lease
 * is granted and renewed, and on which open streams.
 */

import { contiguous, type Message } from '../../../base/message.ts';
import type { Clock } from '../../../base/ports.ts';
import type { LeaseId, Revision } from '../../../base/types.ts';
import {
  decodeLeaseGrantResponse,
  decodeLeaseKeepAliveResponse,
  encodeLeaseKeepAliveResponse,
  type LeaseKeepAliveResponse,
} from '../../../codec/gen/etcdserverpb.ts';
import { decode, encode } from '../../../codec/wire.ts';
import type { LeaseView } from '../../../lease/lessor.ts';
import { systemClock } from '../../../platform/clock.ts';
import type { ReplicaStatus } from '../../../replica/roles.ts';
import type { Caller } from '../../../server/calls/access.ts';
import type { Output } from '../../../server/calls/rpc.ts';
import type { RpcGate } from '../../../server/calls/rpc-gate.ts';

/** A lease's holder: the link that its client uses, or null for any client without a link. */
export type Holder = {
  readonly name: string;
  readonly isCutOff: boolean;
  readonly hasFault: boolean;
} | null;

/** A keep-alive stream. */
export interface Renewer {
  /** The name of the member that serves the stream. */
  readonly member: string;
  readonly holder: Holder;
  /** The stream's output, or null once the client has closed its side. */
  output: Output<Message> | null;
}

export interface Renewal {
  readonly response: LeaseKeepAliveResponse;
  /** The real time of the response. */
  readonly realMs: number;
}

export interface Use {
  readonly grantedTo: Holder;
  /** The time of each holder's last renewal, on the members' clock. */
  readonly renewedMs: Map<Holder, number>;
  /** The last renewal on each stream. A closed stream stays until the lease's next renewal. */
  readonly renewals: Map<Renewer, Renewal>;
  /** The revision at which the lease expired, if its holder is to be notified. */
  notifiedAt?: Revision;
  /** Called when a client tries to renew the lease after its end. */
  onLateRenewal?: () => void;
}

/**
 * Limits the records kept of revoked leases. They are deleted when the number of all records
 * reaches `STALE_MAX` plus twice the number that the previous cleanup left.
 */
const STALE_MAX = 1024;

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

  /** Wraps the gate of `member` to record who is granted and renews each lease. */
  gate(inner: RpcGate, member: string, holderOf: (caller: Caller) => Holder): RpcGate {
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
        const renewer: Renewer = { member, holder: holderOf(caller), output };
        const input = inner.stream(method, caller, {
          get bufferedBytes() {
            return output.bufferedBytes;
          },
          send: (response) => output.send(this.#noteResponse(response, renewer)),
          onDrain: (fn) => output.onDrain(fn),
          end: (error) => output.end(error),
        });
        return {
          message: (request) => input.message(request),
          halfClose() {
            renewer.output = null;
            input.halfClose();
          },
          close() {
            renewer.output = null;
            input.close();
          },
        };
      },
    };
  }

  /** The leases that a client has granted or renewed. Some may have ended since. */
  get ids(): LeaseId[] {
    return [...this.#uses.keys()];
  }

  useOf(id: LeaseId): Use | undefined {
    return this.#uses.get(id);
  }

  /** The leases of `replica` that a client has granted or renewed. */
  usedIn(replica: ReplicaStatus | undefined): LeaseView[] {
    return this.ids.flatMap((id) => replica?.view().lessor.get(id) ?? []);
  }

  /** The holders that have renewed `lease` within its TTL, and are not cut off. */
  keepersOf({ id, ttlSeconds }: LeaseView): Holder[] {
    const sinceMs = this.#clock.monotonic() - ttlSeconds * 1000;
    return [...(this.#uses.get(id)?.renewedMs ?? [])]
      .filter(([holder, ms]) => holder?.isCutOff !== true && ms > sinceMs)
      .map(([holder]) => holder);
  }

  /** Sends each open stream of an expired lease the response that its next renewal would get. */
  notify(id: LeaseId, revision: Revision): void {
    const use = this.#uses.get(id);
    if (use === undefined) return;
    use.notifiedAt = revision;
    for (const [{ output }, { response }] of use.renewals) output?.send(expiry(response, revision));
  }

  /** Forgets all leases, because the store has been replaced. */
  clear(): void {
    this.#uses.clear();
  }

  /** Records the response to a renewal, and returns the one to send. */
  #noteResponse(encoded: Message, renewer: Renewer): Message {
    const response = decode(decodeLeaseKeepAliveResponse, contiguous(encoded));
    const { id, ttl } = response;
    if (ttl <= 0) {
      this.#uses.get(id)?.onLateRenewal?.();
      return encoded;
    }
    const { renewedMs, renewals, notifiedAt } = this.#uses.get(id) ?? this.#add(id, null);
    // A renewal that was in flight during the expiry must not contradict the notification.
    if (notifiedAt !== undefined) return expiry(response, notifiedAt);
    this.#onRenewal(id);
    renewedMs.set(renewer.holder, this.#clock.monotonic());
    for (const other of renewals.keys()) if (other.output === null) renewals.delete(other);
    renewals.set(renewer, { response, realMs: systemClock.monotonic() });
    return encoded;
  }

  #add(id: LeaseId, grantedTo: Holder): Use {
    if (this.#uses.size >= this.#sweepAt) {
      for (const known of this.#uses.keys()) if (!this.#exists(known)) this.#uses.delete(known);
      this.#sweepAt = 2 * this.#uses.size + STALE_MAX;
    }
    const use: Use = { grantedTo, renewedMs: new Map(), renewals: new Map() };
    this.#uses.set(id, use);
    this.#onRenewal(id);
    return use;
  }
}

/** Encodes the keep-alive response for a lease that has expired at `revision`. */
function expiry({ header, id }: LeaseKeepAliveResponse, revision: Revision): Message {
  return encode(encodeLeaseKeepAliveResponse, {
    header: header && { ...header, revision },
    id,
    ttl: 0,
  });
}
