/**
 * A lease that renews itself and reports when it may have expired.
 *
 * Invariant: the TTL is counted from the time before each renewal was sent, so the lease never
 * expires later on the client than on the server.
 */

import { inspect } from 'node:util';
import { errors } from '../../base/errors.ts';
import type { Stop } from '../../base/ports.ts';
import type { LeaseId } from '../../base/types.ts';
import { checkCalls } from '../arguments.ts';
import { ClientError, expectClientError, LeaseEndedError } from '../errors.ts';
import { CALL_OPTIONS, type CallOptions } from '../options.ts';
import type { Requester } from '../requester.ts';
import { unaryMethods } from '../rpc.ts';
import { reasonOf } from '../waits.ts';

/** Options of `client.lease`. The signal and timeout apply only to granting the lease. */
export interface LeaseOptions extends CallOptions {
  /** Whether to renew the lease automatically. If false, call `lease.renew()`. Default: true. */
  readonly keepAlive?: boolean | undefined;
}

const RENEWALS_PER_TTL = 3;
const RETRIES_PER_TTL = 10;
const RETRY_MS_MAX = 2000;

/** A lease, created by `client.lease`. Its keys are deleted when it expires or is revoked. */
export class Lease implements AsyncDisposable {
  /** The lease ID, which the server chose. */
  readonly id: bigint;
  /** The TTL in seconds, as granted by the server. */
  readonly ttl: number;
  readonly #requester: Requester;
  readonly #keepsAlive: boolean;
  readonly #ended = new AbortController();
  readonly #stopListening: readonly (Stop | undefined)[];
  #renewedAt = Number.NEGATIVE_INFINITY;
  #stopExpiry: Stop | undefined;
  #stopRenewal: Stop | undefined;
  /** Cancels the automatic renewals in flight. */
  #renewalAbort: AbortController | undefined;

  private constructor(requester: Requester, id: bigint, ttl: number, keepsAlive: boolean) {
    this.#requester = requester;
    this.id = id;
    this.ttl = ttl;
    this.#keepsAlive = keepsAlive;
    this.#stopListening = [
      requester.waits.onEnd(undefined, (reason) => this.#end(reason)),
      requester.runtime.trackLease?.(id, () => this.#end(expired())),
    ];
  }

  /** @internal */
  static async grant(
    requester: Requester,
    ttl: number,
    options: LeaseOptions = {},
  ): Promise<Lease> {
    if (!Number.isSafeInteger(ttl) || ttl < 1) {
      throw new RangeError(`a lease needs whole seconds, such as 10, not ${inspect(ttl)}`);
    }
    const { waits } = requester;
    let sentAt = waits.now();
    const onSend = (): void => {
      sentAt = waits.now();
    };
    const granted = await requester.call(unaryMethods.leaseGrant, { ttl }, { ...options, onSend });
    waits.throwIfEnded(undefined);
    const lease = new Lease(requester, granted.id, granted.ttl, options.keepAlive ?? true);
    lease.#extend(sentAt, granted.ttl);
    return lease;
  }

  /** Aborts when the lease is revoked or may have expired, or the client is closed. */
  get signal(): AbortSignal {
    return this.#ended.signal;
  }

  /**
   * Renews the lease once. You need this only with `keepAlive: false`.
   *
   * @throws `LeaseEndedError` if the lease has expired or was revoked.
   */
  async renew(options?: CallOptions): Promise<void> {
    this.#requester.waits.throwIfEnded(this.signal);
    const sentAt = this.#requester.waits.now();
    const request = { id: this.id as LeaseId };
    const { ttl } = await this.#requester.call(unaryMethods.leaseKeepAlive, request, options);
    if (ttl <= 0) this.#end(expired());
    if (this.signal.aborted) throw reasonOf(this.signal);
    // Use the response's TTL: etcd's grpc-proxy returns the remaining time if it fails to renew.
    this.#extend(sentAt, ttl);
  }

  /** Revokes the lease, which deletes its keys. It also succeeds if the lease is already gone. */
  async revoke(options?: CallOptions): Promise<void> {
    this.#end(new LeaseEndedError('the lease was revoked'));
    // Retrying is safe: the server chose the ID, so a late attempt cannot revoke another lease.
    const retried = { ...options, repeatable: options?.repeatable ?? true, retriesSilently: true };
    try {
      await this.#requester.call(unaryMethods.leaseRevoke, { id: this.id as LeaseId }, retried);
    } catch (error) {
      // The lease is already gone, perhaps revoked by an attempt whose response was lost.
      if (!(error instanceof ClientError && error.is(errors.leaseNotFound))) throw error;
    }
  }

  /** Revokes the lease. If the cluster is unreachable, it is left to expire. */
  async [Symbol.asyncDispose](): Promise<void> {
    const timeoutMs = Math.min(this.ttl * 1000, this.#requester.timeoutMs);
    await this.revoke({ timeoutMs }).catch(expectClientError);
  }

  #extend(sentAt: number, ttl: number): void {
    if (sentAt < this.#renewedAt || this.signal.aborted) return;
    this.#renewedAt = sentAt;
    this.#stopTimers();
    const { waits } = this.#requester;
    const ttlMs = ttl * 1000;
    const ageMs = waits.now() - sentAt;
    this.#stopExpiry = waits.after(ttlMs - ageMs, () =>
      this.#end(new LeaseEndedError('the lease has expired: it was not renewed in time')),
    );
    if (this.#keepsAlive) this.#renewAfter(ttlMs / RENEWALS_PER_TTL - ageMs);
  }

  /** Schedules renewals. They may overlap, because one can be slow or stuck at a frozen leader. */
  #renewAfter(ms: number): void {
    this.#stopRenewal = this.#requester.waits.after(ms, () => {
      const retryMs = Math.min((this.ttl * 1000) / RETRIES_PER_TTL, RETRY_MS_MAX);
      this.#renewAfter(retryMs);
      this.#renewalAbort ??= new AbortController();
      const timeoutMs = (retryMs * RETRIES_PER_TTL) / 2;
      const options = {
        signal: this.#renewalAbort.signal,
        timeoutMs,
        isBackground: true,
        series: `lease ${this.id}`,
      };
      // A failed renewal is ignored: if no attempt succeeds, the expiry timer aborts `signal`.
      this.renew(options).catch(() => undefined);
    });
  }

  #stopTimers(): void {
    this.#stopExpiry?.();
    this.#stopRenewal?.();
    this.#renewalAbort?.abort(null);
    this.#renewalAbort = undefined;
  }

  #end(reason: unknown): void {
    if (this.signal.aborted) return;
    this.#stopTimers();
    for (const stop of this.#stopListening) stop?.();
    this.#ended.abort(reason);
  }
}

checkCalls('', Lease.prototype, {
  renew: [0, CALL_OPTIONS],
  revoke: [0, CALL_OPTIONS, 'anything'],
});

function expired(): LeaseEndedError {
  return new LeaseEndedError('the lease has expired or was revoked');
}
