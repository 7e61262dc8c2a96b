// Collects the kit's warnings during one test, instead of printing them.
import { onTestFinished, vi } from 'vitest';

/** Returns a function that lists the texts of the warnings with this code so far. */
export function spyOnWarnings(code: string): () => unknown[] {
  const emit = vi.spyOn(process, 'emitWarning').mockReturnValue();
  onTestFinished(() => emit.mockRestore());
  return () =>
    emit.mock.calls.filter(([, options]) => Object(options).code === code).map(([text]) => text);
}
