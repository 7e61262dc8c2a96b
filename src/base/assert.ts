/**
 * Assertions stay enabled in production. A failed one is a bug: in the replica it stops the member,
 * and elsewhere the error boundary (`boundary.ts`) fails only the current call.
 */

export class AssertionError extends Error {
  override readonly name = 'AssertionError';
}

/**
 * Throws unless `condition` holds. Pass a literal `message`, because building a string on every
 * call costs more than the check.
 */
export function assert(condition: boolean, message: string): asserts condition {
  if (!condition) throw new AssertionError(message);
}

export function must<T>(value: T | null | undefined, message: string): T {
  if (value === null || value === undefined) throw new AssertionError(message);
  return value;
}

/** For the default case of an exhaustive switch: a missing case is a compile error. */
export function unreachable(value: never): never {
  throw new AssertionError(`unreachable: ${String(value)}`);
}
