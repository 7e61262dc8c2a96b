/** Whether Go's etcd could serve the v2 data of a member that is converted for it. */

import { buckets, rowKey } from '../base/buckets.ts';
import type { Engine } from '../base/ports.ts';
import { decodeInternalRaftRequest } from '../codec/gen/etcdserverpb.ts';
import { decodeV2Request, isV2Request } from '../codec/v2-request.ts';
import { decode } from '../codec/wire.ts';
import { breathe, systemClock } from '../platform/clock.ts';
import type { Entry } from '../raft/messages.ts';
import { commandOf } from '../replica/entry.ts';
import { storedPosition, storedText } from '../replica/position.ts';
import { RowTable } from '../storage/rows.ts';
import { v2Backend } from '../v2/backend.ts';
import { lacksV2 } from '../v2/store/snapshot.ts';

/** Why it could not, or `null`. `entries` are those of the WAL: some may not be applied yet. */
export async function v2Problem(engine: Engine, entries: readonly Entry[]): Promise<string | null> {
  const rows = await RowTable.open(engine);
  const get = rows.get.bind(rows);
  const applied = storedPosition(get).index;
  let { hasData } = await v2Backend.open(rows, applied, { clock: systemClock, breathe });
  let version = storedText(get, rowKey(buckets.cluster, 'clusterVersion'));
  for (const { type, index, data } of entries) {
    if (type !== 'normal' || index <= applied) continue;
    const v2 = isV2Request(data) ? decodeV2Request(data) : null;
    const command = v2 === null ? decode(decodeInternalRaftRequest, data).request : commandOf(v2);
    if (command?.case === 'clusterVersionSet') version = command.value.ver;
    if (command === null && (v2?.method === 'PUT' || v2?.method === 'POST')) hasData = true;
  }
  if (!hasData || !lacksV2(version)) return null;
  return (
    `no release of Go's etcd could serve the v2 keys or users of this member: 3.4 and 3.5 refuse ` +
    `its cluster version ${version}, and later releases have no v2 store`
  );
}
