/** The kit's warnings, which appear whether or not the server logs. */

import { isMainThread } from 'node:worker_threads';
import { STDERR, standardQueue } from '../../log/streams.ts';

/** A worker writes to stderr itself: Node's warning would wait for a blocked main thread. */
export function warn(code: string, text: string): void {
  if (isMainThread) process.emitWarning(text, { code });
  else standardQueue(STDERR).write(Buffer.from(`[${code}] Warning: ${text}\n`), () => undefined);
}
