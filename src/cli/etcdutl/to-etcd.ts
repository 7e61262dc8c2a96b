/**
 * `migrate --to-etcd`: converts a stopped member's data directory for Go's etcd, which starts as
 * the same member. The backend becomes a bbolt file. The WAL gets a snapshot record at the applied
 * index, with the `.snap` file that older releases require. Later entries are applied at startup.
 *
 * If it is interrupted, this server can still start on the directory, and a rerun completes it.
 */

import { assert } from '../../base/assert.ts';
import { closing } from '../../base/closing.ts';
import type { Disk, DiskFile, Engine } from '../../base/ports.ts';
import { encodeSnapFile, snapFile } from '../../codec/snappb.ts';
import type { Log } from '../../log/log.ts';
import { finishReplacement, nextDatabase, replaceDatabase } from '../../member/take-over.ts';
import { systemClock, yieldToLoop } from '../../platform/clock.ts';
import { isJoint } from '../../raft/membership.ts';
import type { Entry, SnapshotMetadata } from '../../raft/messages.ts';
import { type GetRow, storedPosition } from '../../replica/apply/position.ts';
import { writeSnapshotRecord } from '../../replica/bootstrap/bootstrap.ts';
import { openPeerSnapshot } from '../../replica/snapshot/snapshot-file.ts';
import { v2Backend } from '../../v2/backend.ts';
import { Wal } from '../../wal/wal.ts';
import { statOf } from '../commands/files.ts';
import { backendPosition, checkConsistency, checkDataLossMarkers, readWal } from './consistency.ts';
import { oldestRelease } from './oldest-release.ts';
import { keepingOwner } from './ownership.ts';
import { databaseOf, findDatabase, openDatabase, whileLocked } from './stopped-member.ts';
import { v2Problem } from './v2-data.ts';

interface ToEtcdOptions {
  readonly disk: Disk;
  readonly dataDir: string;
  readonly walDir: string;
  /** How long to wait for a running member to stop. */
  readonly timeoutMs: number;
  /** Converts even if that loses the v2 data. */
  readonly force?: boolean;
  readonly log: Log;
}

const V2_REMEDY =
  'Nothing was converted. Copy the v2 data to an etcd 3.4 through the v2 API, or pass --force to ' +
  'convert without it';

export async function toEtcd(options: ToEtcdOptions): Promise<void> {
  const { disk, dataDir, log } = options;
  const path = databaseOf(dataDir);
  const snapDir = path.slice(0, path.lastIndexOf('/'));
  await finishReplacement(disk, snapDir);
  statOf(path);
  if (findDatabase(path) !== path) {
    log.info("the data directory is already in etcd's format", { 'data-dir': dataDir });
    return;
  }
  await keepingOwner(path, options.walDir, () =>
    whileLocked(path, options.timeoutMs, () => convert(options, path, snapDir)),
  );
}

async function convert(options: ToEtcdOptions, path: string, snapDir: string): Promise<void> {
  const { disk, dataDir, walDir, timeoutMs, force = false, log } = options;
  await using engine = closing(await openDatabase(path, timeoutMs, log));
  // Check the WAL first. The snapshot record that the conversion appends would make a truncated
  // WAL look complete, and etcd would then vote with an incomplete log.
  const member = { disk, dataDir, walDir };
  const wal = await readWal(member);
  const get: GetRow = (key) => engine.get(key);
  await checkDataLossMarkers(member);
  await checkConsistency(member, backendPosition(get), wal);
  refuseJointChange(storedPosition(get), wal.entries);
  const problem = await v2Problem(engine, wal.entries);
  if (problem !== null && !force) throw new Error(`${problem}. ${V2_REMEDY}`);
  if (problem !== null) log.warn('converting without the v2 data', { reason: problem });
  const oldest = oldestRelease(get, wal.entries);
  const position = await writeState(disk, engine, snapDir);
  await writeSnapshotRecord(await Wal.open(disk, walDir, { clock: systemClock }), position);
  // A Windows folder refuses to rename a directory that has open files.
  await engine.close();
  const kept = await replaceDatabase(disk, snapDir);
  log.info('converted the data directory; the old database is kept until you delete it', {
    'data-dir': dataDir,
    'applied-index': position.index,
    path: kept,
  });
  log.info(`the oldest release of Go's etcd that can start on it is ${oldest}`, {
    hint: "for an older one, start this server again, save a snapshot, and restore it with that release's etcdctl",
  });
}

async function writeState(disk: Disk, engine: Engine, snapDir: string): Promise<SnapshotMetadata> {
  const { metadata, membership, image } = await openPeerSnapshot(engine, yieldToLoop, v2Backend);
  await using _image = closing(image);
  if (metadata.index === 0) throw new Error('the member has not applied any entries yet');
  await writeFile(disk, nextDatabase(snapDir), async (file) => {
    let at = 0;
    for await (const chunk of image.read()) {
      file.write(at, chunk);
      at += chunk.length;
    }
    assert(at === image.bytes, 'a state is as long as it was said to be');
  });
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
  await using file = closing(await disk.open(path, 'create'));
  await fill(file);
  await file.sync();
}

function refuseJointChange(position: SnapshotMetadata, entries: readonly Entry[]): void {
  const isForeign = entries.some(
    ({ type, index }) => type === 'conf-change-v2' && index > position.index,
  );
  if (isForeign || isJoint(position.confState)) {
    throw new Error(
      'etcd cannot read a joint membership change; start the member and let the change finish',
    );
  }
}
