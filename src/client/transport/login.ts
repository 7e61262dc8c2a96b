/** The auth token of a client: one login shared by all calls, renewed when etcd rejects it. */

import { errors } from '../../base/errors.ts';
import { ClientError } from '../errors.ts';
import type { ConnectOptions } from '../options.ts';
import type { Metadata } from '../runtime.ts';
import type { Bounds, Waits } from '../waits.ts';

/** The maximum re-logins per call. It prevents a loop if tokens expire as soon as issued. */
export const LOGINS_PER_CALL = 3;

export class Login {
  readonly #options: ConnectOptions;
  readonly #waits: Waits;
  #metadata: Metadata | null = null;
  #pending: Promise<Metadata> | null = null;

  constructor(options: ConnectOptions, waits: Waits) {
    this.#options = options;
    this.#waits = waits;
    const { username, token } = options;
    if (username === undefined) this.#metadata = token === undefined ? {} : { token };
  }

  /** The gRPC metadata to send with calls, or null if a login is needed first. */
  get metadata(): Metadata | null {
    return this.#metadata;
  }

  get canRenew(): boolean {
    return this.#options.username !== undefined;
  }

  /** Joins the login in flight, or starts one with `authenticate`. */
  async renew(bounds: Bounds, authenticate: () => Promise<string>): Promise<Metadata> {
    this.#pending ??= this.#logIn(authenticate);
    const pending = this.#pending;
    try {
      return await this.#waits.join(bounds, pending);
    } finally {
      // `#pending` is cleared on a timeout too, so that later calls do not wait for a stuck login.
      if (this.#pending === pending) this.#pending = null;
    }
  }

  /** Discards the token `used`, unless a newer login has already replaced it. */
  discard(used: Metadata | null): void {
    if (this.canRenew && used === this.#metadata) this.#metadata = null;
  }

  /** Whether the token was stale. etcd executes nothing then, so any call is safe to retry. */
  isStale(error: ClientError): boolean {
    if (error.is(errors.authOldRevision)) return true;
    if (!this.canRenew) return false;
    return error.is(errors.invalidAuthToken) || error.is(errors.userEmpty);
  }

  async #logIn(authenticate: () => Promise<string>): Promise<Metadata> {
    try {
      this.#metadata = { token: await authenticate() };
    } catch (error) {
      if (!(error instanceof ClientError && error.is(errors.authNotEnabled))) throw error;
      this.#metadata = {};
      this.#options.onNeedlessLogin?.(error);
    }
    return this.#metadata;
  }
}
