/**
 * A member that has lost acknowledged entries could help elect a leader that lacks them too. A
 * marker file stops it from voting, across restarts, until it has applied a new proposal of its
 * own, which shows that it has caught up with the leader. See docs/raft.md for the limits.
 */

import type { Disk } from '../base/ports.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import { LostDataError } from './bootstrap-error.ts';

const MARKER = 'wal-lost';

interface Directory {
  readonly disk: Disk;
  readonly config: Settings;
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
