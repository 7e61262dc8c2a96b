/** The kit's warnings, which appear whether or not the server logs. */

import { isMainThread } from 'node:worker_threads';
import { STDERR, standardQueue } from '../../log/streams.ts';

type Warn = (code: string, text: string) => void;

let relay: Warn | undefined;

/** From now on, passes the warnings of this thread to `send`. */
export function relayWarnings(send: Warn): void {
  relay = send;
}

/** Emits a warning. A worker thread writes to stderr itself, as the main thread may be blocked. */
export function warn(code: string, text: string): void {
  if (relay !== undefined) relay(code, text);
  else if (isMainThread) process.emitWarning(text, { code });
  else standardQueue(STDERR).write(Buffer.from(`[${code}] Warning: ${text}\n`), () => undefined);
}

/**
 * The codes of hints: warnings that a test may have missed something. They rest on a guess about
 * the client, so no fixture turns them into errors.
 */
export const HINTS = ['ETCD_NODE_SKIPPED_OUTAGE', 'ETCD_NODE_BUSY_CLIENT'] as const;
