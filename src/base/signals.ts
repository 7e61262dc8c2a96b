/** Helpers for abort signals that live much longer than the work they cancel. */

import { allowManyListeners } from './host.ts';

/**
 * Runs `work` with a signal that aborts when any of `sources` does, and then stops listening to
 * them. For repeated work, prefer it to `AbortSignal.any`, whose signal stays in memory while it
 * has a listener and no source has aborted.
 */
export async function withAnySignal<T>(
  sources: readonly AbortSignal[],
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const combined = new AbortController();
  const abort = (): void => combined.abort(sources.find(({ aborted }) => aborted)?.reason);
  for (const source of sources) {
    allowManyListeners(source);
    source.addEventListener('abort', abort);
    if (source.aborted) abort();
  }
  try {
    return await work(combined.signal);
  } finally {
    for (const source of sources) source.removeEventListener('abort', abort);
  }
}

/** Settles as `promise` does, or rejects with the signal's reason. The work itself continues. */
export function orAborted<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal.reason);
    if (signal.aborted) abort();
    signal.addEventListener('abort', abort, { once: true });
    promise.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort));
  });
}
