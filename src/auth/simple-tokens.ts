/**
 * A simple token is 16 random letters from the proposer, a dot, and a log index derived from the
 * Authenticate entry, so every member computes the same token. Tokens are kept only in memory.
 *
 * As in etcd, using a token on a member restarts its TTL on that member.
 * Invariant: the map is ordered by deadline, because a token moves to the end whenever its deadline
 * is set to now + TTL. Expiry therefore visits only the oldest tokens.
 * Limit: the least recently used token is evicted when the map is full. etcd has no limit.
 */

import { assert } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import type { Random } from '../base/ports.ts';
import type { Index } from '../base/types.ts';
import type { TokenInfo, TokenProvider } from './token-provider.ts';

const LETTERS = 'abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ';
const PREFIX_LETTERS = 16;
/** As in etcd, expired tokens are removed once a second, and are accepted until then. */
const SWEEP_MS = 1000;
/** etcd: the TTL used when the configured one is 0. */
const DEFAULT_TTL_SECONDS = 300;
const U64_MAX = (1n << 64n) - 1n;

interface Login {
  readonly user: string;
  deadlineMs: number;
}

interface SimpleTokensOptions {
  /** The source of token prefixes. It must be cryptographically secure, to prevent guessing. */
  readonly random: Random;
  readonly ttlSeconds: number;
  /** The current time in monotonic milliseconds, on the same clock as `tick`. */
  readonly nowMs: number;
  readonly max?: number;
}

export class SimpleTokens implements TokenProvider {
  readonly #random: Random;
  readonly #ttlMs: number;
  readonly #max: number;
  #enabled = false;
  #nowMs: number;
  #nextSweepMs: number;
  readonly #logins = new Map<string, Login>();

  constructor({ random, ttlSeconds, nowMs, max = limits.simpleTokensMax }: SimpleTokensOptions) {
    this.#random = random;
    this.#ttlMs = (ttlSeconds > 0 ? ttlSeconds : DEFAULT_TTL_SECONDS) * 1000;
    this.#max = max;
    this.#nowMs = nowMs;
    this.#nextSweepMs = nowMs + SWEEP_MS;
  }

  prefix(): string {
    let letters = '';
    while (letters.length < PREFIX_LETTERS) letters += LETTERS[this.#random.below(LETTERS.length)];
    return letters;
  }

  assign(user: string, _authRevision: number, prefix: string, index: Index): string {
    const token = `${prefix}.${index}`;
    if (!this.#enabled) return token;
    assert(!this.#logins.has(token), 'an entry makes a token once');
    if (this.#logins.size >= this.#max) this.#evictOldest();
    this.#logins.set(token, { user, deadlineMs: this.#nowMs + this.#ttlMs });
    return token;
  }

  waitsFor(token: string): Index {
    return indexOf(token) ?? 0;
  }

  info(token: string, authRevision: number): TokenInfo | null {
    const login = this.#logins.get(token);
    if (login === undefined) return null;
    login.deadlineMs = this.#nowMs + this.#ttlMs;
    this.#logins.delete(token);
    this.#logins.set(token, login);
    return { user: login.user, revision: authRevision };
  }

  invalidateUsers(users: ReadonlySet<string>): void {
    if (users.size === 0) return;
    for (const [token, { user }] of this.#logins) if (users.has(user)) this.#logins.delete(token);
  }

  enable(): void {
    this.#enabled = true;
  }

  disable(): void {
    this.#enabled = false;
    this.#logins.clear();
  }

  tick(nowMs: number): void {
    this.#nowMs = nowMs;
    if (nowMs < this.#nextSweepMs) return;
    this.#nextSweepMs = nowMs + SWEEP_MS;
    for (const [token, { deadlineMs }] of this.#logins) {
      if (deadlineMs >= nowMs) return;
      this.#logins.delete(token);
    }
  }

  #evictOldest(): void {
    for (const token of this.#logins.keys()) {
      this.#logins.delete(token);
      return;
    }
  }
}

/** Returns the index in a token, capped at 2^53 - 1, or null if the token is malformed. */
function indexOf(token: string): Index | null {
  const digits = /^[^.]*\.0*(\d{1,20})$/.exec(token)?.[1];
  if (digits === undefined) return null;
  const index = BigInt(digits);
  return index > U64_MAX ? null : Math.min(Number(index), Number.MAX_SAFE_INTEGER);
}
