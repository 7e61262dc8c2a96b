/**
 * What a member with a damaged backend does before it stops for a rebuild. It keeps serving its
 * intact keys while it fetches damaged values from peers, or waits until a rebuild could succeed.
 * It must not stop sooner, because it may be unable to open the damaged backend again.
 */

import { type Clock, type Disk, pause } from '../../base/ports.ts';
import { hexId } from '../../base/types.ts';
import type { Settings } from '../../config/flags.ts';
import { effective } from '../../config/start.ts';
import type { Log } from '../../log/log.ts';
import type { RepairMetrics } from '../../metrics/repair-families.ts';
import type { OnlineRepair } from '../../repair/online-repair.ts';
import { walReach } from '../../repair/wal-reach.ts';
import type { BootstrapError } from '../../replica/bootstrap/bootstrap-error.ts';
import type { ReplicaPeers, ReplicaStorage } from '../../replica/roles.ts';
import { adviceFor } from './advice.ts';
import { NO_SOURCE, unrepairable } from './rebuild.ts';

export interface WhileServingOptions {
  readonly config: Settings;
  readonly clock: Clock;
  readonly disk: Disk;
  readonly log: Log;
  readonly metrics: RepairMetrics;
  /** Aborted when the member is closed. */
  readonly stopping: AbortController;
}

interface DamagedIncarnation {
  readonly replica: Pick<ReplicaPeers & ReplicaStorage, 'stopping' | 'view' | 'peers' | 'wal'>;
  readonly damage: Error;
  /**
   * Replaces stored values that have become unreadable with copies from peers, while the member
   * keeps serving. It is `null` if this kind of backend does not support that. With `null`, the
   * member stops to rebuild the whole backend as soon as any peer is connected.
   */
  readonly onlineRepair: OnlineRepair | null;
  /**
   * Why the last attempt to build a new backend in place of this damaged one failed, or `null` if
   * no attempt has failed.
   */
  readonly rebuildError: BootstrapError | null;
}

/**
 * If stored values have become unreadable and no peer could supply a copy, the peers are asked
 * again at this interval.
 */
export const ONLINE_REPAIR_INTERVAL_MS = 1000;
/** How often the damage to the backend is logged again while no peer can supply the lost data. */
const REMINDER_MS = 60_000;

/**
 * Tries to repair a damaged backend while the member keeps serving, by replacing its unreadable
 * values with copies from peers. Resolves with true once the damage is gone. Resolves with false if
 * the replica has stopped, or once the member should stop and rebuild the whole backend because a
 * peer or the WAL can supply the data. Rejects if the member is closed.
 */
export async function repairWhileServing(
  { config, clock, disk, log, metrics, stopping }: WhileServingOptions,
  { replica, damage, onlineRepair, rebuildError }: DamagedIncarnation,
): Promise<boolean> {
  const signal = AbortSignal.any([stopping.signal, replica.stopping]);
  const hasPeer = (): boolean =>
    replica
      .view()
      .members.list()
      .some(({ id }) => replica.peers.activeSinceMs(id) !== null);
  const hasWholeWal = (): Promise<boolean> =>
    walReach(disk, effective(config).walDir, replica.wal)(0, signal);
  let remindMs = Number.NEGATIVE_INFINITY;
  try {
    for (let isFirst = true; ; isFirst = false) {
      signal.throwIfAborted();
      const outcome = (await onlineRepair?.attempt(signal)) ?? (hasPeer() ? 'rebuild' : 'waiting');
      if (outcome === 'mended') break;
      if (outcome === 'rebuild') return false;
      // A WAL that still has its first entry allows the whole backend to be rebuilt without peers,
      // unless that has been tried and has failed. One check is enough, because purged entries
      // never come back.
      if (isFirst && rebuildError === null && (await hasWholeWal())) return false;
      if (outcome === 'waiting' && clock.monotonic() >= remindMs) {
        remindMs = clock.monotonic() + REMINDER_MS;
        const diverged = [...(onlineRepair?.diverged ?? [])].map(hexId).join() || undefined;
        const { message } = rebuildError ?? unrepairable(damage, NO_SOURCE);
        log.error('backend is damaged', {
          error: message,
          advice: adviceFor(damage),
          'diverged-peers': diverged,
        });
      }
      await pause(
        clock,
        onlineRepair === null ? config.heartbeatInterval : ONLINE_REPAIR_INTERVAL_MS,
        signal,
      );
    }
  } catch (error) {
    stopping.signal.throwIfAborted();
    if (signal.aborted) return false;
    throw error;
  }
  const values = onlineRepair?.replaced ?? 0;
  if (values === 0) log.warn('the damaged values are no longer needed');
  else {
    const evidence = ['the checksums stored in the backend'];
    log.warn('replaced damaged values', { source: 'peer', values, evidence });
    metrics.repairs.with({ source: 'peer' }).inc();
  }
  return true;
}
