/**
 * Completes a backend taken over from Go's etcd, using its WAL. That backend may lack the applied
 * term, and never contains the v2 store. Up to etcd 3.5 its members may be ahead of the applied
 * index, be those from before a restore, or lack every change since they were added.
 *
 * The members and the v2 store therefore come from the last snapshot file and the entries after it,
 * as in those releases. From cluster version 3.6 on, the backend's members suffice without the file.
 */

import { clusterVersionRow, metaRows } from '../../base/buckets.ts';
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

/** Completes the imported `rows` and returns their applied index. Rejects if they are unusable. */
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

/** Returns the applied index and its term. The term is from the WAL, as etcd 3.4 stores none. */
function positionIn(rows: StagedRows, log: RecoveredLog): Pick<SnapshotMetadata, 'index' | 'term'> {
  const index = storedNumber((key) => rows.get(key), metaRows.consistentIndex);
  const { snapshot, entries } = log;
  const entry = index === snapshot.index ? snapshot : entries[index - snapshot.index - 1];
  if (entry !== undefined) return { index, term: entry.term };
  const end = snapshot.index + entries.length;
  throw new Error(`it is at index ${index}, but the WAL covers ${snapshot.index} to ${end}`);
}

/** Returns the snapshot that the WAL continues, or `null` if it has no file, as with etcd 3.8. */
async function readSnapshot(disk: Disk, config: Settings, metadata: SnapshotMetadata) {
  if (metadata.index === 0) return { metadata, data: EMPTY_BYTES };
  const { snapDir } = effective(config);
  if (!(await disk.list(snapDir)).includes(snapFile(metadata))) return null;
  const file = await disk.open(`${snapDir}/${snapFile(metadata)}`, 'read');
  try {
    return decodeSnapFile(await file.read(0, await file.size()));
  } finally {
    await file.close();
  }
}

/** Repeats what an entry that etcd has applied did to the members and the v2 store. */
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
