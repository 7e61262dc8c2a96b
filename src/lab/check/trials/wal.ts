/**
 * Generates as much WAL as a busy database would, since missing WAL can prevent a node's rejoin.
 */

import { type Lab, poll, quiet, until } from '../../cluster/lab.ts';
import { followLog } from '../../cluster/logs.ts';
import { leaderOf, timingOf } from '../../cluster/nodes.ts';
import { labError, loginOf } from '../../config/directory.ts';
import { Connection } from '../../observe/sql.ts';

export const MB = 2 ** 20;
/** Limit: the most extra WAL to write. Each node may keep twice this amount on disk. */
const BYTES_MAX = 8192 * MB;
const SEGMENT_MS_MAX = 60_000;
/**
 * How long to wait for logical slots to release old WAL. A slot does so only after a WAL record
 * that PostgreSQL writes every 15 s.
 */
const RELEASE_MS_MAX = 60_000;
/** The errors that pg_rewind and a standby log when WAL is missing. */
const MISSING =
  /could not find previous WAL record|requested WAL segment \w+ has already been removed/;

export function walBytesOf(text: string): number {
  const [, count, unit] = /^(\d+)(MB|GB)$/.exec(text) ?? [];
  const bytes = text === '0' ? 0 : Number(count) * (unit === 'GB' ? 1024 : 1) * MB;
  if (bytes <= BYTES_MAX) return bytes;
  throw labError('--wal must be 0 or a size of up to 8GB, such as 256MB');
}

/**
 * Advances the primary's WAL, and returns its end once the connected standbys have it. It switches
 * segments instead of filling them, since PostgreSQL keeps and removes WAL by whole segments.
 */
async function advance(lab: Lab, bytes: number): Promise<string> {
  const leader = leaderOf(lab);
  const connection = new Connection(loginOf(lab, leader));
  const timer = setTimeout(() => connection.close(), SEGMENT_MS_MAX);
  const step = `select pg_logical_emit_message(false, 'etcd-node lab', ''), pg_switch_wal() as lsn,
    pg_size_bytes(current_setting('wal_segment_size'))::int as size`;
  const late = `select application_name as name from pg_stat_replication
    where state = 'streaming' and flush_lsn < $1`;
  let end = '0/0';
  try {
    // The first WAL switch is not counted, because it only ends the current segment.
    for (let written = 0, size = 0; written < bytes; ) {
      written += size;
      const [row] = await connection.query<{ lsn: string; size: number }>(step);
      end = row?.lsn ?? end;
      size = row?.size ?? bytes;
      const obstacle = async (): Promise<string | null> =>
        (await connection.query<{ name: string }>(late, [end]))[0]?.name ?? null;
      await until(lab, quiet, 'a standby to receive the WAL', obstacle, SEGMENT_MS_MAX);
      timer.refresh();
    }
  } finally {
    clearTimeout(timer);
    connection.close();
  }
  lab.timeline.action(`${leader} wrote ${bytes / MB} MB of WAL`);
  return end;
}

/**
 * Waits until the query `text` finds no slot on the primary. A timeout is no error: a slot that
 * never releases the WAL is part of the setup under test.
 */
async function untilSlotsRelease(lab: Lab, what: string, text: string, ms: number): Promise<void> {
  const obstacle = async () => ((await lab.probes.query(leaderOf(lab), text)).length ? '' : null);
  await poll(lab, quiet, what, obstacle, ms);
}

/** Writes WAL after a checkpoint, which pg_rewind will later need from the old primary. */
export async function writeWalBefore(lab: Lab, bytes: number): Promise<void> {
  await lab.probes.query(leaderOf(lab), 'checkpoint');
  const text = `select from pg_replication_slots
    where slot_type = 'logical' and restart_lsn < '${await advance(lab, bytes)}'`;
  await untilSlotsRelease(lab, 'the logical slots', text, RELEASE_MS_MAX);
}

/** Writes WAL that the absent node will need, and then a checkpoint, which may remove that WAL. */
export async function writeWalDuring(lab: Lab, bytes: number): Promise<void> {
  await advance(lab, bytes);
  // The slot of a dead machine stays active until wal_sender_timeout, which may have only just
  // ended. If Patroni means to drop the slot, it must get to do so, or the slot would keep the WAL.
  const text = "select from pg_replication_slots where slot_type = 'physical' and not active";
  await untilSlotsRelease(lab, 'the unused slots', text, 2 * timingOf(lab).loopMs);
  await lab.probes.query(leaderOf(lab), 'checkpoint');
}

/** Follows the nodes' logs. The returned function gives the first new error about missing WAL. */
export function watchMissingWal(lab: Lab): () => string | undefined {
  const logs = lab.nodes.map((node) => followLog(lab, node));
  return () => logs.map((read) => MISSING.exec(read().join('\n'))?.[0]).find(Boolean);
}
