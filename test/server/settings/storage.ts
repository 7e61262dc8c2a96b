// The settings of the WAL, the backend, compaction and backups.
import fs from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, vi } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import type { Etcd } from '../../../src/index.ts';
import { startEtcd } from '../../support/kit.ts';
import { mustPost, post } from '../../support/post.ts';
import { poll, until } from '../../support/until.ts';
import {
  effect,
  mediumEffect,
  noEffect,
  type Observer,
  realTimeEffect,
  type Table,
  testedIn,
} from './entry.ts';
import { logs, metric, newDirectory, onMember, outcomeOf, overwrite } from './members.ts';

const MIB = 2 ** 20;
const QUOTA = { quotaBackendBytes: MIB };
const BACKUPS = testedIn(
  'src/background/backups.medium.test.ts',
  'members can share a backup directory, and a partitioned member takes no new backup',
);

function changedLimits(changes: Partial<Record<keyof typeof limits, number>>): Disposable {
  const before = { ...limits };
  Object.assign(limits, changes);
  return { [Symbol.dispose]: () => void Object.assign(limits, before) };
}

function countFiles(directory: string, suffix: string): number {
  const names = fs.readdirSync(directory, { recursive: true, encoding: 'utf8' });
  return names.filter((name) => name.endsWith(suffix)).length;
}

/** The effect of a setting that chooses the directory for the files that end in `suffix`. */
function placesFiles(suffix: string, memory = false) {
  const directories = [newDirectory(), newDirectory()];
  const observe: Observer = async (setting) => {
    const unused = directories.filter((directory) => countFiles(directory, suffix) === 0);
    const options = { memory, dataDir: newDirectory(), unsafeNoFsync: true, ...setting };
    await using _etcd = await startEtcd(options);
    return await until('a file', () => unused.find((one) => countFiles(one, suffix) > 0));
  };
  const [first, second] = directories;
  return effect(observe, [first, first], [second, second]);
}

const syncsOnEventLoop: Observer = async (setting) => {
  // With these limits, every disk counts as fast and every load as heavy.
  using _limits = changedLimits({ walLoopSyncMsMax: Infinity, walLoopSyncIntervalMsMax: Infinity });
  await using etcd = await startEtcd({ dataDir: newDirectory(), ...setting });
  const sync = vi.spyOn(fs, 'fdatasyncSync');
  try {
    await overwrite(etcd, 3);
    return sync.mock.calls.length > 0;
  } finally {
    sync.mockRestore();
  }
};

async function compactAll(etcd: Etcd, physical = true): Promise<void> {
  const { header } = await mustPost(etcd, 'maintenance/status');
  await mustPost(etcd, 'kv/compaction', { revision: header.revision, physical });
}

const keepsHistoryFor = (duration: string) => async (etcd: Etcd) => {
  await overwrite(etcd, 4);
  await etcd.advance(duration);
  return (await post(etcd, 'kv/range', { key: btoa('key'), revision: 2 })).ok;
};

export const storageSettings = {
  'data-dir': placesFiles('FORMAT'),
  'wal-dir': placesFiles('.wal'),
  'unsafe-no-fsync': effect(syncsOnEventLoop, [false, true], [true, false]),
  'ext-wal-sync-in-pool': mediumEffect(syncsOnEventLoop, [false, true], [true, false]),
  'snapshot-count': mediumEffect(
    logs('saved snapshot to disk', (etcd) => overwrite(etcd, 10).then(() => etcd.advance('2s'))),
    [8, true],
    [30, false],
  ),
  'max-wals': mediumEffect(
    async (setting) => {
      using _limits = changedLimits({ walSegmentBytes: 8192 });
      const dataDir = newDirectory();
      const options = { dataDir, unsafeNoFsync: true, snapshotCount: 1, ...setting };
      await using etcd = await startEtcd(options);
      await overwrite(etcd, 8, 8192);
      await overwrite(etcd, 3);
      await etcd.close();
      return countFiles(dataDir, '.wal');
    },
    [3, 3],
    [6, 6],
  ),
  'max-snapshots': noEffect('A snapshot is a record in the WAL, so no snapshot files accumulate.'),
  'backend-batch-interval': noEffect("It tunes bbolt's transactions, and the backend is LevelDB."),
  'backend-batch-limit': noEffect("It tunes bbolt's transactions, and the backend is LevelDB."),
  'backend-bbolt-freelist-type': noEffect('The backend is LevelDB, which has no freelist.'),
  'memory-mlock': noEffect('Node cannot lock memory.'),
  'v2-deprecation': noEffect('The default is enforced, and only --enable-v2 controls the v2 API.'),

  'auto-compaction-retention': effect(
    onMember(keepsHistoryFor('10s')),
    ['3s', false],
    ['12s', true],
    ['0', true],
  ),
  'auto-compaction-mode': mediumEffect(
    onMember(keepsHistoryFor('310s'), { autoCompactionRetention: '1' }),
    ['revision', false],
    ['periodic', true],
  ),
  'compaction-batch-limit': mediumEffect(
    onMember(async (etcd) => {
      await overwrite(etcd, 8);
      await compactAll(etcd);
      return metric(etcd, 'etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds_count');
    }),
    [3, 3],
    [5, 2],
  ),
  'compaction-sleep-interval': mediumEffect(
    logs(
      'finished scheduled compaction',
      async (etcd) => {
        await overwrite(etcd, 8);
        await compactAll(etcd, false);
        await etcd.advance('10s');
      },
      { compactionBatchLimit: 3 },
    ),
    ['1s', true],
    ['1m', false],
  ),
  'bootstrap-defrag-threshold-megabytes': mediumEffect(
    onMember(async (etcd) => {
      await overwrite(etcd, 4, MIB / 2);
      await compactAll(etcd);
      await etcd.restart();
      return (await mustPost(etcd, 'maintenance/status')).dbSize < MIB;
    }),
    [1, true],
    [2, false],
  ),

  'quota-backend-bytes': effect(
    onMember((etcd) => outcomeOf(overwrite(etcd, 3, MIB / 2))),
    [MIB, expect.stringContaining('database space exceeded')],
    [2 * MIB, 'ok'],
  ),
  'ext-space-warning-percent': mediumEffect(
    logs(
      'database size is near the quota',
      (etcd) => overwrite(etcd, 1, MIB / 2).then(() => etcd.advance('2s')),
      QUOTA,
    ),
    [40, true],
    [60, false],
  ),
  'ext-space-alarm-clear-percent': mediumEffect(
    onMember(async (etcd) => {
      await expect(overwrite(etcd, 3, MIB / 2)).rejects.toThrow('database space exceeded');
      await compactAll(etcd);
      await etcd.advance('3s');
      return outcomeOf(overwrite(etcd, 1));
    }, QUOTA),
    [40, expect.stringContaining('database space exceeded')],
    [60, 'ok'],
  ),

  'ext-scrub-interval': realTimeEffect(
    async (setting) => {
      await using etcd = await startEtcd({ dataDir: newDirectory(), ...setting });
      const hasScrubbed = async () =>
        (await metric(etcd, 'etcd_ext_storage_last_scrub_timestamp_seconds')) > 0;
      return (await poll(hasScrubbed, 15_000, () => sleep(500))) ?? false;
    },
    ['1s', true],
    ['1m', false],
  ),
  'ext-backup-dir': placesFiles('.db', true),
  'ext-backup-interval': BACKUPS,
  'ext-backup-retention': BACKUPS,
} satisfies Partial<Table>;
