/**
 * A lease that keeps itself alive as long as it can, and says so when it cannot.
 *
 * Invariant: `signal` is aborted no later than the lease may have ended at the server, since its
 * time is counted from before each renewal was asked for.
 */

import { inspect } from 'node:util';
import type { LeaseId } from '../base/types.ts';
import type { CallOptions, Connection } from './connection.ts';
import { ClientError, LeaseEndedError } from './errors.ts';
import { unaryMethods } from './rpc.ts';

/** Between attempts when renewing fails at once. */
const RETRY_MS = 100;
const RENEWALS_PER_TTL = 3;

/** Made by `client.lease`. Keys that are put with it are deleted when it ends. */
export class Lease implements AsyncDisposable {
  readonly id: bigint;
  /** Seconds that it lasts without being renewed, as the server has decided. */
  readonly ttl: number;
  readonly #connection: Connection;
  readonly #ended = new AbortController();
  #endsAt: number;

  private constructor(connection: Connection, id: bigint, ttl: number, askedAt: number) {
    this.#connection = connection;
    this.id = id;
    this.ttl = ttl;
    this.#endsAt = askedAt + ttl * 1000;
    const end = (error: unknown): void => this.#ended.abort(error);
    const untrack = connection.runtime.trackLease?.(id, () =>
      end(new LeaseEndedError('the lease has expired')),
    );
    void this.#keepAlive().catch(end).finally(untrack);
  }

  static async grant(connection: Connection, ttl: number, options?: CallOptions): Promise<Lease> {
    if (!Number.isSafeInteger(ttl) || ttl < 1) {
      throw new RangeError(`a lease needs whole seconds, such as 10, not ${inspect(ttl)}`);
    }
    const askedAt = connection.waits.now();
    const answer = await connection.call(unaryMethods.leaseGrant, { ttl }, options);
    return new Lease(connection, answer.id, answer.ttl, askedAt);
  }

  /** Aborted, with the reason, when the lease has ended, was revoked or is no longer kept alive. */
  get signal(): AbortSignal {
    return this.#ended.signal;
  }

  /** Ends the lease, and with it every key that has it. */
  async revoke(options?: CallOptions): Promise<void> {
    this.#ended.abort(new LeaseEndedError('the lease was revoked'));
    const request = { id: this.id as LeaseId };
    try {
      await this.#connection.call(unaryMethods.leaseRevoke, request, options);
    } catch (error) {
      // Gone already, perhaps by the same request whose answer was lost.
      if (!(error instanceof ClientError && error.code === 'NOT_FOUND')) throw error;
    }
  }

  /** Revokes it. Where nobody answers, it ends by itself. */
  async [Symbol.asyncDispose](): Promise<void> {
    try {
      await this.revoke({ timeoutMs: this.ttl * 1000 });
    } catch (error) {
      if (!(error instanceof ClientError)) throw error;
    }
  }

  /** Only ever throws: the reason why it was the last renewal. */
  async #keepAlive(): Promise<never> {
    const { signal } = this.#ended;
    let waitMs = (this.ttl * 1000) / RENEWALS_PER_TTL;
    for (;;) {
      await this.#connection.pause(Math.min(waitMs, this.#leftMs()), signal);
      if (this.#leftMs() === 0) {
        throw new LeaseEndedError('the lease has ended, since it could not be renewed in time');
      }
      const askedAt = this.#connection.waits.now();
      try {
        const { ttl } = await this.#connection.call(
          unaryMethods.leaseKeepAlive,
          { id: this.id as LeaseId },
          { signal, timeoutMs: this.#leftMs() },
        );
        if (ttl <= 0) throw new LeaseEndedError('the lease has ended at the server');
        this.#endsAt = askedAt + ttl * 1000;
        waitMs = (ttl * 1000) / RENEWALS_PER_TTL;
      } catch (error) {
        if (error instanceof LeaseEndedError || !(error instanceof ClientError)) throw error;
        waitMs = RETRY_MS;
      }
    }
  }

  #leftMs(): number {
    return Math.max(0, this.#endsAt - this.#connection.waits.now());
  }
}
