/** Fills the quota of a lab's etcd, and recovers from that as an operator would. */

import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { errors } from '../base/errors.ts';
import { connect, type EtcdClient } from '../client/client.ts';
import { ClientError } from '../client/errors.ts';
import { MEMBERS } from './files.ts';
import { configOf, labError } from './lab.ts';
import { endpoints, type MemberConfig, tlsOptions } from './members.ts';

const MIB = 1024 * 1024;
/** Limit: each member stores the filler twice, in its WAL and its backend. */
const QUOTA_BYTES_MAX = 256 * MIB;
const TIMEOUT_MS = 30_000;
const FILLER = '/lab-filler';
/** The alarm survives a restart of the lab, and so does this file. */
const MARKER = 'quota-filled';

export const isQuotaFilled = (): boolean => existsSync(MARKER);

export function checkQuota(): void {
  for (const name of MEMBERS) {
    const bytes = configOf<MemberConfig>(name)['quota-backend-bytes'] ?? 0;
    if (bytes > 0 && bytes <= QUOTA_BYTES_MAX) continue;
    throw labError(
      `the quota is too large to fill: set quota-backend-bytes in ${name}.yml to at most ` +
        `${QUOTA_BYTES_MAX} and restart the lab`,
    );
  }
}

export async function fillQuota(): Promise<void> {
  await using client = openClient();
  writeFileSync(MARKER, '');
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

/** Needs all members. */
export async function freeQuota(): Promise<void> {
  await using client = openClient();
  const { revision } = await client.delete(FILLER, { repeatable: true });
  await client.compact(revision).catch((error: unknown) => {
    if (!(error instanceof ClientError && error.is(errors.compacted))) throw error;
  });
  for (const endpoint of endpoints()) {
    // A linearizable read waits until this member has applied the compaction.
    await client.count(FILLER, { endpoint });
    await client.maintenance.defragment(endpoint);
  }
  for (const alarm of await client.maintenance.alarms()) {
    if (alarm.type === 'NOSPACE') await client.maintenance.disarm(alarm);
  }
  rmSync(MARKER);
}

function openClient(): EtcdClient {
  return connect(endpoints(), { tls: tlsOptions(), timeoutMs: TIMEOUT_MS });
}
