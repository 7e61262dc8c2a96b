/** The oldest release of Go's etcd that can start on a converted data directory. */

import { must } from '../../base/assert.ts';
import { clusterVersionRow } from '../../base/buckets.ts';
import {
  compareMinor,
  MIN_CLUSTER_VERSION,
  parseVersion,
  SERVER_VERSION,
} from '../../base/version.ts';
import type { Entry } from '../../raft/messages.ts';
import { decodeCommand } from '../../replica/apply/entry.ts';
import { type GetRow, storedPosition, storedText } from '../../replica/apply/position.ts';

/**
 * Returns the oldest etcd release that accepts the cluster version. etcd exits if that version is
 * above its own, whether it is stored or in an unapplied entry. If the cluster has no version yet,
 * this server's version is assumed.
 */
export function oldestRelease(get: GetRow, entries: readonly Entry[]): string {
  const applied = storedPosition(get).index;
  const texts = [storedText(get, clusterVersionRow)];
  for (const { type, index, data } of entries) {
    if (type !== 'normal' || index <= applied) continue;
    const { command } = decodeCommand(data);
    if (command?.case === 'clusterVersionSet') texts.push(command.value.ver);
  }
  const decided = texts
    .filter((text) => text !== MIN_CLUSTER_VERSION)
    .flatMap((text) => parseVersion(text) ?? []);
  const highest = decided.sort(compareMinor).at(-1) ?? parseVersion(SERVER_VERSION);
  const { major, minor } = must(highest, 'the local version is valid');
  return `${major}.${minor}`;
}
