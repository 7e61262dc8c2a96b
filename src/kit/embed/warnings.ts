/** The kit's warnings, which appear whether or not the server logs. */

import { isMainThread } from 'node:worker_threads';
import { STDERR, standardQueue } from '../../log/streams.ts';

/** Emits a warning. A worker thread writes to stderr itself, as the main thread may be blocked. */
export function warn(code: string, text: string): void {
  if (isMainThread) process.emitWarning(text, { code });
  else standardQueue(STDERR).write(Buffer.from(`[${code}] Warning: ${text}\n`), () => undefined);
}

/**
 * The codes of hints: warnings that a test may have missed something. They rest on a guess about
 * the client, so no fixture turns them into errors.
 */
export const HINTS = ['ETCD_NODE_SKIPPED_OUTAGE', 'ETCD_NODE_BUSY_CLIENT'] as const;

let hasWarnedOfDeviation = false;

/**
 * Warns, once per thread, that a call avoided an error or delay that etcd would have caused.
 * `outcome` is the text from `ETCD_OUTCOMES` that describes it.
 */
export function warnOfDeviation(method: string, outcome: string): void {
  if (hasWarnedOfDeviation) return;
  hasWarnedOfDeviation = true;
  warn(
    'ETCD_NODE_SPARED_CALL',
    `On etcd, a ${method} call would have ${outcome}. This server spared it that, so a test may ` +
      "pass here and fail on etcd. Pass behaveAs: '3.7' to meet etcd's errors, or " +
      "behaveAs: 'etcd-node' to silence this warning. The flag of dev, run and serve is --behave-as.",
  );
}
