/** Rows for stores that were written in random order, compacted and restarted. */

import { createWriteStream } from 'node:fs';
import { dirname, join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { keyOf } from '../../src/client/kv/pairs.ts';
import { streamMethods, unaryMethods } from '../../src/client/rpc.ts';
import { WATCH_DEFAULTS } from '../../src/client/watch/events.ts';
import { SortOrder, type WatchCreateRequest } from '../../src/codec/gen/etcdserverpb.ts';
import { decodeKeyValue } from '../../src/codec/key-value.ts';
import { referenceProgram } from '../../test/support/go-programs.mjs';
import { frame, messagesOf } from '../../test/support/grpc.ts';
import type { Member } from '../cluster.ts';
import { childrenCpuMs, run } from '../processes.ts';
import { check, grouped, type Line, type Row, type Site, scaled } from '../row.ts';
import { otherSide } from '../sides.ts';
import { costLines, costOf } from './costs.ts';
import {
  age,
  compact,
  OBJECTS,
  orderedKey,
  putRare,
  RARE,
  randomKey,
  TXN_PUTS,
  write,
} from './stores.ts';

const SMALL = { keys: 100_000, bytes: 300 };
const PODS = { keys: 20_000, bytes: 5000 };
const EVENTS = { keys: 100_000, bytes: 500 };
const HOT_PUTS = 300_000;
/**
 * The first resumes after a compaction take some 50 ms of CPU time, and a major garbage collection,
 * which may or may not fall among them, takes 25 ms. So the guard judges them with the later ones.
 */
const RESUMES = { first: 50, later: 450 };
const DELETED_KEYS = 50_000;
/** The member reads the events of such a deletion from its backend. */
const BATCH_KEYS = 25_000;
const RESTORE: Line = { figure: 'restore.cpu', what: '`etcdutl snapshot restore`: CPU time, ms' };

function titleOf({ keys, bytes }: typeof SMALL): Row['title'] {
  return (scale) => `${grouped(scaled(keys, scale))} keys of ${grouped(bytes)} B`;
}

async function restart(member: Member, { side }: Site): Promise<void> {
  await member.stop('SIGTERM');
  await member.start(side);
}

async function list({ connection }: Member, bytesMin: number): Promise<void> {
  const bytes = await connection.responseBytes(unaryMethods.range, OBJECTS);
  check('the list has all values', bytes > bytesMin, true);
}

/** Creates a watch, runs `change`, and waits for exactly this number of events. */
async function watch(
  { connection }: Member,
  request: Partial<WatchCreateRequest>,
  events = 1,
  change?: () => Promise<unknown>,
): Promise<void> {
  const { path, encode, decode } = streamMethods.watch;
  const stream = connection.open(path);
  const value = { ...WATCH_DEFAULTS, ...request };
  stream.write(frame(encode({ requestUnion: { case: 'createRequest', value } })));
  const responses = messagesOf(stream);
  await responses.next();
  let count = 0;
  const receive = async (): Promise<void> => {
    for await (const message of responses) {
      const response = decode(message);
      count += response.events.length;
      if (count >= events || response.canceled) return;
    }
  };
  await Promise.all([receive(), change?.()]);
  check('events', count, events);
}

/** Returns the path of the snapshot. */
async function save({ connection }: Member, directory: string): Promise<string> {
  const { path, encode, decode } = streamMethods.snapshot;
  async function* blobs(): AsyncGenerator<Uint8Array> {
    const stream = connection.open(path).end(frame(encode({})));
    for await (const message of messagesOf(stream)) yield decode(message).blob;
  }
  const file = join(directory, 'snapshot.db');
  await pipeline(blobs, createWriteStream(file));
  return file;
}

async function restoreCpuMs(file: string, { cluster, side }: Site): Promise<number> {
  const etcdutl = side.isGo
    ? [await referenceProgram('etcdutl')]
    : side.etcdctl.map((word) => word.replace(/etcdctl(?=(\.js)?$)/, 'etcdutl'));
  const dataDir = join(cluster.directory, 'restored');
  const before = childrenCpuMs(process.pid);
  await run([...etcdutl, 'snapshot', 'restore', file, `--data-dir=${dataDir}`]);
  return childrenCpuMs(process.pid) - before;
}

const small: Row = {
  name: 'aged-small',
  group: 'aged',
  title: titleOf(SMALL),
  lines: [
    ...costLines('list-first', 'one of the first two lists', 1),
    ...costLines('save', 'a snapshot', 1),
    ...costLines('compact-routine', 'a compaction with little to delete', 0.3),
  ],
  async measure(site) {
    const { cluster, scale } = site;
    const keys = scaled(SMALL.keys, scale);
    const member = await cluster.start(1);
    await age(member, keys, SMALL.bytes);
    await restart(member, site);
    const listed = await costOf(cluster, 'list-first', 2, () => list(member, keys * SMALL.bytes));
    const saved = await costOf(cluster, 'save', 2, () => save(member, cluster.directory));
    await compact(member);
    const compacted = await costOf(cluster, 'compact-routine', 3, () => compact(member));
    return { ...listed, ...saved, ...compacted };
  },
};

const pods: Row = {
  name: 'aged-pods',
  group: 'aged',
  title: titleOf(PODS),
  lines: [
    ...costLines('watch-rare', 'a quiet watch that resumes', 0.2),
    ...costLines('compact-routine', 'a compaction with little to delete', 0.3),
    ...costLines('compact-fifth', 'a compaction of a fifth of the store', 1),
    ...costLines('list-again', 'the third or fourth list', 1),
    { ...RESTORE, goal: 2 },
  ],
  async measure(site) {
    const { cluster, scale } = site;
    const keys = scaled(PODS.keys, scale);
    const member = await cluster.start(1);
    const startRevision = await age(member, keys, PODS.bytes);
    await putRare(member);
    await restart(member, site);
    const resumed = await costOf(cluster, 'watch-rare', 3, () =>
      watch(member, { ...RARE, startRevision }),
    );
    const restored = await restoreCpuMs(await save(member, cluster.directory), site);
    const fifth = await costOf(cluster, 'compact-fifth', 1, () => compact(member));
    const compacted = await costOf(cluster, 'compact-routine', 3, () => compact(member));
    const listAll = (): Promise<void> => list(member, keys * PODS.bytes);
    await listAll();
    await listAll();
    const listed = await costOf(cluster, 'list-again', 2, listAll);
    return { ...resumed, ...compacted, ...listed, ...fifth, 'restore.cpu': restored };
  },
};

/** Go's etcd copies its file into a snapshot, so the pages of an aged store stay scattered. */
async function saveGoSnapshot({ cluster, scale }: Site): Promise<string> {
  const member = await cluster.start(1, [], [await otherSide('etcd', '')]);
  await age(member, scaled(PODS.keys, scale), PODS.bytes);
  // The directory of the run outlasts that of this round.
  const file = await save(member, dirname(cluster.directory));
  await member.stop('SIGKILL');
  return file;
}

/** Every side restores the same file, in every round. */
let goSnapshot: Promise<string> | undefined;

const restoreOfGo: Row = {
  name: 'restore-of-go-snapshot',
  group: 'aged',
  title: (scale) => `${titleOf(PODS)(scale)}, saved by Go's etcd`,
  lines: [{ ...RESTORE, goal: 3 }],
  async measure(site) {
    goSnapshot ??= saveGoSnapshot(site);
    return { [RESTORE.figure]: await restoreCpuMs(await goSnapshot, site) };
  },
};

const hot: Row = {
  name: 'aged-hot',
  group: 'aged',
  title: (scale) => `${grouped(scaled(HOT_PUTS, scale))} puts to ${TXN_PUTS} keys`,
  lines: [
    ...costLines('watch-rare', 'a quiet watch that resumes', 0.2),
    ...costLines('resume-compacted', 'a put and a watch from it, after a compaction', 1),
  ],
  guarded: 'resume-all.cpu',
  async measure(site) {
    const { cluster, scale } = site;
    const member = await cluster.start(1);
    await write(member, scaled(HOT_PUTS, scale), 200, (index) => orderedKey(index % TXN_PUTS));
    await putRare(member);
    await restart(member, site);
    const resume = (startRevision: number): Promise<void> =>
      watch(member, { ...RARE, startRevision });
    const resumed = await costOf(cluster, 'watch-rare', 1, () => resume(2));
    await compact(member);
    const putAndResume = async (): Promise<void> => resume(await putRare(member));
    const first = await costOf(cluster, 'resume-compacted', RESUMES.first, putAndResume);
    const later = await costOf(cluster, 'resume-later', RESUMES.later, putAndResume);
    const all =
      RESUMES.first * (first['resume-compacted.cpu'] ?? Number.NaN) +
      RESUMES.later * (later['resume-later.cpu'] ?? Number.NaN);
    return { ...resumed, ...first, 'resume-all.cpu': all };
  },
};

const queue: Row = {
  name: 'aged-queue',
  group: 'aged',
  title: (scale) => `a queue behind ${grouped(scaled(DELETED_KEYS, scale))} deleted keys`,
  lines: costLines('job', 'putting, finding and deleting a job', 1),
  guarded: 'job.cpu',
  async measure(site) {
    const deleted = scaled(DELETED_KEYS, site.scale);
    const member = await site.cluster.start(1);
    await write(member, deleted, 0, orderedKey);
    await member.connection.call(unaryMethods.deleteRange, OBJECTS);
    await restart(member, site);
    const { connection } = member;
    const first = { ...OBJECTS, limit: 1, sortOrder: SortOrder.ASCEND };
    return costOf(site.cluster, 'job', 100, async (index) => {
      const key = keyOf(orderedKey(deleted + index));
      await connection.call(unaryMethods.put, { key });
      const [pair] = (await connection.call(unaryMethods.range, first)).kvs;
      check('the first job', pair && decodeKeyValue(pair).key, key);
      await connection.call(unaryMethods.deleteRange, { key });
    });
  },
};

/** Deletes two batches of keys under a watch, one after the other's events or both at once. */
async function twoDeletions(member: Member, { cluster, scale }: Site, name: 'apart' | 'together') {
  const keys = scaled(BATCH_KEYS, scale);
  await write(member, 2 * keys, 10, orderedKey);
  const removeUpTo = (end: number): Promise<unknown> =>
    member.connection.call(unaryMethods.deleteRange, {
      key: keyOf(orderedKey(end - keys)),
      rangeEnd: keyOf(orderedKey(end)),
    });
  const ends = [keys, 2 * keys];
  return costOf(cluster, name, 1, async () => {
    if (name === 'together')
      return watch(member, OBJECTS, 2 * keys, () => Promise.all(ends.map(removeUpTo)));
    for (const end of ends) await watch(member, OBJECTS, keys, () => removeUpTo(end));
  });
}

const events: Row = {
  name: 'aged-events',
  group: 'aged',
  title: titleOf(EVENTS),
  lines: [
    ...costLines('delete', 'deleting them under a `prev_kv` watch'),
    { figure: 'apart.cpu', what: 'two more watched deletions, apart: CPU time, ms' },
    { figure: 'together.cpu', what: 'the same in a row: CPU time, ms' },
  ],
  async measure(site) {
    const keys = scaled(EVENTS.keys, site.scale);
    // The request timeout grows with this one. On a slow CPU, etcd needs that for a million keys.
    const member = await site.cluster.start(1, ['--election-timeout=20000']);
    await write(member, keys, EVENTS.bytes, randomKey);
    await restart(member, site);
    const remove = (): Promise<unknown> =>
      member.connection.call(unaryMethods.deleteRange, OBJECTS);
    const deleted = await costOf(site.cluster, 'delete', 1, () =>
      watch(member, { ...OBJECTS, prevKv: true }, keys, remove),
    );
    const apart = await twoDeletions(member, site, 'apart');
    return { ...deleted, ...apart, ...(await twoDeletions(member, site, 'together')) };
  },
};

export const AGED: readonly Row[] = [small, pods, restoreOfGo, hot, queue, events];
