/** The auth token of a client: one login shared by all calls, renewed when etcd rejects it. */

import { errors } from '../base/errors.ts';
import { ClientError } from './errors.ts';
import type { ConnectOptions } from './options.ts';
import type { Metadata } from './runtime.ts';
import type { Bounds, Waits } from './waits.ts';

/** More would mean that tokens expire as soon as they are issued. */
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

  /** Null when a login is needed first. */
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
      // Also after a timeout: later calls must not queue behind a login that is stuck.
      if (this.#pending === pending) this.#pending = null;
    }
  }

  /** Of many calls that were rejected with one token, only the first discards it. */
  discard(used: Metadata | null): void {
    if (this.canRenew && used === this.#metadata) this.#metadata = null;
  }

  /** etcd checks the token before it executes anything, so any call may be retried after these. */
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
