/** Fills the quota of a lab's etcd, and recovers from that as an operator would. */

import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { errors } from '../../base/errors.ts';
import { ClientError } from '../../client/errors.ts';
import { type Directory, labError, memberConfigOf } from '../config/directory.ts';
import { endpoints, openClient } from './members.ts';

const MIB = 1024 * 1024;
/**
 * Limit: the largest etcd quota that the lab fills. Each member needs twice as much disk space,
 * because it stores the data in both its WAL and its backend.
 */
const QUOTA_BYTES_MAX = 256 * MIB;
const FILLER = '/lab-filler';
/** A marker file records that the quota was filled, since the alarm survives a lab's restart. */
const markerOf = ({ folder }: Directory): string => join(folder, 'quota-filled');

export const isQuotaFilled = (lab: Directory): boolean => existsSync(markerOf(lab));
export const forgetQuota = (lab: Directory): void => rmSync(markerOf(lab), { force: true });

function checkQuota(lab: Directory): void {
  for (const name of lab.members) {
    const bytes = memberConfigOf(lab, name)['quota-backend-bytes'] ?? 0;
    if (bytes > 0 && bytes <= QUOTA_BYTES_MAX) continue;
    throw labError(
      `the quota is too large to fill: set quota-backend-bytes in ${name}.yml to at most ` +
        `${QUOTA_BYTES_MAX} and restart the lab`,
    );
  }
}

export async function fillQuota(lab: Directory): Promise<void> {
  checkQuota(lab);
  await using client = openClient(lab);
  writeFileSync(markerOf(lab), '');
  const value = Buffer.alloc(MIB);
  try {
    for (let bytes = 0; bytes <= QUOTA_BYTES_MAX; bytes += MIB) {
      await client.put(FILLER, value, { repeatable: true });
    }
  } catch (error) {
    if (error instanceof ClientError && error.is(errors.noSpace)) return;
    throw error;
  }
  throw labError('etcd still accepts writes: restart the lab after changing its quota');
}

/** Deletes the filler, compacts, defragments and clears the alarm. All members must be running. */
export async function freeQuota(lab: Directory): Promise<void> {
  await using client = openClient(lab);
  const { revision } = await client.delete(FILLER, { repeatable: true });
  await client.compact(revision).catch((error: unknown) => {
    if (!(error instanceof ClientError && error.is(errors.compacted))) throw error;
  });
  for (const endpoint of endpoints(lab)) {
    // A linearizable read waits until this member has applied the compaction.
    await client.count(FILLER, { endpoint });
    await client.maintenance.defragment(endpoint);
  }
  for (const alarm of await client.maintenance.alarms()) {
    if (alarm.type === 'NOSPACE') await client.maintenance.disarm(alarm);
  }
  forgetQuota(lab);
}
