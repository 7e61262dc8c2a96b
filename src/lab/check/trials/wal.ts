/**
 * Generates as much WAL as a busy database would, since missing WAL can prevent a node's rejoin.
 */

import { isOlder } from '../../../base/patroni-version.ts';
import { type Lab, poll, quiet, until } from '../../cluster/lab.ts';
import { followLog } from '../../cluster/logs.ts';
import { leaderOf, patronictl, timingOf } from '../../cluster/nodes.ts';
import { appliedConfigOf, labError, loginOf, mappingAt } from '../../config/directory.ts';
import { INTRODUCED } from '../../config/features.ts';
import { Connection } from '../../observe/sql.ts';
import { SLOT_KEYS } from '../files/cluster-files.ts';

export const MB = 2 ** 20;
/** Limit: the most extra WAL to write. Each node may keep twice this amount on disk. */
const BYTES_MAX = 8192 * MB;
const SEGMENT_MS_MAX = 60_000;
/**
 * How long to wait for logical slots to release old WAL. A slot does so only after a WAL record
 * that PostgreSQL writes every 15 s.
 */
const RELEASE_MS_MAX = 60_000;
/** Patroni takes a cycle each to apply a setting, to expire a slot and to drop it. One is spare. */
const EXPIRY_CYCLES = 4;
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
    for (let written = 0, size = 0; written < bytes;) {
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

/** Returns whether the primary has no slot that meets `condition`, within `ms`. */
async function hasNoSlot(lab: Lab, condition: string, ms: number): Promise<boolean> {
  const text = `select from pg_replication_slots where ${condition}`;
  const obstacle = async () => ((await lab.probes.query(leaderOf(lab), text)).length ? '' : null);
  return (await poll(lab, quiet, 'the slots to release their WAL', obstacle, ms)) === null;
}

/**
 * Writes WAL after a checkpoint, which pg_rewind will later need from the old primary. Returns
 * whether the logical slots have released it.
 */
export async function writeWalBefore(lab: Lab, bytes: number): Promise<boolean> {
  await lab.probes.query(leaderOf(lab), 'checkpoint');
  const isBehind = `slot_type = 'logical' and restart_lsn < '${await advance(lab, bytes)}'`;
  return hasNoSlot(lab, isBehind, RELEASE_MS_MAX);
}

/**
 * Writes WAL that the absent node will need, and then a checkpoint, which may remove that WAL.
 * Returns whether the node's slot was gone by then, unless that is a permanent one.
 */
export async function writeWalDuring(lab: Lab, bytes: number): Promise<boolean> {
  await advance(lab, bytes);
  const isReleased = await expireSlots(lab);
  await lab.probes.query(leaderOf(lab), 'checkpoint');
  return isReleased;
}

/**
 * Lets the slots of absent nodes expire, as they do in a longer failure. Patroni 4 keeps them for
 * `member_slots_ttl`, which is half an hour by default, so this shortens that for a moment.
 */
async function expireSlots(lab: Lab): Promise<boolean> {
  const dynamic = appliedConfigOf(lab, leaderOf(lab));
  const permanent = SLOT_KEYS.flatMap((key) => Object.keys(mappingAt(dynamic, key)));
  const names = permanent.filter((name) => /^\w+$/.test(name));
  const isUnused = `slot_type = 'physical' and not active and slot_name <> all('{${names}}')`;
  const { ttlMs, loopMs } = timingOf(lab);
  const isGone = () => hasNoSlot(lab, isUnused, ttlMs + EXPIRY_CYCLES * loopMs);
  if (isOlder(lab.versions.patroni, INTRODUCED['bootstrap.dcs.member_slots_ttl'])) return isGone();
  if (await hasNoSlot(lab, isUnused, 0)) return true;
  const keepFor = (time: unknown) =>
    patronictl(lab, quiet, 'edit-config', '--force', '--quiet', `--set=member_slots_ttl=${time}`);
  await keepFor(1);
  lab.timeline.action('the lab lets the slots of absent nodes expire');
  const hasExpired = await isGone();
  await keepFor(dynamic['member_slots_ttl'] ?? null);
  return hasExpired;
}

/** Follows the nodes' logs. The returned function gives the first new error about missing WAL. */
export function watchMissingWal(lab: Lab): () => string | undefined {
  const logs = lab.nodes.map((node) => followLog(lab, node));
  return () => logs.map((read) => MISSING.exec(read().join('\n'))?.[0]).find(Boolean);
}
