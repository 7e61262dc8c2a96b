/**
 * Completes a backend taken over from Go's etcd, using its WAL. That backend may lack the applied
 * term, may have wrong members, and never contains the v2 store.
 */

import { clusterVersionRow, metaRows } from '../base/buckets.ts';
import type { Disk, RuntimePorts, StagedRows } from '../base/ports.ts';
import { finish } from '../base/steps.ts';
import type { Index, MemberId } from '../base/types.ts';
import { clusterVersionProblem } from '../base/version.ts';
import { decodeConfChange } from '../codec/raftpb.ts';
import { decodeSnapFile, snapFile } from '../codec/snappb.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import { EMPTY_CONF_STATE } from '../raft/membership.ts';
import type { ConfState, Entry, SnapshotMetadata } from '../raft/messages.ts';
import { FOUNDING_TERM } from '../raft/recovery.ts';
import type { RecoveredLog } from '../wal/recover.ts';
import { decodeCommand } from './entry.ts';
import { Members, type Membership, parseMembershipStore } from './members.ts';
import { ambiguousEntry } from './older-rules.ts';
import { positionRows, storedNumber, storedText } from './position.ts';
import type { V2Backend, V2State } from './v2-port.ts';

/** Completes the imported `rows` and returns their applied index. Rejects if they are unusable. */
export async function completeImport(
  rows: StagedRows,
  log: RecoveredLog,
  disk: Disk,
  config: Settings,
  v2: { readonly backend: V2Backend } & Pick<RuntimePorts, 'clock' | 'yieldToLoop'>,
): Promise<Index> {
  const { index, term } = positionIn(rows, log);
  const snapshot = log.snapshot.index === 0 ? null : await readSnapshot(disk, config, log.snapshot);
  const snapshotMembers = snapshot === null ? null : parseMembershipStore(snapshot.data);
  if (snapshot !== null) await v2.backend.restore(rows, snapshot, v2.yieldToLoop);
  const store = await v2.backend.open(rows, log.snapshot.index, v2);
  const table = await Members.open(rows, { learnersMax: config.maxLearners });
  const confState = membersAt(index, table, snapshotMembers, log, store);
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

/** Returns the applied index and its term. The term is from the WAL, as etcd 3.4 stores none. */
function positionIn(rows: StagedRows, log: RecoveredLog): Pick<SnapshotMetadata, 'index' | 'term'> {
  const get = rows.get.bind(rows);
  const problem = clusterVersionProblem(storedText(get, clusterVersionRow));
  if (problem !== null) throw new Error(problem);
  const index = storedNumber(get, metaRows.consistentIndex);
  const { snapshot, entries } = log;
  const entry = index === snapshot.index ? snapshot : entries[index - snapshot.index - 1];
  if (entry !== undefined) return { index, term: entry.term };
  const end = snapshot.index + entries.length;
  throw new Error(`it is at index ${index}, but the WAL covers ${snapshot.index} to ${end}`);
}

async function readSnapshot(disk: Disk, config: Settings, snapshotRecord: SnapshotMetadata) {
  const { snapDir } = effective(config);
  const file = await disk.open(`${snapDir}/${snapFile(snapshotRecord)}`, 'read');
  try {
    return decodeSnapFile(await file.read(0, await file.size()));
  } finally {
    await file.close();
  }
}

/**
 * Rebuilds the member table as of `applied`, so that later entries are validated as on the other
 * members. The imported table may be ahead of that index. Up to etcd 3.5 it may also be wrong: it
 * can list members from before a restore, or promoted members as learners. Members therefore come
 * from the last snapshot and the entries after it. Only names and client URLs, which members
 * republish, come from the imported table. The same replay brings the v2 store up to `applied`,
 * because etcd saves that only in snapshots.
 */
function membersAt(
  applied: Index,
  table: Members,
  snapshotMembers: Pick<Membership, 'members' | 'removed'> | null,
  log: RecoveredLog,
  v2: V2State | undefined,
): ConfState {
  const stored = table.list();
  table.replace(snapshotMembers?.members ?? [], snapshotMembers?.removed ?? new Set());
  for (const entry of log.entries) {
    if (entry.index > applied) break;
    if (entry.type === 'normal' && v2 !== undefined) replayV2(entry, v2, table);
    if (entry.type !== 'conf-change') continue;
    const change = decodeConfChange(entry.data);
    if (change.nodeId === null || table.validate(change) !== null) continue;
    table.apply(change);
    v2?.clusterChanged(change.type);
  }
  const published = publishedSinceRestore(log);
  for (const { id, name, clientUrls } of stored) {
    table.publish(id, name, published?.has(id) === false ? [] : clientUrls);
  }
  const ids = (learners: boolean) =>
    table.list().flatMap(({ id, isLearner }) => (isLearner === learners ? [id] : []));
  return { ...EMPTY_CONF_STATE, voters: ids(false), learners: ids(true) };
}

/**
 * The members that have run since a restore, or `null` unless the log begins with one. etcdctl 3.4
 * keeps the client URLs of the backup, by which a member would seem to have lost its WAL.
 */
function publishedSinceRestore({ snapshot, entries }: RecoveredLog): ReadonlySet<MemberId> | null {
  if (snapshot.term !== FOUNDING_TERM) return null;
  const ids = new Set<MemberId>();
  for (const { type, data } of entries) {
    const command = type === 'normal' ? decodeCommand(data).command : null;
    if (command?.case === 'clusterMemberAttrSet') ids.add(command.value.memberId);
  }
  return ids;
}

function replayV2({ data, index }: Entry, v2: V2State, members: Members): void {
  const { command, v2: request } = decodeCommand(data);
  if (request !== null) finish(v2.apply(request, index));
  if (command?.case === 'clusterVersionSet') v2.clusterChanged('version');
  if (command?.case === 'clusterMemberAttrSet' && members.get(command.value.memberId) !== null) {
    v2.clusterChanged('attributes');
  }
}
