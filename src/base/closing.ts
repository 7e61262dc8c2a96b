/** Lets `await using` and `AsyncDisposableStack` close a file, an engine or a view. */

interface Closable {
  close(): Promise<void>;
}

/**
 * Returns `resource`, which is now closed when it is disposed. Code that reacts to the errors of
 * such a block must look through a `SuppressedError`, with `firstError` or `errorCode`.
 */
export function closing<T extends Closable>(resource: T): T & AsyncDisposable {
  return Object.assign(resource, { [Symbol.asyncDispose]: () => resource.close() });
}
