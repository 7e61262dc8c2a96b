/**
 * Records the names and peer URLs of an embedded cluster in its data directory. The members store
 * each other's URLs, so a later `startCluster` on that directory must listen on the same ports.
 */

import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { programName } from '../../../base/program-name.ts';
import { ValueError } from '../../../base/value-error.ts';
import { systemDisk } from '../../../platform/disk.ts';

export type StoredMembers = readonly {
  readonly name: string;
  readonly peerUrls?: readonly string[];
}[];

const FILE = 'members.json';

/** The members to start: those recorded in `dataDir`, or new ones. */
export function membersToStart(dataDir: string | undefined, size: number): StoredMembers {
  const fresh = Array.from({ length: size }, (_, i) => ({ name: `m${i + 1}` }));
  if (dataDir === undefined) return fresh;
  if (!existsSync(join(dataDir, FILE))) {
    if (size === 1 || !existsSync(join(dataDir, 'm2', 'member'))) return fresh;
    // The members have stored each other's old ports, so on new ones they would never connect.
    throw new ValueError(
      `${dataDir} has no ${FILE} with the members' ports: ` +
        'recover one member with startEtcd({ dataDir, forceNewCluster: true }), ' +
        `or ${programName()} --data-dir DIR --force-new-cluster`,
    );
  }
  const members = parse(join(dataDir, FILE));
  if (!members.some(({ name }) => existsSync(join(dataDir, name)))) return fresh;
  if (members.length === size) return members;
  throw new ValueError(`${dataDir} holds a cluster of ${members.length} members, not ${size}`);
}

function parse(path: string): StoredMembers {
  const invalid = `${path} is not a member list written by startCluster`;
  let members: unknown;
  try {
    members = JSON.parse(readFileSync(path, 'utf8'));
  } catch (cause) {
    throw new ValueError(invalid, { cause });
  }
  if (Array.isArray(members) && members.every((entry) => /^m\d+$/.test(entry?.name)))
    return members;
  throw new ValueError(invalid);
}

export async function writeMembersFile(dataDir: string, members: StoredMembers): Promise<void> {
  const path = join(dataDir, FILE);
  const entries = members.map(({ name, peerUrls }) => ({ name, peerUrls }));
  writeFileSync(`${path}.tmp`, `${JSON.stringify(entries)}\n`, { flush: true });
  renameSync(`${path}.tmp`, path);
  await systemDisk.syncDir(dataDir);
}
