/**
 * What the database of Go's etcd does not say, or not right, and its log does: at which entry it
 * stands, who the members were there, and what the v2 store held.
 */

import { buckets, metaRows, rowKey } from '../base/buckets.ts';
import type { Disk, StagedRows, World } from '../base/ports.ts';
import { finish } from '../base/steps.ts';
import type { Index } from '../base/types.ts';
import { clusterVersionProblem } from '../base/version.ts';
import { decodeInternalRaftRequest } from '../codec/gen/etcdserverpb.ts';
import { decodeConfChange, EMPTY_CONF_STATE } from '../codec/raftpb.ts';
import { decodeSnapFile, snapFile } from '../codec/snappb.ts';
import { decodeV2Request, isV2Request } from '../codec/v2-request.ts';
import { decode } from '../codec/wire.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import type { ConfState, Entry, SnapshotMetadata } from '../raft/messages.ts';
import type { RecoveredLog } from '../wal/recover.ts';
import { type Command, commandOf } from './entry.ts';
import { Members, type Membership, parseMembershipStore } from './members.ts';
import { ambiguousEntry } from './older-rules.ts';
import { positionRows, storedNumber, storedText } from './position.ts';
import type { V2Backend, V2State } from './v2-port.ts';

/** `rows` hold the database as it is. Rejects when this server cannot go on with it. */
export async function settle(
  rows: StagedRows,
  log: RecoveredLog,
  disk: Disk,
  config: Settings,
  v2: { readonly backend: V2Backend } & Pick<World, 'clock' | 'breathe'>,
): Promise<Index> {
  const { index, term } = positionIn(rows, log);
  const snapshot = log.snapshot.index === 0 ? null : await readSnapshot(disk, config, log.snapshot);
  const told = snapshot === null ? null : parseMembershipStore(snapshot.data);
  if (snapshot !== null) await v2.backend.restore(rows, snapshot, v2.breathe);
  const store = await v2.backend.open(rows, log.snapshot.index, v2);
  const table = await Members.open(rows, { learnersMax: config.maxLearners });
  const confState = membersAt(index, table, told, log, store);
  await rows.flush(positionRows({ index, term, confState }));
  const rest = log.entries.filter((entry) => entry.index > index);
  const ambiguous = await ambiguousEntry({ ...v2, config }, rows, rest);
  if (ambiguous !== null) {
    throw new Error(
      `entry ${ambiguous} of its WAL is a transaction that its user may no longer make, but that ` +
        'etcd may have acknowledged. Start that etcd, write any key, and stop it with SIGTERM',
    );
  }
  return index;
}

/** etcd: 3.4 does not store the term. The log knows it. */
function positionIn(rows: StagedRows, log: RecoveredLog): Pick<SnapshotMetadata, 'index' | 'term'> {
  const get = rows.get.bind(rows);
  const problem = clusterVersionProblem(storedText(get, rowKey(buckets.cluster, 'clusterVersion')));
  if (problem !== null) throw new Error(problem);
  const index = storedNumber(get, metaRows.consistentIndex);
  const { snapshot, entries } = log;
  const entry = index === snapshot.index ? snapshot : entries[index - snapshot.index - 1];
  if (entry !== undefined) return { index, term: entry.term };
  const end = snapshot.index + entries.length;
  throw new Error(`it is at index ${index}, but the WAL covers ${snapshot.index} to ${end}`);
}

/** Reads the `.snap` file that belongs to a snapshot record of the WAL. */
async function readSnapshot(disk: Disk, config: Settings, mark: SnapshotMetadata) {
  const { snapDir } = effective(config);
  const file = await disk.open(`${snapDir}/${snapFile(mark)}`, 'read');
  try {
    return decodeSnapFile(await file.read(0, await file.size()));
  } finally {
    await file.close();
  }
}

/**
 * Makes the table say who the members were when the entry at `applied` had been applied, so that
 * what follows it in the log is judged as everywhere. The file's own table may be ahead of that,
 * and up to 3.5 it may be wrong: it can hold members of a cluster that it was restored from, and
 * have promoted ones as learners. So members come from the last mark and the log behind it; only
 * names and client URLs, which every member tells anew, are the file's. The same replay brings the
 * v2 store up to `applied`, because etcd saves that only in snapshots.
 */
function membersAt(
  applied: Index,
  table: Members,
  told: Pick<Membership, 'members' | 'removed'> | null,
  { entries }: RecoveredLog,
  v2: V2State | undefined,
): ConfState {
  const stored = table.list();
  table.replace(told?.members ?? [], told?.removed ?? new Set());
  for (const entry of entries) {
    if (entry.index > applied) break;
    if (entry.type === 'normal' && v2 !== undefined) replayV2(entry, v2, table);
    if (entry.type !== 'conf-change') continue;
    const change = decodeConfChange(entry.data);
    if (change.nodeId === null || table.validate(change) !== null) continue;
    table.apply(change);
    v2?.clusterChanged(change.type);
  }
  for (const { id, name, clientUrls } of stored) table.publish(id, name, clientUrls);
  const ids = (learners: boolean) =>
    table.list().flatMap(({ id, isLearner }) => (isLearner === learners ? [id] : []));
  return { ...EMPTY_CONF_STATE, voters: ids(false), learners: ids(true) };
}

function replayV2({ data, index }: Entry, v2: V2State, members: Members): void {
  let command: Command | null;
  if (isV2Request(data)) {
    const request = decodeV2Request(data);
    command = commandOf(request);
    if (command === null) finish(v2.apply(request, index));
  } else {
    command = decode(decodeInternalRaftRequest, data).request;
  }
  if (command?.case === 'clusterVersionSet') v2.clusterChanged('version');
  if (command?.case === 'clusterMemberAttrSet' && members.get(command.value.memberId) !== null) {
    v2.clusterChanged('attributes');
  }
}
