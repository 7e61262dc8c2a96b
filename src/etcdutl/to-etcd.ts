/**
 * `migrate --to-etcd`: Go's etcd starts on the folder of a stopped member, as the same member. The
 * database becomes a bbolt file, and the log gets a mark where it stands, with the file that older
 * releases look for beside a mark. What the log holds beyond it is applied by whoever starts next.
 *
 * What interrupts it leaves a folder that this server starts on; done again, it ends.
 */

import { assert } from '../base/assert.ts';
import type { Disk, DiskFile, Engine } from '../base/ports.ts';
import { encodeSnapFile, snapFile } from '../codec/snappb.ts';
import { statOf } from '../commands/files.ts';
import type { Log } from '../log/log.ts';
import { endExchange, exchangeDatabase, nextDatabase } from '../member/take-over.ts';
import { breathe, systemClock } from '../platform/clock.ts';
import { isJoint } from '../raft/membership.ts';
import type { SnapshotMetadata } from '../raft/messages.ts';
import { markPosition } from '../replica/bootstrap.ts';
import { openStateImage } from '../replica/snapshot-file.ts';
import { v2Backend } from '../v2/backend.ts';
import { Wal } from '../wal/wal.ts';
import { backendPosition, checkConsistency, readWal } from './consistency.ts';
import { databaseOf, findDatabase, openDatabase } from './stopped-member.ts';

export interface ToEtcdOptions {
  readonly disk: Disk;
  readonly dataDir: string;
  readonly walDir: string;
  /** How long to wait for a member that still runs. */
  readonly timeoutMs: number;
  readonly log: Log;
}

export async function toEtcd({
  disk,
  dataDir,
  walDir,
  timeoutMs,
  log,
}: ToEtcdOptions): Promise<void> {
  const path = databaseOf(dataDir);
  const snapDir = path.slice(0, path.lastIndexOf('/'));
  await endExchange(disk, snapDir);
  statOf(path);
  if ((await findDatabase(path)) !== path) {
    log.info("the data directory is already in etcd's format", { 'data-dir': dataDir });
    return;
  }
  // Its lock keeps a member from starting until all is in place.
  const engine = await openDatabase(path, timeoutMs, log);
  try {
    // The new snapshot record would hide a truncated WAL, and etcd would vote with it.
    const member = { disk, dataDir, walDir };
    await checkConsistency(
      member,
      backendPosition((key) => engine.get(key)),
      await readWal(member),
    );
    const position = await writeState(disk, engine, snapDir);
    await markLog(disk, walDir, position);
    const kept = await exchangeDatabase(disk, snapDir);
    log.info("Go's etcd can start on it; the old database is kept until you delete it", {
      'data-dir': dataDir,
      'applied-index': position.index,
      path: kept,
    });
  } finally {
    await engine.close();
  }
}

async function writeState(disk: Disk, engine: Engine, snapDir: string): Promise<SnapshotMetadata> {
  const { metadata, membership, image } = await openStateImage(engine, breathe, v2Backend);
  try {
    if (metadata.index === 0) throw new Error('the member has not applied any entries yet');
    await writeFile(disk, nextDatabase(snapDir), async (file) => {
      let at = 0;
      for await (const piece of image.read()) {
        file.write(at, piece);
        at += piece.length;
      }
      assert(at === image.bytes, 'a state is as long as it was said to be');
    });
  } finally {
    await image.close();
  }
  const snap = encodeSnapFile({ metadata, data: membership });
  await writeFile(disk, `${snapDir}/${snapFile(metadata)}`, async (file) => file.write(0, snap));
  await disk.syncDir(snapDir);
  return metadata;
}

async function writeFile(
  disk: Disk,
  path: string,
  fill: (file: DiskFile) => Promise<void>,
): Promise<void> {
  await disk.remove(path);
  const file = await disk.open(path, 'create');
  try {
    await fill(file);
    await file.sync();
  } finally {
    await file.close();
  }
}

async function markLog(disk: Disk, walDir: string, position: SnapshotMetadata): Promise<void> {
  const log = await Wal.open(disk, walDir, { clock: systemClock });
  const isForeign = log.entries.some(
    ({ type, index }) => type === 'conf-change-v2' && index > position.index,
  );
  if (isForeign || isJoint(position.confState)) {
    await log.wal.close();
    throw new Error(
      'etcd cannot read a joint membership change; start the member and let the change finish',
    );
  }
  await markPosition(log, position);
}
