/**
 * A data folder for a member of a new cluster, made from a saved snapshot: keys, leases, users and
 * alarms are the snapshot's, the members are new. All members restore the same file with the same
 * initial cluster, and come to the same ids, as with etcd's own tool.
 *
 * Invariants: the folder `member` comes into its place whole, by one rename, and the log before it,
 * so no server ever starts on half a restore; what fails, or is interrupted, leaves nothing behind;
 * nothing that was there before is touched.
 */

import { must } from '../base/assert.ts';
import { buckets, metaRows } from '../base/buckets.ts';
import type { Engine, StagedRows } from '../base/ports.ts';
import { EMPTY_BYTES, hexId } from '../base/types.ts';
import { readInOrder } from '../bbolt/in-order.ts';
import type { BucketItems } from '../bbolt/reader.ts';
import { type FounderSettings, founderProblem, foundingOf, PeerUrls } from '../cluster/join.ts';
import { EMPTY_CONF_STATE } from '../codec/raftpb.ts';
import { join } from '../commands/files.ts';
import { ValueError } from '../config/go-text.ts';
import { initialClusterUrls } from '../config/start.ts';
import { parseUrls } from '../config/url.ts';
import type { Log } from '../log/log.ts';
import { encodeRevisionMark, recordRowKey } from '../mvcc/record.ts';
import { systemClock } from '../platform/clock.ts';
import { systemDisk } from '../platform/disk.ts';
import { resolveHost } from '../platform/hosts.ts';
import type { SnapshotMetadata } from '../raft/messages.ts';
import {
  type FoundingLog,
  foundingLog,
  foundingMembers,
  type NamedMember,
} from '../replica/founding.ts';
import { Members } from '../replica/members.ts';
import { positionRows, storedPosition } from '../replica/position.ts';
import { openImage, replaceRows } from '../replica/snapshot-file.ts';
import { V2BucketReader } from '../replica/v2-bucket.ts';
import { LevelEngine } from '../storage/level-engine.ts';
import { RowTable } from '../storage/rows.ts';
import { Wal } from '../wal/wal.ts';
import { whileStopped, withVerifiedCopy } from './read-only.ts';
import { buildingOf, checkTargets, removingOnError, walWhileBuilding } from './restore-target.ts';
import { Rewind } from './rewind.ts';
import { checkHash, HASH_BYTES, openSnapshot, withFile } from './snapshot-file.ts';
import { findDatabase } from './stopped-member.ts';

export interface RestoreOptions {
  readonly path: string;
  readonly name: string;
  readonly dataDir: string;
  readonly walDir: string;
  readonly initialCluster: string;
  readonly initialClusterToken: string;
  readonly initialAdvertisePeerUrls: string;
  readonly skipHashCheck: boolean;
  readonly skipV2: boolean;
  /** Restores the keys as they were at this revision; 0: the latest. */
  readonly revision: number;
  /** Added to the newest revision, which is then compacted; 0: neither. */
  readonly bumpRevision: bigint;
  /** Said and not used: nothing is mapped. */
  readonly memoryMapBytes: number;
  readonly log: Log;
  /** Hears of bytes read: the file is read once for its hash and once for its rows. */
  readonly advance: (bytes: number) => void;
  /** Lets other work run. */
  readonly breathe: () => Promise<void>;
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
    withSource(options, (items) => makeFolder(items, cluster, options)),
  );
  log.info('restored snapshot', fields);
}

type Items = AsyncIterable<BucketItems>;

/** The source is a snapshot file, or a backend directory, which has checksums instead of a hash. */
async function withSource(options: RestoreOptions, use: (items: Items) => Promise<void>) {
  const { path, log, breathe, signal } = options;
  const database = findDatabase(path);
  if (database === null) {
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
  log.warn('restoring a backend; writes that were only in its WAL are not included', {
    path: database,
  });
  // The temporary directory may be on the source's volume, which may be full.
  await systemDisk.makeDir(options.dataDir);
  return whileStopped({ database, timeoutMs: 1, scratchIn: options.dataDir, signal }, (scratch) =>
    withVerifiedCopy(
      database,
      { scratch, signal, onNotice: (level, message, fields) => log[level](message, fields) },
      async (engine) => {
        const image = await openImage(engine, breathe);
        await use(readInOrder(image.read())).finally(() => image.close());
      },
    ),
  );
}

/** The new cluster: its members, and what the log of each begins with. */
interface NewCluster {
  readonly members: readonly NamedMember[];
  readonly log: FoundingLog;
}

/** Rejects with what is wrong with the flags. */
async function newCluster(options: RestoreOptions): Promise<NewCluster> {
  const { name, initialCluster, initialClusterToken } = options;
  const settings: FounderSettings = {
    name,
    initialCluster,
    initialClusterToken,
    initialAdvertisePeerUrls: parseUrls(options.initialAdvertisePeerUrls),
  };
  try {
    initialClusterUrls(initialCluster);
  } catch (error) {
    // The server says where it read them.
    throw error instanceof ValueError && error.cause instanceof Error ? error.cause : error;
  }
  const problem = await founderProblem(settings, new PeerUrls(resolveHost, systemClock));
  if (problem !== null) throw new Error(problem);
  const founding = foundingOf(settings);
  const members = foundingMembers(founding);
  const { hardState, ...rest } = foundingLog(founding);
  const vote = must(members[0], 'a cluster has members').id;
  return { members, log: { ...rest, hardState: { ...hardState, vote } } };
}

async function makeFolder(
  items: Items,
  cluster: NewCluster,
  options: RestoreOptions,
): Promise<void> {
  const { dataDir, walDir } = options;
  const member = join(dataDir, 'member');
  const building = buildingOf(dataDir);
  const snapDir = join(building, 'snap');
  await systemDisk.makeDir(snapDir);
  const engine = await LevelEngine.open(join(snapDir, 'db'));
  try {
    await fillRows(engine, items, cluster, options);
  } finally {
    await engine.close();
  }
  await makeLog(walWhileBuilding(dataDir, walDir), cluster);
  options.signal.throwIfAborted();
  await systemDisk.syncDir(snapDir);
  await systemDisk.syncDir(building);
  await systemDisk.rename(building, member);
  await systemDisk.syncDir(dataDir);
}

async function fillRows(
  engine: Engine,
  items: Items,
  cluster: NewCluster,
  options: RestoreOptions,
): Promise<void> {
  const { signal, log, bumpRevision } = options;
  const rewind = new Rewind(options.revision);
  const v2 = new V2BucketReader();
  const loaded = await replaceRows(engine, {
    items: rewind.filter(v2.filter(items)),
    without: [buckets.members, buckets.membersRemoved],
    async breathe(bytes) {
      options.advance(bytes);
      await options.breathe();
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

/** Clients must not meet revisions again that they have seen: it goes on far beyond them. */
function bump(rows: StagedRows, latest: number, by: bigint, log: Log): void {
  const sum = BigInt(latest) + by;
  if (sum > BigInt(Number.MAX_SAFE_INTEGER)) throw new Error(`revision ${sum} is too large`);
  const revision = Number(sum);
  log.info('bumping latest revision', {
    'latest-revision': latest,
    'bump-amount': Number(by),
    'new-latest-revision': revision,
  });
  // etcd: a record without a key, which the compaction at the first start takes away.
  rows.put(recordRowKey(revision, 0), EMPTY_BYTES);
  log.info('marking revision compacted', { revision });
  rows.put(metaRows.scheduledCompactRev, encodeRevisionMark(revision));
}

/** All members are in: the entries that add them count as applied. */
function positionOf({ members, log }: NewCluster): SnapshotMetadata {
  const voters = members.map(({ id }) => id);
  return {
    index: log.entries.length,
    term: FIRST_TERM,
    confState: { ...EMPTY_CONF_STATE, voters },
  };
}

/** The mark says that the entries before it are not enough for who joins later. */
async function makeLog(dir: string, cluster: NewCluster): Promise<void> {
  const { metadata, entries, hardState } = cluster.log;
  const options = { clock: systemClock };
  const wal = await Wal.create(systemDisk, dir, metadata, options, { entries, hardState });
  try {
    await wal.saveSnapshot(positionOf(cluster));
  } finally {
    await wal.close();
  }
}
