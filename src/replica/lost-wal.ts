/**
 * The marker file of a member that has lost its WAL. While it exists, the member counts for no
 * quorum (`raft/recovery.ts`), also after a restart. See docs/raft.md for the limits.
 */

import type { Disk } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import { LostDataError } from './bootstrap-error.ts';
import type { Member } from './members.ts';

const MARKER = 'wal-lost';

interface Directory {
  readonly disk: Disk;
  readonly config: Settings;
}

/**
 * Whether a member without a log must recover, according to a peer's member list: it has run
 * before, and there are more than two voters. Of two, the other is in every quorum. It therefore has
 * every committed entry and the latest term, and cannot lead without this member.
 */
export function needsRecovery(members: readonly Member[], self: MemberId): boolean {
  const hasRun = members.some(({ id, clientUrls }) => id === self && clientUrls.length > 0);
  return hasRun && members.filter(({ isLearner }) => !isLearner).length > 2;
}

export async function hasLostWal({ disk, config }: Directory): Promise<boolean> {
  return (await disk.list(effective(config).memberDir)).includes(MARKER);
}

export async function markLostWal({ disk, config }: Directory): Promise<void> {
  const { memberDir } = effective(config);
  if (!(await hasLostWal({ disk, config }))) {
    const file = await disk.open(`${memberDir}/${MARKER}`, 'create');
    await file.sync().finally(() => file.close());
  }
  await disk.syncDir(memberDir);
}

export async function clearLostWal({ disk, config }: Directory): Promise<void> {
  if (!(await hasLostWal({ disk, config }))) return;
  const { memberDir } = effective(config);
  await disk.remove(`${memberDir}/${MARKER}`);
  await disk.syncDir(memberDir);
}

export const LOST_WAL_REMEDY: string =
  'Nothing was deleted. Replace the member (etcdctl member remove, member add, start with an ' +
  'empty data directory); if it is the only one, run etcdutl snapshot restore on a backup or ' +
  'on member/snap/db';

export function lostWalError(walDir: string, evidence: string): LostDataError {
  return new LostDataError(
    `the WAL in ${walDir} is truncated or lost: ${evidence}. ${LOST_WAL_REMEDY}`,
  );
}
