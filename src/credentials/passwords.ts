/**
 * bcrypt, compatible with golang.org/x/crypto. It runs in Node's thread pool, except in `hashNow`.
 *
 * WAL syncs use the same pool, so hashes take at most half of it and the rest wait in a bounded
 * queue. An administrator can store a hash with a huge cost, but that delays only other password
 * operations.
 */

import { timingSafeEqual } from 'node:crypto';
import { createRequire } from 'node:module';
import { availableParallelism } from 'node:os';
import type * as Bcrypt from 'bcrypt';
import type { Passwords } from '../auth/token-provider.ts';
import { errors } from '../base/errors.ts';
import { OverloadQueue, type QueuedClient } from '../base/flow/overload-queue.ts';
import { limits } from '../base/limits.ts';
import { type Cancellable, isAbandoned } from '../base/ports.ts';
import type { Log } from '../log/log.ts';

const COST_MIN = 4;
const COST_MAX = 31;
const COST_DEFAULT = 10;
/** bcrypt uses only this many bytes of a password. */
const PASSWORD_BYTES_MAX = 72;
/** Captures the cost, salt and digest of a hash. The last two are in bcrypt's base64. */
const HASH = /^\$2[^$]?\$(\d\d)\$([./A-Za-z0-9]{22})([./A-Za-z0-9]{31})/;
/**
 * The salt and digest of a dummy hash that matches no password. Without a stored hash, a password
 * is checked against this one, so that the check takes as long as a real one.
 */
const NO_SALT = '.'.repeat(22);
const NO_DIGEST = '.'.repeat(31);

/** Loads bcrypt on first use, so that a member without auth starts faster. */
function bcrypt(): typeof Bcrypt {
  return createRequire(import.meta.url)('bcrypt');
}

interface BcryptOptions {
  readonly cost: number;
  readonly log: Log;
  readonly concurrency?: number;
  readonly queuedMax?: number;
}

interface Waiting extends QueuedClient {
  readonly start: () => void;
  readonly stop: () => void;
}

export class BcryptPasswords implements Passwords {
  readonly #cost: number;
  readonly #concurrency: number;
  readonly #queuedMax: number;
  readonly #queue = new OverloadQueue<Waiting>();
  #running = 0;
  #closed = false;

  constructor({ cost, log, concurrency = hashThreads(), queuedMax }: BcryptOptions) {
    this.#cost = cost >= COST_MIN && cost <= COST_MAX ? cost : COST_DEFAULT;
    if (this.#cost !== cost) {
      log.warn('use default bcrypt cost instead of the invalid given cost', {
        'min-cost': COST_MIN,
        'max-cost': COST_MAX,
        'default-cost': COST_DEFAULT,
        'given-cost': cost,
      });
    }
    this.#concurrency = concurrency;
    this.#queuedMax = queuedMax ?? limits.passwordsQueuedMax;
  }

  async hash(password: string, caller?: Cancellable): Promise<string> {
    const bytes = Buffer.from(password);
    if (bytes.length > PASSWORD_BYTES_MAX) throw errors.passwordTooLong;
    return await this.#withSlot(caller, () => bcrypt().hash(bytes, this.#newSalt()));
  }

  hashNow(password: string): string | null {
    const bytes = Buffer.from(password);
    return bytes.length > PASSWORD_BYTES_MAX ? null : bcrypt().hashSync(bytes, this.#newSalt());
  }

  async matches(password: string, hash: string | null, caller?: Cancellable): Promise<boolean> {
    const parts = hash === null ? null : HASH.exec(hash);
    if (hash !== null && parts === null) return false;
    const [, digits = String(this.#cost), salt = NO_SALT, digest = NO_DIGEST] = parts ?? [];
    const cost = Number(digits);
    if (cost < COST_MIN || cost > COST_MAX) return false;
    // Truncate to 72 bytes, as Go does. The bcrypt package would take the length modulo 256.
    const bytes = Buffer.from(password).subarray(0, PASSWORD_BYTES_MAX);
    const made = await this.#withSlot(caller, () => bcrypt().hash(bytes, saltText(cost, salt)));
    return timingSafeEqual(Buffer.from(made.slice(-NO_DIGEST.length)), Buffer.from(digest));
  }

  close(): Promise<void> {
    this.#closed = true;
    for (const waiting of this.#queue.takeAll()) waiting.stop();
    return Promise.resolve();
  }

  async #withSlot(caller: Cancellable | undefined, work: () => Promise<string>): Promise<string> {
    if (this.#closed) throw errors.stopped;
    const hasLeft = (): boolean => isAbandoned(caller);
    if (hasLeft()) throw errors.contextCanceled;
    if (this.#running >= this.#concurrency) {
      if (this.#queue.length >= this.#queuedMax) this.#queue.dropAbandoned();
      if (this.#queue.length >= this.#queuedMax) throw errors.tooManyRequests;
      // The operation that finishes hands over its slot, so `#running` stays the same.
      await new Promise<void>((start, reject) => {
        this.#queue.add({
          start,
          stop: () => reject(errors.stopped),
          hasLeft,
          onDropped: () => reject(errors.contextCanceled),
        });
      });
    } else {
      this.#running++;
    }
    try {
      return await work();
    } finally {
      const next = this.#queue.take();
      if (next === undefined) this.#running--;
      else next.start();
    }
  }

  #newSalt(): string {
    return bcrypt().genSaltSync(this.#cost, 'a');
  }
}

/**
 * Returns the number of concurrent hashes. Where possible, it leaves a core for the event loop, and
 * half of the thread pool for the WAL and the backend. The pool has four threads by default.
 */
export function hashThreads(cores = availableParallelism(), env = process.env): number {
  const poolSize = Number.parseInt(env['UV_THREADPOOL_SIZE'] ?? '4', 10) || 1;
  return Math.max(1, Math.min(cores - 1, Math.floor(poolSize / 2)));
}

function saltText(cost: number, salt: string): string {
  return `$2a$${String(cost).padStart(2, '0')}$${salt}`;
}
