/**
 * The interfaces through which the auth store issues tokens and hashes passwords.
 *
 * Every member calls its token provider during apply, but the result is local: only the proposer
 * returns the token to a client, and it is never persisted.
 */

import type { Cancellable } from '../base/ports.ts';
import type { Index } from '../base/types.ts';

/** A token's user, and the auth revision that its requests are checked against. */
export interface TokenInfo {
  readonly user: string;
  readonly revision: number;
}

export interface TokenProvider {
  /**
   * Returns the random part of a new simple token, or '' for JWT. The proposing member puts it in
   * `InternalAuthenticateRequest.simple_token`, so that all members build the same token.
   */
  prefix(): string;
  /**
   * Issues a token while an Authenticate entry is applied; `index` makes a simple token
   * unique. A simple token is the same on every member, and each remembers it. A JWT is stateless,
   * so only the proposer needs it. Throws an `EtcdError` if this member cannot issue tokens.
   */
  assign(user: string, authRevision: number, prefix: string, index: Index): string;
  /**
   * Returns the log index in a simple token, or 0 for a JWT or a malformed token. Once the entry
   * after that index is applied, `info` can resolve the token. The index is untrusted input.
   */
  waitsFor(token: string): Index;
  /**
   * Returns the token's user, or null if it is unknown, expired or forged. `authRevision` is the
   * current auth revision, used for simple tokens, which carry none.
   */
  info(token: string, authRevision: number): TokenInfo | null;
  /** Forgets the simple tokens of users who were deleted or have a new password. */
  invalidateUsers(users: ReadonlySet<string>): void;
  /** Called when auth is enabled, or is found enabled in a loaded backend. */
  enable(): void;
  /** Called when auth is disabled. Forgets all simple tokens. */
  disable(): void;
  /** Advances the time, in monotonic milliseconds. Call it at least once a second. */
  tick(nowMs: number): void;
}

/**
 * Hashes and checks passwords. A call fails with `contextCanceled` if its `caller` has cancelled
 * before the hashing begins.
 */
export interface Passwords {
  /**
   * Returns a bcrypt hash in Go's format (`$2a$` and the cost). Throws an `EtcdError` if the
   * password exceeds 72 bytes or the queue is full.
   */
  hash(password: string, caller?: Cancellable): Promise<string>;
  /**
   * Returns whether `password` matches `hash`. A malformed or `null` hash never matches. `null`
   * takes as long as a real check, so that timing does not reveal which users exist. Throws an
   * `EtcdError` if the queue is full.
   */
  matches(password: string, hash: string | null, caller?: Cancellable): Promise<boolean>;
  /**
   * Hashes synchronously, to apply a Raft entry that carries a plaintext password. Returns null if
   * the password is too long.
   */
  hashNow(password: string): string | null;
  /** Fails queued and later hashing with the `stopped` error. Running hashes still finish. */
  close(): Promise<void>;
}

/** bcrypt repeats a password to fill 72 bytes, so one of NUL bytes equals the empty password. */
export function isEmptyPassword(password: string): boolean {
  return [...password.slice(0, 72)].every((character) => character === '\0');
}
