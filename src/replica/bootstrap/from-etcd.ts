/**
 * Part of taking over the data directory of Go's etcd. After the rows of its bbolt file have been
 * imported, this fills in from its WAL and snapshot file what they lack. The imported backend may
 * have no applied term, and never contains the v2 store. Up to etcd 3.5, its member list is also
 * unreliable: it may be ahead of the applied index, date from before a restore, or lack every
 * change to a member since that member was added.
 *
 * The members and the v2 store are therefore rebuilt from the last `.snap` file and the entries
 * after it, as those releases do themselves at startup. From cluster version 3.6 on, the backend's
 * member list is reliable, so the `.snap` file may be missing.
 */

import { clusterVersionRow, metaRows } from '../../base/buckets.ts';
import { closing } from '../../base/closing.ts';
import type { Disk, RuntimePorts, StagedRows } from '../../base/ports.ts';
import { finish } from '../../base/steps.ts';
import { EMPTY_BYTES, type Index } from '../../base/types.ts';
import { clusterVersionProblem, lacksV2 } from '../../base/version.ts';
import { decodeConfChange } from '../../codec/raftpb.ts';
import { decodeSnapFile, snapFile } from '../../codec/snappb.ts';
import type { Settings } from '../../config/flags.ts';
import { effective } from '../../config/start.ts';
import { EMPTY_CONF_STATE } from '../../raft/membership.ts';
import type { Entry, SnapshotMetadata } from '../../raft/messages.ts';
import type { RecoveredLog } from '../../wal/recover.ts';
import { decodeCommand } from '../apply/entry.ts';
import { Members, parseMembershipStore } from '../apply/members.ts';
import { ambiguousEntry } from '../apply/older-rules.ts';
import { positionRows, storedNumber, storedText } from '../apply/position.ts';
import type { V2Backend, V2State } from '../apply/v2-port.ts';
import { checkRestoredWal } from './restored-wal.ts';

/**
 * Adds the applied term, Raft's configuration, the correct members and the v2 store to the rows
 * imported from Go's etcd, and returns their applied index. Rejects if the data directory cannot be
 * taken over.
 */
export async function completeImport(
  rows: StagedRows,
  log: RecoveredLog,
  disk: Disk,
  config: Settings,
  v2: { readonly backend: V2Backend } & Pick<RuntimePorts, 'clock' | 'yieldToLoop'>,
): Promise<Index> {
  const version = storedText((key) => rows.get(key), clusterVersionRow);
  const problem = clusterVersionProblem(version);
  if (problem !== null) throw new Error(problem);
  await checkRestoredWal({ disk, config }, rows, log);
  const { index, term } = positionIn(rows, log);
  const snapshot = await readSnapshot(disk, config, log.snapshot);
  const table = await Members.open(rows, { learnersMax: config.maxLearners });
  if (snapshot !== null) {
    await v2.backend.restore(rows, snapshot, v2.yieldToLoop);
    const store = await v2.backend.open(rows, log.snapshot.index, v2);
    table.adopt(parseMembershipStore(snapshot.data), snapshot.metadata.confState);
    for (const entry of log.entries) if (entry.index <= index) replay(entry, table, store);
  } else if (!lacksV2(version)) {
    throw new Error(
      `${snapFile(log.snapshot)} is missing. Up to etcd 3.5, it holds the members and the v2 data`,
    );
  }
  const ids = (learners: boolean) =>
    table.list().flatMap(({ id, isLearner }) => (isLearner === learners ? [id] : []));
  const confState = { ...EMPTY_CONF_STATE, voters: ids(false), learners: ids(true) };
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

/**
 * Returns the backend's applied index and the term of that entry. The term is looked up in the WAL,
 * because etcd 3.4 does not store it in the backend. Throws if the WAL lacks the entry.
 */
function positionIn(rows: StagedRows, log: RecoveredLog): Pick<SnapshotMetadata, 'index' | 'term'> {
  const index = storedNumber((key) => rows.get(key), metaRows.consistentIndex);
  const { snapshot, entries } = log;
  const entry = index === snapshot.index ? snapshot : entries[index - snapshot.index - 1];
  if (entry !== undefined) return { index, term: entry.term };
  const end = snapshot.index + entries.length;
  throw new Error(`it is at index ${index}, but the WAL covers ${snapshot.index} to ${end}`);
}

/**
 * Reads the `.snap` file that belongs to the WAL's snapshot record `metadata`. Returns `null` if
 * there is no such file, as with etcd 3.8. A record at index 0 stands for an empty snapshot.
 */
async function readSnapshot(disk: Disk, config: Settings, metadata: SnapshotMetadata) {
  if (metadata.index === 0) return { metadata, data: EMPTY_BYTES };
  const { snapDir } = effective(config);
  if (!(await disk.list(snapDir)).includes(snapFile(metadata))) return null;
  await using file = closing(await disk.open(`${snapDir}/${snapFile(metadata)}`, 'read'));
  return decodeSnapFile(await file.read(0, await file.size()));
}

/**
 * Applies an entry that Go's etcd has already applied, but only to the member table and the v2
 * store, which are being rebuilt from the last snapshot. The imported backend already has the
 * entry's other effects.
 */
function replay({ type, data, index }: Entry, members: Members, v2: V2State): void {
  if (type === 'conf-change') {
    const change = decodeConfChange(data);
    if (change.nodeId === null || members.validate(change) !== null) return;
    members.apply(change);
    v2.clusterChanged(change.type);
  }
  if (type !== 'normal') return;
  const { command, v2: request } = decodeCommand(data);
  if (request !== null) finish(v2.apply(request, index));
  if (command?.case === 'clusterVersionSet') v2.clusterChanged('version');
  if (command?.case !== 'clusterMemberAttrSet') return;
  const { memberId, memberAttributes: attributes } = command.value;
  if (attributes === null || members.get(memberId) === null) return;
  members.publish(memberId, attributes.name, attributes.clientUrls);
  v2.clusterChanged('attributes');
}
