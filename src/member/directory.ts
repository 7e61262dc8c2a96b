/** The two implementations of `DataDirectory`: on disk with LevelDB, and in memory. */

import { statSync } from 'node:fs';
import { dirname } from 'node:path';
import { errorMessage } from '../base/errors.ts';
import type { Disk, StartupObserver } from '../base/ports.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import { missingDirs, storeNames, systemDisk, touchDir, unsyncedDisk } from '../platform/disk.ts';
import { checkReached, digestWriter, readDigest, removeDigest } from '../repair/digest-file.ts';
import { storedPosition } from '../replica/apply/position.ts';
import { BootstrapError, makeMemberDirs } from '../replica/bootstrap/bootstrap.ts';
import { StaleBackendError } from '../replica/bootstrap/bootstrap-error.ts';
import { DamagedBackend } from '../storage/damaged-backend.ts';
import { EngineError } from '../storage/errors.ts';
import { LevelEngine, type LevelEngineOptions } from '../storage/level-engine.ts';
import { tryLock, type Unlock } from '../storage/lock.ts';
import { copyIntactPrefix } from '../storage/open-copy.ts';
import { Wal } from '../wal/wal.ts';
import type { MemoryDataDir } from './memory-data-dir.ts';
import type { Backends, DataDirectory } from './ports.ts';
import type { OpenDataDir } from './replicated-store.ts';
import { isDatabaseMissing, takeOver } from './take-over.ts';

export function memoryDirectory(config: Settings, memory: MemoryDataDir): DataDirectory {
  return {
    disk: memory.disk,
    backends: null,
    lock: async () => null,
    async open() {
      await makeMemberDirs(memory.disk, config);
      // The in-memory disk loses unsynced directory entries in a simulated power loss. Sync its
      // root, so that the path to the data directory survives, as it would on a real disk.
      await memory.disk.syncDir('');
      return memory.reopen();
    },
  };
}

export function diskDirectory(
  config: Settings,
  log: Log,
  startup?: StartupObserver,
): DataDirectory {
  const { snapDir } = effective(config);
  const syncs = !config.unsafeNoFsync;
  const disk = syncs ? systemDisk : unsyncedDisk;
  const onNotice: LevelEngineOptions['onNotice'] = (level, message, fields) =>
    log[level](message, fields);
  const backends: Backends = {
    open: (path, onDamage) =>
      LevelEngine.open(path, onDamage === undefined ? { syncs } : { syncs, onDamage, onNotice }),
    // In a data directory of Go's etcd, `db` is a bbolt file instead of a directory. Such a backend
    // does not count as missing, because `takeOver` converts the file to this server's format.
    isMissing: async () =>
      statSync(`${snapDir}/db`, { throwIfNoEntry: false })?.isFile() !== true &&
      isDatabaseMissing(disk, snapDir),
    takeOver: () => takeOver(disk, config, log, startup),
    openDamaged: (path) => DamagedBackend.open(path),
    copyIntactPrefix,
    recordDigest: digestWriter(snapDir, log),
    readDigest: () => readDigest(snapDir),
    removeDigest: () => removeDigest(snapDir),
  };
  return {
    disk,
    backends,
    lock: () => lockDataDir(disk, config, log),
    open: (onDamage) => openBackend(config, disk, backends, onDamage),
  };
}

/** Creates the data directory if needed, and locks it. Rejects if it is unusable or in use. */
async function lockDataDir(disk: Disk, config: Settings, log: Log): Promise<Unlock> {
  const { memberDir, snapDir } = effective(config);
  // The WAL creates and syncs its own directory, but not the ones above it.
  const walParents = config.walDir === '' ? [] : missingDirs(dirname(config.walDir));
  const created = [...missingDirs(config.dataDir), ...walParents];
  touchDirectories({ data: config.dataDir, member: memberDir }, log);
  await makeMemberDirs(disk, config);
  for (const dir of walParents) await disk.makeDir(dir);
  await storeNames(disk, created);
  const unlock = await tryLock(`${memberDir}/lock`).catch((cause: unknown) => {
    throw new EngineError('unreadable', `${memberDir}/lock`, cause);
  });
  if (unlock !== null) return unlock;
  throw new EngineError('locked', `${snapDir}/db`, 'a member or etcdutl has locked the directory');
}

/** Opens the backend in a data directory that the caller has locked. */
export async function openBackend(
  config: Settings,
  disk: Disk,
  backends: Backends,
  onDamage: (error: Error) => void,
): Promise<OpenDataDir> {
  const { snapDir, walDir } = effective(config);
  const hasWal = await Wal.exists(disk, walDir);
  // A member creates its backend before its WAL, so a WAL without a backend means that the backend
  // was lost. Do not create an empty one here: this error makes the member rebuild the backend from
  // the WAL or from its peers, and verify the result.
  if (hasWal && (await backends.isMissing())) throw new StaleBackendError('it is missing');
  const known = await backends.takeOver();
  await using opened = new AsyncDisposableStack();
  const engine = await backends.open(`${snapDir}/db`, onDamage);
  opened.defer(() => engine.close());
  const { index } = storedPosition((key) => engine.get(key));
  if (hasWal) checkReached(index, await backends.readDigest());
  else if (index === 0) await backends.removeDigest();
  opened.move();
  return { ...known, disk, engine, recordDigest: backends.recordDigest };
}

function touchDirectories(directories: Readonly<Record<string, string>>, log: Log): void {
  for (const [what, dir] of Object.entries(directories)) {
    try {
      touchDir(dir, log);
    } catch (cause) {
      const reason = errorMessage(cause);
      throw new BootstrapError(`cannot access ${what} directory: ${reason}`, { cause });
    }
  }
}
