/** Copies the readable rows of a damaged backend into a new one, and finds out what is lost. */

import { bucketOf, bucketRange, buckets, metaRows } from '../../../base/buckets.ts';
import { PackedRows } from '../../../base/packed-rows.ts';
import type { Engine, Row, StagedRows } from '../../../base/ports.ts';
import { type LeaseId, NO_LEASE, type Revision, type RowKey } from '../../../base/types.ts';
import { Lessor } from '../../../lease/lessor.ts';
import { IndexBuilder, type KeyIndex } from '../../../mvcc/build-index.ts';
import { readCheckpoint } from '../../../mvcc/index-checkpoint.ts';
import { decodeCompactRevision, encodeCompactRevision } from '../../../mvcc/record.ts';
import { KvStore } from '../../../mvcc/store.ts';
import { yieldToLoop } from '../../../platform/clock.ts';
import { EMPTY_CONF_STATE } from '../../../raft/membership.ts';
import { loadBucket } from '../../../replica/apply/open-state.ts';
import { positionRows, receivedIndex, storedNumber } from '../../../replica/apply/position.ts';
import { nullIfCorrupt } from '../../../storage/errors.ts';
import { FORMAT_FILE, generationPath, readGeneration } from '../../../storage/format.ts';
import { legacyGeneration } from '../../../storage/legacy.ts';
import { RowTable } from '../../../storage/rows.ts';
import { RECREATED_TTL_SECONDS } from '../rewind.ts';
import { namesIn } from '../stopped-member.ts';
import { BackendRemains, type Damage, isSure } from './backend-remains.ts';
import { overlap } from './damaged-table.ts';
import { readLevel } from './level-remains.ts';
import { Losses } from './losses.ts';
import { findLostKeys, forEach, KEY_RECORDS, revisionOf } from './lost-keys.ts';
import { findLostRows, noteV2 } from './lost-rows.ts';
import type { Applied } from './wal-tail.ts';

export interface LoadOptions {
  readonly database: string;
  readonly keepUncertain: boolean;
  readonly signal: AbortSignal;
}

export interface Loaded {
  readonly engine: Engine;
  readonly rows: StagedRows;
  readonly index: KeyIndex;
  readonly damage: Damage;
  readonly losses: Losses;
  /** The backend's applied position. Unless `isExact`, it is a lower bound. */
  readonly applied: Applied & { readonly isExact: boolean };
  /** The revision that the backend had; `null` if that is not known. */
  readonly revision: Revision | null;
}

export async function load(options: LoadOptions, engine: Engine): Promise<Loaded> {
  const losses = new Losses();
  const { damage, index, own } = await copyRows(options, engine, losses);
  const rows = await RowTable.open(engine);
  const get = (key: RowKey): Uint8Array | null => own.get(key) ?? rows.get(key);
  const compactRevisionRows = [metaRows.finishedCompactRev, metaRows.scheduledCompactRev];
  const [finished = -1, scheduled = -1] = compactRevisionRows.map(
    (key) => decodeCompactRevision(get(key)) ?? -1,
  );
  const hasCompactRevisions = compactRevisionRows.every((key) => isSure(damage, key));
  const compactRevision = hasCompactRevisions
    ? Math.max(finished, scheduled)
    : Number.POSITIVE_INFINITY;
  const hasCheckpoint = !damage.gaps.some(({ first }) => first < '"') && isSure(damage, '!copy');
  const checkpoint = hasCheckpoint
    ? await readCheckpoint({ ...NO_ROWS, get }, { finished, compactRevision }, yieldToLoop)
    : null;
  const { tree } = index;
  const store = await KvStore.open(rows, { index });
  const evidence = { damage, tree, store, finished, scheduled: compactRevision, checkpoint };
  findLostKeys(evidence, losses);
  await findLostRows(damage, rows, losses, options.keepUncertain);

  // Without the compact revision, reads of compacted history would return incomplete results.
  if (!hasCompactRevisions) losses.isHistoryBroken = true;
  const last = lastRevision(damage);
  const revision = Math.max(store.revision, last ?? 0);
  if (losses.isHistoryBroken)
    rows.put(metaRows.scheduledCompactRev, encodeCompactRevision(revision));
  const { isExact, ...position } = await positionOf(rows, damage);
  await rows.flush(isExact ? [] : positionRows({ ...position, confState: EMPTY_CONF_STATE }));
  const isReceived = position.index > 0 && receivedIndex(get) === position.index;
  const applied = { ...position, isReceived, isExact };
  return {
    engine,
    rows,
    index,
    damage,
    losses,
    applied,
    revision: last !== null && hasCompactRevisions ? revision : null,
  };
}

async function positionOf(rows: StagedRows, damage: Damage) {
  const get = rows.get.bind(rows);
  const isExact = POSITION.every((key) => isSure(damage, key));
  const members = await rows.scan({ ...bucketRange(buckets.members), limit: 1 });
  // Treat the applied index as unknown if it may be another cluster's. A restore first copies the
  // source cluster's index from the snapshot, and replaces it only when it adds the members.
  if (damage.hasLoadedIndex && (!isExact || members.length === 0)) {
    return { index: 0, term: 0, isExact: false };
  }
  const index = storedNumber(get, metaRows.consistentIndex);
  return { index, term: storedNumber(get, metaRows.term), isExact };
}

const POSITION = [metaRows.consistentIndex, metaRows.term, metaRows.confState];
const NO_ROWS = { put() {}, delete() {}, scan: async () => [], async *walk() {} };

/**
 * Copies the intact rows into `engine`. The result's `own` has the rows that describe the backend
 * itself, such as the index checkpoint.
 */
async function copyRows({ database, signal }: LoadOptions, engine: Engine, losses: Losses) {
  const generation = await readGeneration(database).catch(nullIfCorrupt);
  const directory = generationPath(database, generation ?? (await legacyGeneration(database)));
  const remains = await BackendRemains.open(await readLevel(directory, signal));
  const index = new IndexBuilder();
  const own = new Map<RowKey, Uint8Array>();
  let count = 0;
  const isInBucket = (row: Row): boolean => {
    const bucket = bucketOf(row.key);
    if (bucket === buckets.key) index.add(row);
    if (row.key[0] === '!') own.set(row.key, Uint8Array.from(row.value));
    if (bucket === null) noteV2(row.key, losses);
    return bucket !== null;
  };
  async function* pages(): AsyncGenerator<PackedRows> {
    for await (const page of remains.rows()) {
      signal.throwIfAborted();
      count += page.length;
      const kept = page.filter(isInBucket);
      if (kept.length > 0) yield PackedRows.of({ from: '', to: '' }, kept);
    }
  }
  await (await engine.beginReplacement(pages())).commit(() => undefined);
  const damage = remains.damage();
  if (count === 0 && damage.extents === null) {
    const isOlder = !namesIn(database).includes(FORMAT_FILE);
    throw new Error(`no record in ${database} matches its checksum${isOlder ? OLDER_FORMAT : ''}`);
  }
  return { damage, index, own };
}

const OLDER_FORMAT = '; formats 1 and 2 have no checksums and cannot be salvaged';

/** Returns the newest revision that an unreadable record may have, or `null` if that is unknown. */
function lastRevision({ gaps, rows, extents }: Damage): Revision | null {
  const spans = (extents ?? gaps).flatMap((span) => overlap(span, KEY_RECORDS) ?? []);
  if (spans.some(({ last }) => last === KEY_RECORDS.last)) return null;
  const damaged = extents === null ? rows.filter(({ key }) => key[0] === buckets.key.letter) : [];
  const keys = [
    ...(extents === null ? [] : spans).map(({ last }) => last),
    ...damaged.map(({ key }) => key),
  ];
  return keys.reduce((newest, key) => Math.max(newest, revisionOf(key) ?? 0), 0);
}

/** Recreates the leases whose records are lost, but to which keys are still attached. */
export async function recreateLeases({ rows, index, losses }: Loaded): Promise<readonly LeaseId[]> {
  const lessor = new Lessor({ rows, minTtlSeconds: 1 });
  await loadBucket(rows, buckets.lease, lessor);
  const recreated: LeaseId[] = [];
  forEach(index.tree, ({ lease }) => {
    if (lease === NO_LEASE || lessor.has(lease)) return;
    lessor.grant(lease, RECREATED_TTL_SECONDS);
    losses.doubtfulLeases.add(lease);
    recreated.push(lease);
  });
  return recreated;
}
