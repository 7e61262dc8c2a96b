/** Logs etcd's warning when the process is close to its file descriptor limit. */

import type { Log } from '../log/log.ts';

/** The interval between checks. The first check runs at startup. */
export const FD_CHECK_INTERVAL_MS = 600_000;

interface OpenFiles {
  /** `used` and `limit` return `null` if the operating system does not report the number. */
  readonly used: () => number | null;
  readonly limit: () => number | null;
}

export function checkFileDescriptors({ used, limit }: OpenFiles, log: Log): void {
  const open = used();
  const most = limit();
  if (open === null || most === null) return;
  // etcd: 80%, with integer division.
  if (open < Math.floor(most / 5) * 4) return;
  log.warn('80% of file descriptors are used', { used: open, limit: most });
}
