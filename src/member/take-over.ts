/**
 * Converts a data directory of Go's etcd in place, keeping the member's identity. Both programs use
 * the same WAL format, so only `member/snap/db` changes, from a bbolt file to a LevelDB directory.
 * The applied state is loaded from the file, and later WAL entries are applied as on any startup.
 *
 * Invariant: the old database is moved away only when its replacement, `db.next`, is complete.
 * After a crash, startup either finds the old database and converts it again, or finds no database
 * and renames the replacement into place. The old database is kept as `db.old` until the operator
 * deletes it.
 */

import { spawnSync } from 'node:child_process';
import { statSync } from 'node:fs';
import { clusterVersionRow } from '../base/buckets.ts';
import { closing } from '../base/closing.ts';
import { errorMessage } from '../base/errors.ts';
import type { Disk, Engine, StartupObserver } from '../base/ports.ts';
import { hexId } from '../base/types.ts';
import { openBboltFile } from '../bbolt/reader.ts';
import { receivedFile } from '../codec/snappb.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import { goDuration } from '../go-forms/duration.ts';
import type { Log } from '../log/log.ts';
import { IndexBuilder } from '../mvcc/build-index.ts';
import { systemClock, yieldToLoop } from '../platform/clock.ts';
import { storedText } from '../replica/apply/position.ts';
import { BootstrapError, type PreloadedState } from '../replica/bootstrap/bootstrap.ts';
import { completeImport } from '../replica/bootstrap/from-etcd.ts';
import { replaceRows } from '../replica/snapshot/snapshot-file.ts';
import { LevelEngine } from '../storage/level-engine.ts';
import { isFileLocked } from '../storage/lock.ts';
import { RowTable } from '../storage/rows.ts';
import { v2Backend } from '../v2/backend.ts';
import { type RecoveredLog, recoverLog } from '../wal/recover.ts';
import { listSegments } from '../wal/scan.ts';
import { Wal } from '../wal/wal.ts';

/** The names of the current, replacement and previous databases in `member/snap`. */
const CURRENT = 'db';
const NEXT = 'db.next';
const OLD = 'db.old';

/**
 * Converts the database if Go's etcd wrote it. Resolves with the key index and the WAL entries that
 * the conversion read, so that startup need not read them again. The result is empty if there was
 * nothing to convert. Rejects with a `BootstrapError` if the conversion fails.
 */
export async function takeOver(
  disk: Disk,
  config: Settings,
  log: Log,
  startup?: StartupObserver,
): Promise<PreloadedState> {
  const { snapDir } = effective(config);
  await finishReplacement(disk, snapDir);
  const path = `${snapDir}/${CURRENT}`;
  if (statSync(path, { throwIfNoEntry: false })?.isFile() !== true) return {};
  log.info('taking over the data directory of Go etcd', { path });
  const since = systemClock.monotonic();
  const next = nextDatabase(snapDir);
  const made = await convertDatabase(next, disk, config, startup).catch(async (cause: unknown) => {
    await disk.remove(next);
    const reason = errorMessage(cause);
    throw new BootstrapError(
      `cannot take over ${path}: ${reason}; nothing has changed, and the etcd that made it ` +
        'still starts on it',
      { cause },
    );
  });
  if (made === null) {
    await disk.remove(path);
    log.info('the etcd database is empty; starting without it', { path });
    return {};
  }
  const { index, log: read, applied, clusterVersion } = made;
  log.info('converted the etcd database', {
    'local-member-id': hexId(read.metadata.memberId),
    'cluster-id': hexId(read.metadata.clusterId),
    'applied-index': applied,
    'last-log-index': read.snapshot.index + read.entries.length,
    took: goDuration(systemClock.monotonic() - since),
  });
  const kept = await replaceDatabase(disk, snapDir);
  log.info('took over the data directory; the old database is kept until you delete it', {
    path: kept,
  });
  if (/^3\.[45]\./.test(clusterVersion)) {
    log.warn(
      'once the last member of etcd 3.4 or 3.5 is replaced, going back takes a snapshot restore',
      {
        'cluster-version': clusterVersion,
      },
    );
  }
  return { index, log: read };
}

export function nextDatabase(snapDir: string): string {
  return `${snapDir}/${NEXT}`;
}

/**
 * Replaces the database `db` with the newly built one in `db.next`, which must be complete, and
 * returns the path to which the old database was moved. If `keepAs` is given, the old database gets
 * that name, and anything that already has the name is deleted. Otherwise it gets the first unused
 * name of `db.old`, `db.old.2` and so on, because an existing `db.old` may be an operator's copy.
 */
export async function replaceDatabase(
  disk: Disk,
  snapDir: string,
  keepAs?: string,
): Promise<string> {
  const kept = `${snapDir}/${keepAs ?? unusedName(await disk.list(snapDir))}`;
  await disk.remove(kept);
  await disk.syncDir(snapDir);
  await disk.rename(`${snapDir}/${CURRENT}`, kept);
  await disk.syncDir(snapDir);
  await finishReplacement(disk, snapDir);
  return kept;
}

function unusedName(names: readonly string[]): string {
  let name = OLD;
  for (let number = 2; names.includes(name); number++) name = `${OLD}.${number}`;
  return name;
}

/**
 * Whether there is no database to open. `db.next` is a complete replacement for `db`, which is
 * renamed into place at startup if `db` is absent. So the database is not missing if only `db.next`
 * exists. An empty `db` directory does count as missing, because it prevents that rename.
 */
export async function isDatabaseMissing(disk: Disk, snapDir: string): Promise<boolean> {
  const names = await disk.list(snapDir);
  if (!names.includes(CURRENT)) return !names.includes(NEXT);
  return (await disk.list(`${snapDir}/${CURRENT}`)).length === 0;
}

/**
 * Completes the swap of the database for a newly built one: renames `db.next` to `db` if the old
 * `db` has already been moved away.
 */
export async function finishReplacement(disk: Disk, snapDir: string): Promise<void> {
  const names = await disk.list(snapDir);
  if (names.includes(CURRENT) || !names.includes(NEXT)) return;
  await disk.rename(`${snapDir}/${NEXT}`, `${snapDir}/${CURRENT}`);
  await disk.syncDir(snapDir);
}

/** Throws if Go's etcd is using the data directory. A running etcd locks its last WAL segment. */
async function checkNotInUse(disk: Disk, config: Settings): Promise<void> {
  const { snapDir, walDir } = effective(config);
  // Check the last two segments, because etcd may be cutting a new one.
  for (const { file } of (await listSegments(disk, walDir)).slice(-2)) {
    if (await isFileLocked(`${walDir}/${file}`, snapDir)) throw new Error(IN_USE);
  }
  // Go's etcdutl locks only the database file and not the WAL, so test that lock too. Node has no
  // `flock` call, so this runs the `flock` program. If it is not installed, the lock goes
  // unnoticed.
  if (spawnSync('flock', ['-n', `${snapDir}/${CURRENT}`, 'true']).status === 1)
    throw new Error(IN_USE);
}

const IN_USE = 'an etcd is running on it: stop that first';

/**
 * Whether Go's etcd stopped before it wrote anything to its database, so that the WAL, if there is
 * one, holds the whole history. That is not so if the WAL has a snapshot record beyond index 0: the
 * state up to that index is then in a snapshot file that etcd had received, or is lost.
 */
async function hasNothingToConvert(disk: Disk, config: Settings): Promise<boolean> {
  const { snapDir, walDir } = effective(config);
  if (!(await isEmpty(disk, `${snapDir}/${CURRENT}`))) return false;
  return !(await Wal.exists(disk, walDir)) || (await readLog(disk, config)).snapshot.index === 0;
}

async function isEmpty(disk: Disk, path: string): Promise<boolean> {
  await using file = closing(await disk.open(path, 'read'));
  if ((await file.size()) === 0) return true;
  const reader = await openBboltFile(file);
  return reader.buckets().every((bucket) => reader.items(bucket).next().done);
}

/**
 * Converts the bbolt file into a backend at `path`. Returns the key index, the recovered WAL and
 * the index of the last fully applied entry, or `null` if there is nothing to convert.
 */
async function convertDatabase(
  path: string,
  disk: Disk,
  config: Settings,
  startup?: StartupObserver,
) {
  await checkNotInUse(disk, config);
  if (await hasNothingToConvert(disk, config)) return null;
  await disk.remove(path);
  // Start reading the WAL now, while LevelDB creates its files. The promise is awaited later, and
  // any error is reported then. The empty handler only prevents an unhandled rejection in the
  // meantime.
  const reading = readLog(disk, config);
  reading.catch(() => {});
  const engine = await LevelEngine.open(path);
  const made = await load(engine, reading, disk, config, startup).finally(() => engine.close());
  await disk.syncDir(path);
  return made;
}

async function load(
  engine: Engine,
  reading: Promise<RecoveredLog>,
  disk: Disk,
  config: Settings,
  startup?: StartupObserver,
) {
  const { snapDir } = effective(config);
  const log = await reading;
  // When etcd receives a snapshot, it writes the snapshot record to the WAL before it renames the
  // received file to `db`. If etcd stopped between the two steps, do the rename now.
  const received = receivedFile(log.snapshot);
  if ((await disk.list(snapDir)).includes(received)) {
    await disk.rename(`${snapDir}/${received}`, `${snapDir}/${CURRENT}`);
    await disk.syncDir(snapDir);
  }
  const index = new IndexBuilder();
  {
    await using file = closing(await disk.open(`${snapDir}/${CURRENT}`, 'read'));
    const items = (await openBboltFile(file)).all();
    const rows = await replaceRows(engine, {
      items,
      records(batch) {
        index.addImported(batch);
        startup?.progressed();
      },
      yieldToLoop,
    });
    await rows.commit(() => undefined);
  }
  const applied = await completeImport(await RowTable.open(engine), log, disk, config, {
    backend: v2Backend,
    clock: systemClock,
    yieldToLoop,
  });
  const clusterVersion = storedText((key) => engine.get(key), clusterVersionRow);
  return { index, log, applied, clusterVersion };
}

async function readLog(disk: Disk, config: Settings): Promise<RecoveredLog> {
  const { walDir } = effective(config);
  const segments = await listSegments(disk, walDir);
  if (segments.length === 0) throw new Error(`there is no WAL in ${walDir} (see --wal-dir)`);
  return recoverLog(disk, walDir, segments);
}
