/**
 * The data folder of Go's etcd becomes this server's, and the member goes on as it was. The log
 * has one form for both, so only the database changes: `member/snap/db` is a bbolt file there and
 * a folder of LevelDB here. What was applied is loaded from the file, and what the log holds
 * beyond it is applied as at any start.
 *
 * Invariant: a database leaves its place only when its successor is whole. Whatever interrupts
 * this, the next start finds the old one in its place and begins anew, or none, and puts the
 * successor there. The old one is kept as `db.old` until somebody deletes it.
 */

import { spawnSync } from 'node:child_process';
import { statSync } from 'node:fs';
import type { Disk, Engine } from '../base/ports.ts';
import { hexId } from '../base/types.ts';
import { openBboltFile } from '../bbolt/source.ts';
import { receivedFile } from '../codec/snappb.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import { goDuration } from '../go-forms/duration.ts';
import type { Log } from '../log/log.ts';
import { IndexBuilder } from '../mvcc/build-index.ts';
import { breathe, systemClock } from '../platform/clock.ts';
import { BootstrapError, type KnownState } from '../replica/bootstrap.ts';
import { settle } from '../replica/from-etcd.ts';
import { replaceRows } from '../replica/snapshot-file.ts';
import { LevelEngine } from '../storage/level-engine.ts';
import { isFileLocked } from '../storage/lock.ts';
import { RowTable } from '../storage/rows.ts';
import { v2Backend } from '../v2/backend.ts';
import { type RecoveredLog, recoverLog } from '../wal/recover.ts';
import { listSegments } from '../wal/scan.ts';
import { Wal } from '../wal/wal.ts';

/** Of the database, beside each other. */
const HERE = 'db';
const NEXT = 'db.next';
const OLD = 'db.old';

/**
 * Resolves with what it has read on the way, so that the start need not read it again: nothing
 * where the folder is this server's, or new. Rejects with a `BootstrapError`.
 */
export async function takeOver(disk: Disk, config: Settings, log: Log): Promise<KnownState> {
  const { snapDir } = effective(config);
  await endExchange(disk, snapDir);
  const path = `${snapDir}/${HERE}`;
  if (statSync(path, { throwIfNoEntry: false })?.isFile() !== true) return {};
  log.info('taking over the data directory of Go etcd', { path });
  const since = systemClock.monotonic();
  const next = nextDatabase(snapDir);
  const made = await makeDatabase(next, disk, config).catch(async (cause: unknown) => {
    await disk.remove(next);
    const reason = cause instanceof Error ? cause.message : String(cause);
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
  const { index, log: read, applied } = made;
  log.info('converted the etcd database', {
    'local-member-id': hexId(read.metadata.memberId),
    'cluster-id': hexId(read.metadata.clusterId),
    'applied-index': applied,
    'last-log-index': read.snapshot.index + read.entries.length,
    took: goDuration(systemClock.monotonic() - since),
  });
  const kept = await exchangeDatabase(disk, snapDir);
  log.info('took over the data directory; the old database is kept until you delete it', {
    path: kept,
  });
  return { index, log: read };
}

export function nextDatabase(snapDir: string): string {
  return `${snapDir}/${NEXT}`;
}

/**
 * Puts the next database, which is complete, in place of the current one, and returns where that is
 * kept. It replaces an earlier `keepAs`, but never a `db.old`, which may be an operator's copy.
 */
export async function exchangeDatabase(
  disk: Disk,
  snapDir: string,
  keepAs?: string,
): Promise<string> {
  const kept = `${snapDir}/${keepAs ?? unusedName(await disk.list(snapDir))}`;
  await disk.remove(kept);
  await disk.syncDir(snapDir);
  await disk.rename(`${snapDir}/${HERE}`, kept);
  await disk.syncDir(snapDir);
  await endExchange(disk, snapDir);
  return kept;
}

function unusedName(names: readonly string[]): string {
  let name = OLD;
  for (let number = 2; names.includes(name); number++) name = `${OLD}.${number}`;
  return name;
}

/** An empty directory is no backend, and keeps `endExchange` from putting the next one there. */
export async function isDatabaseMissing(disk: Disk, snapDir: string): Promise<boolean> {
  const names = await disk.list(snapDir);
  if (!names.includes(HERE)) return !names.includes(NEXT);
  return (await disk.list(`${snapDir}/${HERE}`)).length === 0;
}

/** Goes on where an exchange was interrupted. */
export async function endExchange(disk: Disk, snapDir: string): Promise<void> {
  const names = await disk.list(snapDir);
  if (names.includes(HERE) || !names.includes(NEXT)) return;
  await disk.rename(`${snapDir}/${NEXT}`, `${snapDir}/${HERE}`);
  await disk.syncDir(snapDir);
}

/** A running etcd holds a lock on its last WAL segment. */
async function assureUnused(disk: Disk, config: Settings): Promise<void> {
  const { snapDir, walDir } = effective(config);
  // Of two, since it may be moving on to a new segment.
  for (const { file } of (await listSegments(disk, walDir)).slice(-2)) {
    if (await isFileLocked(`${walDir}/${file}`, snapDir)) throw new Error(IN_USE);
  }
  // Go's etcdutl locks only the database. Without a flock program, that goes unnoticed.
  if (spawnSync('flock', ['-n', `${snapDir}/${HERE}`, 'true']).status === 1)
    throw new Error(IN_USE);
}

const IN_USE = 'an etcd is running on it: stop that first';

/**
 * etcd: one that was ended within its first moments begins anew, or with what its log holds. A log
 * that begins later goes on from a state: one that was received, or one that is lost.
 */
async function hasNotBegun(disk: Disk, config: Settings): Promise<boolean> {
  const { snapDir, walDir } = effective(config);
  if (!(await isEmpty(disk, `${snapDir}/${HERE}`))) return false;
  return !(await Wal.exists(disk, walDir)) || (await readLog(disk, config)).snapshot.index === 0;
}

async function isEmpty(disk: Disk, path: string): Promise<boolean> {
  const file = await disk.open(path, 'read');
  try {
    if ((await file.size()) === 0) return true;
    const reader = await openBboltFile(file);
    for (const bucket of await reader.buckets()) {
      for await (const _ of reader.items(bucket)) return false;
    }
    return true;
  } finally {
    await file.close();
  }
}

/**
 * The index, and the log, that go with it; and the last entry of which all is in it. `null`: there
 * is nothing in the one that is there.
 */
async function makeDatabase(path: string, disk: Disk, config: Settings) {
  await assureUnused(disk, config);
  if (await hasNotBegun(disk, config)) return null;
  await disk.remove(path);
  // LevelDB makes its files meanwhile. Whoever waits for the log hears of a failure.
  const reading = readLog(disk, config);
  reading.catch(() => {});
  const engine = await LevelEngine.open(path);
  const made = await load(engine, reading, disk, config).finally(() => engine.close());
  await disk.syncDir(path);
  return made;
}

async function load(engine: Engine, reading: Promise<RecoveredLog>, disk: Disk, config: Settings) {
  const { snapDir } = effective(config);
  const log = await reading;
  // etcd: a state that was received becomes the database after its mark is in the log.
  const received = receivedFile(log.snapshot);
  if ((await disk.list(snapDir)).includes(received)) {
    await disk.rename(`${snapDir}/${received}`, `${snapDir}/${HERE}`);
    await disk.syncDir(snapDir);
  }
  const index = new IndexBuilder();
  const file = await disk.open(`${snapDir}/${HERE}`, 'read');
  try {
    const items = (await openBboltFile(file)).all();
    const rows = await replaceRows(engine, { items, record: (row) => index.add(row), breathe });
    await rows.commit(() => undefined);
  } finally {
    await file.close();
  }
  const applied = await settle(await RowTable.open(engine), log, disk, config, {
    backend: v2Backend,
    clock: systemClock,
    breathe,
  });
  return { index, log, applied };
}

async function readLog(disk: Disk, config: Settings): Promise<RecoveredLog> {
  const { walDir } = effective(config);
  const segments = await listSegments(disk, walDir);
  if (segments.length === 0) throw new Error(`there is no WAL in ${walDir} (see --wal-dir)`);
  return recoverLog(disk, walDir, segments);
}
