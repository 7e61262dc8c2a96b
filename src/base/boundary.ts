/**
 * Where an exception ends that nobody expected. What a client sends, and what a member does beside
 * applying its log, can fail its own call or its own run and nothing else: the exception is told in
 * the log with its stack, counted (`etcd_ext_unexpected_errors_total`), and over.
 *
 * Only the replica ends a member, when the disk fails or an entry cannot be applied; nothing that
 * it does passes here.
 */

import { EtcdError, errors } from './errors.ts';

/** Characters of an error and its stack in the log. */
const TEXT_LENGTH_MAX = 8192;

/** The one line that it writes. */
interface ErrorLog {
  error(msg: string, fields: { readonly where: string; readonly error: string }): void;
}

export class Boundary {
  readonly #log: ErrorLog;
  readonly #counts = new Map<string, number>();

  constructor(log: ErrorLog) {
    this.#log = log;
  }

  /** How many exceptions were met, by what met them. */
  get counts(): ReadonlyMap<string, number> {
    return this.#counts;
  }

  /** `where` is a name out of the program, never anything that a client has sent. */
  met(where: string, error: unknown): void {
    this.#counts.set(where, (this.#counts.get(where) ?? 0) + 1);
    this.#log.error('unexpected error', { where, error: textOf(error) });
  }

  /** What a client is told: an expected error as it is, anything else as `errors.internal`. */
  answerTo(where: string, error: unknown): EtcdError {
    if (error instanceof EtcdError) return error;
    this.met(where, error);
    return errors.internal;
  }

  /** Runs what nobody waits for, also when it is asynchronous; `null` when it has thrown. */
  run<T>(where: string, work: () => T): T | null {
    try {
      const running = work();
      if (running instanceof Promise) running.catch((error: unknown) => this.met(where, error));
      return running;
    } catch (error) {
      this.met(where, error);
      return null;
    }
  }

  /** Runs a part of a call; `fail` hears why it has failed. */
  call(where: string, work: () => unknown, fail: (error: EtcdError) => void): void {
    const failed = (error: unknown): void => {
      const told = this.answerTo(where, error);
      this.run(where, () => fail(told));
    };
    try {
      const running = work();
      if (running instanceof Promise) running.catch(failed);
    } catch (error) {
      failed(error);
    }
  }

  /** The same observer, none of whose functions fails: watching must not change what is watched. */
  observer<T extends object>(where: string, observer: T): T {
    const guarded = Object.entries(observer).map(([name, value]) => {
      if (typeof value !== 'function') return [name, value];
      const observe = (...told: unknown[]): void => {
        try {
          value.apply(observer, told);
        } catch (error) {
          this.met(where, error);
        }
      };
      return [name, observe];
    });
    return Object.fromEntries(guarded) as T;
  }
}

function textOf(error: unknown): string {
  const text = error instanceof Error ? (error.stack ?? error.message) : String(error);
  return text.slice(0, TEXT_LENGTH_MAX);
}
