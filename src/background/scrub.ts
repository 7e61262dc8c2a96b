/** Verifies the backend and the WAL in the background, to find damage before a client does. */

import { EtcdError } from '../base/errors.ts';
import { type Clock, type Disk, pause } from '../base/ports.ts';
import { Periodic } from '../cluster/periodic.ts';
import { AlarmAction, AlarmType } from '../codec/gen/etcdserverpb.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import type { RepairMetrics } from '../metrics/repair-families.ts';
import type { ReplicaStorage, ReplicaWrites } from '../replica/roles.ts';
import { isCorrupt } from '../storage/errors.ts';
import type { RepairableEngine } from '../storage/repairable.ts';
import { scanSegment } from '../wal/scan.ts';
import { WalCorruptError } from '../wal/segment.ts';

interface ScrubOptions {
  readonly config: Settings;
  readonly clock: Clock;
  readonly disk: Disk;
  readonly engine: RepairableEngine;
  readonly replica: ReplicaWrites & ReplicaStorage;
  readonly log: Log;
  readonly metrics: RepairMetrics;
}

type Pace = (bytes: number) => Promise<void>;

const DEFAULT_INTERVAL_MS = 3_600_000;
const BYTES_PER_MS = (8 * 1024 * 1024) / 1000;
const PAUSE_MS_MIN = 20;

export function createScrub(options: ScrubOptions): Periodic {
  const { config, clock, engine, metrics } = options;
  const retired = new Set<string>();
  return new Periodic({
    intervalMs: Math.max(0, config.extScrubInterval || DEFAULT_INTERVAL_MS),
    async run(signal) {
      const pace = pacer(options, signal);
      try {
        await engine.scrub(pace);
        await engine.completeDigests?.(pace);
        await scrubWal(options, retired, pace);
        metrics.lastScrub.set(clock.now() / 1000);
      } catch (error) {
        // Two errors need no handling here. The engine reports corruption itself, and the next
        // scrub retries a proposal that failed, for example for lack of a quorum.
        if (!isCorrupt(error) && !(error instanceof EtcdError)) throw error;
      }
    },
  });
}

function pacer({ clock, metrics }: ScrubOptions, signal: AbortSignal): Pace {
  let owedMs = 0;
  return async (bytes) => {
    metrics.scrubbedBytes.inc(bytes);
    owedMs += bytes / BYTES_PER_MS;
    if (owedMs >= PAUSE_MS_MIN) {
      await pause(clock, Math.ceil(owedMs), signal);
      owedMs = 0;
    }
    signal.throwIfAborted();
  };
}

async function scrubWal(options: ScrubOptions, retired: Set<string>, pace: Pace): Promise<void> {
  const { config, disk, replica, log, metrics } = options;
  const { walDir } = effective(config);
  const isKept = (file: string): boolean =>
    replica.wal.extents().some((kept) => kept.file === file);
  for (const { file, end } of replica.wal.extents()) {
    if (retired.has(file)) continue;
    const path = `${walDir}/${file}`;
    try {
      for await (const records of scanSegment(disk, path, end)) {
        await pace(records.reduce((bytes, { data }) => bytes + data.length, 0));
      }
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      if (!(error instanceof WalCorruptError) && code !== 'ENOENT' && code !== 'EIO') throw error;
      if (!isKept(file)) continue;
      metrics.corruptions.with({ part: 'wal' }).inc();
      log.warn('WAL segment is damaged; starting a new one', { path, error: message });
      await retireSegments(replica);
      retired.add(file);
      log.warn('the damaged WAL segment is no longer needed for a restart', { path });
    }
  }
}

/**
 * Makes the existing WAL segments unnecessary for a restart, by starting a new segment with an
 * entry and a snapshot record. Nothing is lost, as a running member has all of its WAL's state.
 */
async function retireSegments(replica: ReplicaWrites & ReplicaStorage): Promise<void> {
  const noop = { action: AlarmAction.GET, memberId: replica.memberId, alarm: AlarmType.NONE };
  replica.wal.endSegment();
  // The first entry closes the old segment, and the second goes into the new one.
  await replica.propose('alarm', noop);
  await replica.propose('alarm', noop);
  await replica.saveSnapshotRecord();
}
