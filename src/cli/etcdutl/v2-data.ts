/** Checks whether Go's etcd could serve a member's v2 data after `migrate --to-etcd`. */

import { clusterVersionRow } from '../../base/buckets.ts';
import type { Engine } from '../../base/ports.ts';
import { lacksV2 } from '../../base/version.ts';
import { systemClock, yieldToLoop } from '../../platform/clock.ts';
import type { Entry } from '../../raft/messages.ts';
import { decodeCommand, storesV2Data } from '../../replica/apply/entry.ts';
import { storedPosition, storedText } from '../../replica/apply/position.ts';
import { RowTable } from '../../storage/rows.ts';
import { v2Backend } from '../../v2/backend.ts';

/**
 * Returns why Go's etcd could not serve the member's v2 data, or `null` if there is no obstacle. It
 * checks both the backend and the WAL `entries` that are not yet applied.
 */
export async function v2Problem(engine: Engine, entries: readonly Entry[]): Promise<string | null> {
  const rows = await RowTable.open(engine);
  const get = rows.get.bind(rows);
  const applied = storedPosition(get).index;
  let { hasData } = await v2Backend.open(rows, applied, { clock: systemClock, yieldToLoop });
  let version = storedText(get, clusterVersionRow);
  for (const { type, index, data } of entries) {
    if (type !== 'normal' || index <= applied) continue;
    const { command, v2 } = decodeCommand(data);
    if (command?.case === 'clusterVersionSet') version = command.value.ver;
    if (v2 !== null && storesV2Data(v2)) hasData = true;
  }
  if (!hasData || !lacksV2(version)) return null;
  return (
    `no release of Go's etcd could serve the v2 keys or users of this member: 3.4 and 3.5 refuse ` +
    `its cluster version ${version}, and later releases have no v2 store`
  );
}
