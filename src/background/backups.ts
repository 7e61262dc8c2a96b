/**
 * Scheduled backups. A failure is logged, counted and retried, and never stops the member.
 *
 * Invariant: a backup is deleted only after a newer one has been verified and synced.
 */

import { randomBytes } from 'node:crypto';
import { errorMessage, errors } from '../base/errors.ts';
import { type Clock, type Disk, type Engine, pause } from '../base/ports.ts';
import { hexId } from '../base/types.ts';
import { AlarmType } from '../codec/gen/etcdserverpb.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import { goDuration } from '../go-forms/duration.ts';
import type { Log } from '../log/log.ts';
import type { BackupMetrics } from '../metrics/backup-families.ts';
import { systemClock } from '../platform/clock.ts';
import type { ReplicaReads, ReplicaStorage } from '../replica/roles.ts';
import { BackupDirectory } from './backup-directory.ts';
import { type BackupJobs, backupJobs } from './backup-jobs.ts';

export interface BackupOptions {
  readonly config: Settings;
  readonly clock: Clock;
  readonly log: Log;
  /** The disk with the member's data directory. Backup files are not written through it. */
  readonly disk: Disk;
  readonly inMemory: boolean;
  readonly engine: Engine;
  readonly replica: Pick<
    ReplicaReads & ReplicaStorage,
    'memberId' | 'isInDoubt' | 'view' | 'readBarrier' | 'flush'
  >;
  readonly isDamaged: () => boolean;
  readonly metrics: BackupMetrics;
}

const RETRY_MS = 60_000;
/** Limit: how long `close` waits, so that a hung backup directory blocks no shutdown or repair. */
const CLOSE_MS_MAX = 2000;

export class Backups {
  readonly #options: BackupOptions;
  readonly #stop = new AbortController();
  readonly #jobs: BackupJobs;
  #directory: BackupDirectory | null = null;
  #dueMs = Number.NEGATIVE_INFINITY;
  /** When the newest good backup was taken, on the monotonic clock. */
  #succeededMs: number | null = null;
  #running: Promise<void> | null = null;

  constructor(options: BackupOptions) {
    this.#options = options;
    this.#jobs = backupJobs(options.engine, this.#stop.signal);
    const { config, metrics } = options;
    if (config.extBackupDir === '') {
      this.#dueMs = Number.POSITIVE_INFINITY;
      return;
    }
    metrics.interval.with({}).set(config.extBackupInterval / 1000);
    metrics.lastSuccess.with({});
    metrics.failures.with({});
  }

  /** Starts a backup if one is due at the monotonic time `nowMs`, and waits for it to finish. */
  async tick(nowMs: number): Promise<void> {
    this.#followClock();
    if (nowMs < this.#dueMs || this.#running !== null || this.#stop.signal.aborted) return;
    // Skip backups until a new cluster has started and set its cluster version.
    if (this.#options.replica.view().clusterVersion === '') return;
    this.#running = this.#run(nowMs).finally(() => {
      this.#running = null;
    });
    await this.#running;
  }

  async close(): Promise<void> {
    this.#stop.abort(errors.stopped);
    if (this.#running === null) return;
    const waited = new AbortController();
    await Promise.race([this.#running, pause(systemClock, CLOSE_MS_MAX, waited.signal)]);
    waited.abort();
  }

  /**
   * If the wall clock is set back, shifts the last-success timestamp too, so that the backup's age
   * in the metrics stays correct.
   */
  #followClock(): void {
    if (this.#succeededMs === null) return;
    const { clock, metrics } = this.#options;
    const seconds = Math.ceil((clock.now() - (clock.monotonic() - this.#succeededMs)) / 1000);
    const gauge = metrics.lastSuccess.with({});
    if (seconds < gauge.value) gauge.set(seconds);
  }

  async #run(nowMs: number): Promise<void> {
    const { config, clock, log, metrics } = this.#options;
    const { extBackupDir: dir, extBackupInterval: intervalMs } = config;
    try {
      this.#directory ??= await this.#resume(nowMs);
      if (nowMs < this.#dueMs) return;
      this.#dueMs = nowMs + intervalMs;
      await this.#backUp(this.#directory);
    } catch (error) {
      if (this.#stop.signal.aborted) return;
      this.#dueMs = clock.monotonic() + Math.min(intervalMs, RETRY_MS);
      metrics.failures.with({}).inc();
      log.error('backup failed', { dir, error: errorMessage(error) });
    }
  }

  /**
   * Schedules the next backup relative to the newest backup file, if that file is intact. A restart
   * then neither delays a backup nor causes an extra one.
   */
  async #resume(nowMs: number): Promise<BackupDirectory> {
    const { config, clock, disk, replica, metrics } = this.#options;
    const id = await backupId(disk, effective(config).memberDir);
    const directory = new BackupDirectory(config.extBackupDir, `${hexId(replica.memberId)}-${id}`);
    const newest = (await directory.list()).at(-1);
    // Ignore a backup dated in the future: the clock was set back, so the backup's age is unknown.
    const isDated = newest !== undefined && newest.takenMs <= clock.now();
    if (isDated && (await this.#jobs.isIntact(newest.path))) {
      metrics.lastSuccess.with({}).set(newest.takenMs / 1000);
      this.#succeededMs = clock.monotonic() - (clock.now() - newest.takenMs);
      this.#dueMs = nowMs + config.extBackupInterval - (clock.now() - newest.takenMs);
    }
    return directory;
  }

  async #backUp(directory: BackupDirectory): Promise<void> {
    const { config, clock, log, replica, metrics } = this.#options;
    const beganMs = clock.monotonic();
    const { path, takenMs } = await directory.add(clock.now(), async (part) => {
      // Confirm that the data is current, so that a partitioned member does not replace good
      // backups with stale ones.
      await replica.readBarrier().catch((cause: Error) => {
        throw new Error(`cannot confirm that the member is current: ${cause.message}`, { cause });
      });
      await this.#write(part);
    });
    metrics.lastSuccess.with({}).set(takenMs / 1000);
    this.#succeededMs = beganMs;
    log.info('saved backup', { path, took: goDuration(clock.monotonic() - beganMs) });
    const { v2, members } = replica.view();
    if (config.enableV2 && (v2?.missedUpTo ?? 0) > 0 && members.list().length > 1) {
      log.warn('the backup lacks any v2 data that other members have: this one may have missed it');
    }
    const failed = (error: unknown): void =>
      log.warn('failed to delete an old backup', { error: errorMessage(error) });
    await directory.prune(config.extBackupRetention, failed).catch(failed);
  }

  async #write(path: string): Promise<void> {
    const { config, inMemory, replica } = this.#options;
    const { snapDir, walDir } = effective(config);
    this.#checkHealth();
    await replica.flush();
    await this.#jobs.write(path, inMemory ? [] : [snapDir, walDir]);
    this.#checkHealth();
  }

  #checkHealth(): void {
    const { replica, isDamaged } = this.#options;
    this.#stop.signal.throwIfAborted();
    if (isDamaged()) throw new Error('the backend is damaged');
    if (replica.isInDoubt) throw new Error("the member's keys may differ from the cluster's");
    const alarms = replica.view().alarms.list(AlarmType.CORRUPT);
    // etcd: the alarm has member ID 0 if no majority of the members agrees on a hash.
    if (alarms.some(({ memberId }) => memberId === replica.memberId || memberId === 0n)) {
      throw new Error('the member has a CORRUPT alarm');
    }
  }
}

/**
 * Returns the random ID that marks this data directory's backups, creating it on first use. The
 * member ID is not enough: clusters with the same peer URLs share member IDs, and a member that
 * restarts empty would rotate out its good backups.
 */
async function backupId(disk: Disk, memberDir: string): Promise<string> {
  for (const name of await disk.list(memberDir)) {
    const [, id] = /^backup-id-([0-9a-f]{8})$/.exec(name) ?? [];
    if (id !== undefined) return id;
  }
  const id = randomBytes(4).toString('hex');
  await (await disk.open(`${memberDir}/backup-id-${id}`, 'create')).close();
  await disk.syncDir(memberDir);
  return id;
}
