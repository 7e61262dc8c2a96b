// Entries that a test appends to the WAL of a stopped member, as a leader would have sent them.
import { EMPTY_BYTES, type MemberId } from '../../src/base/types.ts';
import { encodeInternalRaftRequest } from '../../src/codec/gen/etcdserverpb.ts';
import { encodeConfChange } from '../../src/codec/raftpb.ts';
import { encode } from '../../src/codec/wire.ts';
import { systemClock } from '../../src/platform/clock.ts';
import { systemDisk } from '../../src/platform/disk.ts';
import type { ConfChange, Entry } from '../../src/raft/messages.ts';
import type { MemberChange } from '../../src/replica/apply/entry.ts';
import { memberJson } from '../../src/replica/apply/members.ts';
import { Wal } from '../../src/wal/wal.ts';
import { putRequest } from './put-request.ts';

export type Payload = Pick<Entry, 'type' | 'data'>;

export function putEntry(key: string, value: string): Payload {
  const header = { id: 1n, username: '', authRevision: 0 };
  const request = { case: 'put', value: putRequest(key, value) } as const;
  return { type: 'normal', data: encode(encodeInternalRaftRequest, { id: 0n, header, request }) };
}

type Change = Omit<MemberChange, 'type'> & Pick<ConfChange, 'type'>;

export function changeEntry({ type, nodeId, member, promote = false }: Change): Payload {
  const context = member === null ? EMPTY_BYTES : Buffer.from(memberJson(member, { promote }));
  return { type: 'conf-change', data: encodeConfChange({ id: 1n, type, nodeId, context }) };
}

export const removalOf = (nodeId: MemberId): Payload =>
  changeEntry({ type: 'remove-node', nodeId, member: null });

/** Records the first `committed` of the new entries as committed. */
export async function appendToWal(
  dataDir: string,
  payloads: readonly Payload[],
  { committed = 0, disk = systemDisk } = {},
): Promise<void> {
  const { wal, hardState } = await Wal.open(disk, `${dataDir}/member/wal`, { clock: systemClock });
  const term = Math.max(2, hardState.term);
  const entries = payloads.map((each, i) => ({ ...each, term, index: wal.lastIndex + 1 + i }));
  const commit = committed === 0 ? hardState.commit : wal.lastIndex + committed;
  await wal.append({ entries, hardState: { ...hardState, term, commit }, mustSync: true });
  await wal.close();
}
