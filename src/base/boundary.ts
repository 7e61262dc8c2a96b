/**
 * The error boundary for unexpected exceptions. An exception in a client request or a background
 * task fails only that request or task. It is logged with its stack and counted in
 * `etcd_ext_unexpected_errors_total`.
 *
 * The replica does not use the boundary: it stops the member when the disk fails or an entry cannot
 * be applied.
 */

import { EtcdError, errors, firstError } from './errors.ts';

/** A logged error and its stack are truncated to this many characters. */
const TEXT_LENGTH_MAX = 8192;

interface ErrorLog {
  error(msg: string, fields: { readonly where: string; readonly error: string }): void;
}

export class Boundary {
  readonly #log: ErrorLog;
  readonly #counts = new Map<string, number>();

  constructor(log: ErrorLog) {
    this.#log = log;
  }

  /** The number of unexpected exceptions for each `where` label. */
  get counts(): ReadonlyMap<string, number> {
    return this.#counts;
  }

  /** Logs and counts an exception. `where` must be a fixed label, never client input. */
  report(where: string, error: unknown): void {
    this.#counts.set(where, (this.#counts.get(where) ?? 0) + 1);
    this.#log.error('unexpected error', { where, error: textOf(firstError(error)) });
  }

  /** Returns an `EtcdError` unchanged. Reports any other error and returns `errors.internal`. */
  toClientError(where: string, thrown: unknown): EtcdError {
    const error = firstError(thrown);
    if (error instanceof EtcdError) return error;
    this.report(where, error);
    return errors.internal;
  }

  /** Runs `work` and reports an exception or a rejection. Returns `null` if `work` throws. */
  run<T>(where: string, work: () => T): T | null {
    try {
      const running = work();
      if (running instanceof Promise) running.catch((error: unknown) => this.report(where, error));
      return running;
    } catch (error) {
      this.report(where, error);
      return null;
    }
  }

  /**
   * Returns a function that runs all non-null `tasks`. It reports a failure under the task's key.
   */
  all<T>(tasks: Readonly<Record<string, ((input: T) => unknown) | null>>): (input: T) => void {
    const present = Object.entries(tasks).flatMap(([where, work]) =>
      work ? { work, report: (error: unknown) => this.report(where, error) } : [],
    );
    return (input) => {
      for (const { work, report } of present) {
        try {
          const running = work(input);
          if (running instanceof Promise) running.catch(report);
        } catch (error) {
          report(error);
        }
      }
    };
  }

  /** Runs `work` for an RPC. If it throws or rejects, `fail` gets the error to send the client. */
  call(where: string, work: () => unknown, fail: (error: EtcdError) => void): void {
    const failed = (error: unknown): void => {
      const told = this.toClientError(where, error);
      this.run(where, () => fail(told));
    };
    try {
      const running = work();
      if (running instanceof Promise) running.catch(failed);
    } catch (error) {
      failed(error);
    }
  }

  /** Wraps the methods of `observer` so that their exceptions are reported instead of thrown. */
  observer<T extends object>(where: string, observer: T): T {
    const guarded = Object.entries(observer).map(([name, value]) => {
      if (typeof value !== 'function') return [name, value];
      const observe = (...told: unknown[]): void => {
        try {
          value.apply(observer, told);
        } catch (error) {
          this.report(where, error);
        }
      };
      return [name, observe];
    });
    return Object.fromEntries(guarded) as T;
  }
}

function textOf(error: unknown): string {
  const text = Error.isError(error) ? (error.stack ?? error.message) : String(error);
  return text.slice(0, TEXT_LENGTH_MAX);
}
