/**
 * Creates the data directory of a member of a new cluster from a snapshot. Keys, leases, users and
 * alarms come from the snapshot; the membership is new. Members that restore the same file with the
 * same initial cluster derive the same IDs, as with etcd's tool.
 *
 * Invariants: `member` appears by a single rename after the WAL is written, so no server starts on
 * a partial restore; a failed or cancelled restore leaves nothing behind; existing files are never
 * touched.
 */

import { resolve } from 'node:path';
import { must } from '../../base/assert.ts';
import { buckets, metaRows } from '../../base/buckets.ts';
import { closing } from '../../base/closing.ts';
import type { Disk, Engine, StagedRows } from '../../base/ports.ts';
import { EMPTY_BYTES, hexId } from '../../base/types.ts';
import { ValueError } from '../../base/value-error.ts';
import { readInOrder } from '../../bbolt/in-order.ts';
import type { BucketItems } from '../../bbolt/reader.ts';
import {
  bootstrapOf,
  type InitialClusterSettings,
  initialClusterProblem,
  PeerUrls,
} from '../../cluster/first-start.ts';
import { initialClusterUrls } from '../../config/start.ts';
import { parseUrls } from '../../config/url.ts';
import type { Log } from '../../log/log.ts';
import { checkRecordKeys, encodeCompactRevision, recordRowKey } from '../../mvcc/record.ts';
import { systemClock } from '../../platform/clock.ts';
import { systemDisk } from '../../platform/disk.ts';
import { resolveHost } from '../../platform/hosts.ts';
import { EMPTY_CONF_STATE } from '../../raft/membership.ts';
import type { SnapshotMetadata } from '../../raft/messages.ts';
import { Members } from '../../replica/apply/members.ts';
import { positionRows, storedPosition } from '../../replica/apply/position.ts';
import {
  type BootstrapLog,
  bootstrapLog,
  bootstrapMembers,
  type NamedMember,
} from '../../replica/bootstrap/new-cluster.ts';
import { openImage, replaceRows } from '../../replica/snapshot/snapshot-file.ts';
import { V2BucketReader } from '../../replica/snapshot/v2-bucket.ts';
import { LevelEngine } from '../../storage/level-engine.ts';
import { RowTable } from '../../storage/rows.ts';
import { Wal } from '../../wal/wal.ts';
import { join } from '../commands/files.ts';
import { applyWal } from './apply-wal.ts';
import { whileStopped, withVerifiedCopy } from './read-only.ts';
import { checkTargets, removingOnError, stagingDirOf, stagingWalDir } from './restore-target.ts';
import { Rewind } from './rewind.ts';
import { checkHash, HASH_BYTES, openSnapshot, withFile } from './snapshot-file.ts';
import { findDatabase } from './stopped-member.ts';

interface RestoreOptions {
  readonly path: string;
  readonly name: string;
  readonly dataDir: string;
  readonly walDir: string;
  readonly initialCluster: string;
  readonly initialClusterToken: string;
  readonly initialAdvertisePeerUrls: string;
  readonly skipHashCheck: boolean;
  readonly skipV2: boolean;
  /** Where the WAL of a source directory is, or '' for its usual place. */
  readonly sourceWalDir: string;
  /** Restores a source directory without the writes that are only in its WAL. */
  readonly skipWal: boolean;
  /** Restores the keys as they were at this revision; 0: the latest. */
  readonly revision: number;
  /** The amount to add to the newest revision, which is then marked compacted; 0 does neither. */
  readonly bumpRevision: bigint;
  /** The value of `--initial-memory-map-size`. It is only logged: nothing is memory-mapped. */
  readonly memoryMapBytes: number;
  readonly log: Log;
  /** Reports bytes read. The file is read twice: for its hash, and for its rows. */
  readonly advance: (bytes: number) => void;
  readonly yieldToLoop: () => Promise<void>;
  readonly signal: AbortSignal;
}

const FIRST_TERM = 1;

export async function restoreSnapshot(options: RestoreOptions): Promise<void> {
  const cluster = await newCluster(options);
  const { dataDir, walDir, path, log } = options;
  checkTargets(dataDir, walDir);
  const snapDir = join(dataDir, 'member', 'snap');
  const fields = {
    path,
    'wal-dir': walDir,
    'data-dir': dataDir,
    'snap-dir': snapDir,
    'initial-memory-map-size': options.memoryMapBytes,
  };
  log.info('restoring snapshot', fields);
  await removingOnError(dataDir, walDir, () =>
    withSource(options, (items) => createDataDir(items, cluster, options)),
  );
  log.info('restored snapshot', fields);
}

type Items = AsyncIterable<BucketItems>;

/**
 * Passes the source's records to `use`. The source is a snapshot file, which ends with a hash, or a
 * data or backend directory, which is verified by its checksums.
 */
async function withSource(options: RestoreOptions, use: (items: Items) => Promise<void>) {
  const { path, log, yieldToLoop, signal } = options;
  const database = findDatabase(path);
  if (database === null) {
    if (options.sourceWalDir !== '') {
      throw new Error(
        `--source-wal-dir needs a data directory of etcd-node, but ${path} is not one`,
      );
    }
    return withFile(path, async (file) => {
      if (file.bytes < HASH_BYTES) throw new Error(`seek ${path}: invalid argument`);
      if (!options.skipHashCheck) {
        await checkHash(file, (bytes) => {
          options.advance(bytes);
          signal.throwIfAborted();
        });
      }
      await use((await openSnapshot(file)).all());
    });
  }
  const dataDir = resolve(database, '..', '..', '..');
  const walDir = options.sourceWalDir || resolve(database, '..', '..', 'wal');
  const member = { disk: systemDisk, dataDir, walDir };
  // Make the scratch copy in the target directory, because the temporary directory may be on the
  // source's volume, which may be full.
  await systemDisk.makeDir(options.dataDir);
  const source = { database, walDir, timeoutMs: 1, scratchIn: options.dataDir };
  return whileStopped({ ...source, signal }, (scratch) =>
    withVerifiedCopy(
      database,
      { scratch, signal, onNotice: (level, message, fields) => log[level](message, fields) },
      async (engine) => {
        if (options.skipWal) {
          log.warn('restoring a backend; writes that were only in its WAL are not included', {
            path: database,
          });
        } else await applyWal(engine, member, options);
        const image = await openImage(engine, yieldToLoop);
        await use(readInOrder(image.read())).finally(() => image.close());
      },
    ),
  );
}

/** The members of the new cluster, and the initial WAL contents. */
interface NewCluster {
  readonly members: readonly NamedMember[];
  readonly log: BootstrapLog;
}

/** Derives the new cluster's members and initial WAL from the flags. Rejects invalid flags. */
export async function newCluster(options: RestoreOptions): Promise<NewCluster> {
  const { name, initialCluster, initialClusterToken } = options;
  const settings: InitialClusterSettings = {
    name,
    initialCluster,
    initialClusterToken,
    initialAdvertisePeerUrls: parseUrls(options.initialAdvertisePeerUrls),
  };
  try {
    initialClusterUrls(initialCluster);
  } catch (error) {
    // Throw only the URL error itself, without the context that is added for the server's startup.
    throw error instanceof ValueError && Error.isError(error.cause) ? error.cause : error;
  }
  const problem = await initialClusterProblem(settings, new PeerUrls(resolveHost, systemClock));
  if (problem !== null) throw new Error(problem);
  const bootstrap = bootstrapOf(settings);
  const members = bootstrapMembers(bootstrap);
  const { hardState, ...rest } = bootstrapLog(bootstrap);
  const vote = must(members[0], 'a cluster has members').id;
  return { members, log: { ...rest, hardState: { ...hardState, vote } } };
}

async function createDataDir(
  items: Items,
  cluster: NewCluster,
  options: RestoreOptions,
): Promise<void> {
  const { dataDir, walDir } = options;
  const member = join(dataDir, 'member');
  const stagingDir = stagingDirOf(dataDir);
  const snapDir = join(stagingDir, 'snap');
  await systemDisk.makeDir(snapDir);
  {
    await using engine = closing(await LevelEngine.open(join(snapDir, 'db')));
    await fillRows(engine, items, cluster, options);
  }
  await createWal(systemDisk, stagingWalDir(dataDir, walDir), cluster);
  options.signal.throwIfAborted();
  await systemDisk.syncDir(snapDir);
  await systemDisk.syncDir(stagingDir);
  await systemDisk.rename(stagingDir, member);
  await systemDisk.syncDir(dataDir);
}

export async function fillRows(
  engine: Engine,
  items: Items,
  cluster: NewCluster,
  options: RestoreOptions,
): Promise<void> {
  const { signal, log, bumpRevision } = options;
  const rewind = new Rewind(options.revision);
  const v2 = new V2BucketReader();
  const loaded = await replaceRows(engine, {
    items: rewind.filter(v2.collect(items)),
    records: checkRecordKeys,
    without: [buckets.members, buckets.membersRemoved],
    async yieldToLoop(bytes) {
      options.advance(bytes);
      await options.yieldToLoop();
      signal.throwIfAborted();
    },
  });
  await loaded.commit(() => undefined);
  const rows = await RowTable.open(engine);
  if (v2.isFound && !options.skipV2) restoreV2(v2, rows, options);
  await rewind.finish(rows, log);
  if (bumpRevision > 0n) bump(rows, rewind.latest, bumpRevision, log);
  const members = await Members.open(rows, { learnersMax: 0 });
  members.replace(
    cluster.members.map((member) => ({ ...member, clientUrls: [], isLearner: false })),
    new Set(),
  );
  for (const { id, peerUrls } of cluster.members) {
    log.info('added member', {
      'cluster-id': hexId(cluster.log.metadata.clusterId),
      'local-member-id': '0',
      'added-peer-id': hexId(id),
      'added-peer-peer-urls': peerUrls,
      'added-peer-is-learner': false,
    });
  }
  await rows.flush(positionRows(positionOf(cluster)));
}

function restoreV2(v2: V2BucketReader, rows: StagedRows, { log, revision }: RestoreOptions): void {
  if (
    !v2.stage(
      rows,
      storedPosition((key) => rows.get(key)),
    )
  ) {
    return log.warn("skipped outdated v2 data, which Go's etcd has kept from an earlier backup");
  }
  log.info('restored v2 data; restore every other member with this etcdutl too');
  if (revision > 0) log.warn('--revision does not apply to v2 data, which is as in the backup');
}

/** Raises the revision, so that revisions that clients have already seen are not reused. */
function bump(rows: StagedRows, latest: number, by: bigint, log: Log): void {
  const sum = BigInt(latest) + by;
  if (sum > BigInt(Number.MAX_SAFE_INTEGER)) throw new Error(`revision ${sum} is too large`);
  const revision = Number(sum);
  log.info('bumping latest revision', {
    'latest-revision': latest,
    'bump-amount': Number(by),
    'new-latest-revision': revision,
  });
  // etcd: writes an empty record, without a key, to hold the new revision.
  rows.put(recordRowKey(revision, 0), EMPTY_BYTES);
  log.info('marking revision compacted', { revision });
  rows.put(metaRows.scheduledCompactRev, encodeCompactRevision(revision));
}

/** The applied position after the entries that add the initial members. */
function positionOf({ members, log }: NewCluster): SnapshotMetadata {
  const voters = members.map(({ id }) => id);
  return {
    index: log.entries.length,
    term: FIRST_TERM,
    confState: { ...EMPTY_CONF_STATE, voters },
  };
}

/**
 * Creates the WAL with a snapshot record. The record makes the leader send a snapshot to members
 * that join later, which need one because the restored keys are in no log entry.
 */
export async function createWal(disk: Disk, dir: string, cluster: NewCluster): Promise<void> {
  const { metadata, entries, hardState } = cluster.log;
  const options = { clock: systemClock };
  await using wal = closing(await Wal.create(disk, dir, metadata, options, { entries, hardState }));
  await wal.saveSnapshot(positionOf(cluster));
}
