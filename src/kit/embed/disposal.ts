/** Keeps a test's own error visible when `await using` wraps it together with the kit's verdict. */

import { UnhitFaultError } from './unhit-fault-error.ts';

/**
 * Rethrows the error of a disposal. If the block has failed too, the language throws a
 * `SuppressedError`, of which Jest and Vitest print neither part. A disposal sees neither that error
 * nor the block's, so both can be shown only through a `cause` that the wrapper inherits.
 */
export function rethrowVisibly(error: unknown): never {
  if (error instanceof UnhitFaultError) {
    Reflect.defineProperty(SuppressedError.prototype, 'cause', VERDICT_AS_CAUSE);
  }
  throw error;
}

/** Gives the verdict, whose own cause is the block's error. Other wrappers still have no cause. */
const VERDICT_AS_CAUSE: PropertyDescriptor & ThisType<SuppressedError> = {
  configurable: true,
  get(): unknown {
    if (!(this.error instanceof UnhitFaultError)) return undefined;
    return Object.assign(this.error, { cause: this.suppressed });
  },
  set(value: unknown): void {
    Reflect.defineProperty(this, 'cause', { value, writable: true, configurable: true });
  },
};
