/** Tests that the primary archives its WAL. */

import { type Lab, poll, quiet } from '../../cluster/lab.ts';
import { followLog } from '../../cluster/logs.ts';
import { leaderOf } from '../../cluster/nodes.ts';
import type { Caveat } from '../../scenario/result.ts';
import { warning } from '../classes.ts';

/** PostgreSQL restarts an archiver that has died after 10 s, so this allows for several attempts. */
const ARCHIVE_MS_MAX = 30_000;

/** Ends the current WAL segment if archiving is set up. PostgreSQL 15 added archive_library. */
const SWITCH = `select pg_walfile_name(pg_switch_wal()) as name
  where current_setting('archive_mode') <> 'off' and exists (
    select from pg_settings where name in ('archive_command', 'archive_library') and setting <> '')`;

/** Returns a finding unless the primary archives a new segment. */
export async function archiveFindings(lab: Lab): Promise<Caveat[]> {
  const leader = leaderOf(lab);
  const readLog = followLog(lab, leader);
  const [segment] = await lab.probes.query<{ name: string }>(leader, SWITCH);
  if (segment === undefined) return [];
  const holds = async (condition: string): Promise<boolean> =>
    (await lab.probes.query(leader, `select from pg_stat_archiver where ${condition}`)).length > 0;
  const isArchived = `last_archived_wal >= '${segment.name}' collate "C"`;
  const obstacle = async () => ((await holds(isArchived)) ? null : 'it is not archived');
  if ((await poll(lab, quiet, 'the archive', obstacle, ARCHIVE_MS_MAX)) === null) return [];
  // A command that cannot start, or that a signal ends, kills the archiver before it can count that.
  const hasFailed =
    (await holds(`last_failed_time > coalesce(last_archived_time, '-infinity')`)) ||
    readLog().some((line) => /FATAL: +archive command /.test(line));
  const text = hasFailed
    ? 'archive_command keeps failing, so WAL is not archived'
    : `No WAL was archived within ${ARCHIVE_MS_MAX / 1000} s`;
  if (hasFailed && lab.sandbox === undefined) return [warning('archive-error', `${text}.`)];
  const doubt = lab.sandbox ? ', but the sandbox may hide its program or repository' : '';
  return [warning('archive-untested', `${text}${doubt}.`, 'archive-error')];
}
