/** Combines abort signals that live much longer than the work they cancel. */

import { allowManyListeners } from './host.ts';

/**
 * Runs `work` with a signal that is aborted when one of `sources` is, until `work` settles. Use it
 * for work that repeats: on Node 20, each `AbortSignal.any` leaves a reference in every source.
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
