/**
 * Notices that `force-new-cluster` has been taken out of the configuration file of a running
 * member. If the setting is there again at the next start, that start is a second recovery.
 */

import type { Settings } from '../config/flags.ts';
import type { Log } from '../log/log.ts';
import { memberClock } from '../platform/clock.ts';
import { systemDisk } from '../platform/disk.ts';
import { clearMarker } from '../replica/data-loss/markers.ts';

const INTERVAL_MS = 500;

/** `reread` returns the settings with which the member would start now, or `null` if it would not. */
export function watchForcedSetting(
  config: Settings,
  reread: () => Settings | null,
  log: Log,
): void {
  let wasOut = false;
  const stop = memberClock.every(INTERVAL_MS, () => {
    const now = reread();
    const isOut = now?.dataDir === config.dataDir && !now.forceNewCluster;
    // A single reading may be of a file that is half written.
    const hasStayedOut = isOut && wasOut;
    wasOut = isOut;
    if (!hasStayedOut) return;
    stop();
    clearMarker({ disk: systemDisk, config }, 'forced').then(
      () => log.info('force-new-cluster was taken out of the configuration file'),
      (error: unknown) => log.warn('failed to delete member/forced', { error: String(error) }),
    );
  });
}
