/** `verify`: checks the backend and the WAL of a stopped member, and changes neither. */

import { EtcdError } from '../base/errors.ts';
import { join, statOf } from '../commands/files.ts';
import { KvStore } from '../mvcc/store.ts';
import { breathe } from '../platform/clock.ts';
import { systemDisk } from '../platform/disk.ts';
import { RowTable } from '../storage/rows.ts';
import type { RecoveredLog } from '../wal/recover.ts';
import { listSegments, scanSegment } from '../wal/scan.ts';
import { WalCorruptError } from '../wal/segment.ts';
import { backendPosition, checkConsistency, readWal, type StoppedMember } from './consistency.ts';
import { FOREIGN } from './defragment.ts';
import { databaseOf, findDatabase, whileLocked, withVerifiedCopy } from './stopped-member.ts';

interface VerifyOptions {
  /** A data directory, or a backend by itself. */
  readonly path: string;
  /** Empty for the default. */
  readonly walDir: string;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

export interface Finding {
  readonly part: string;
  readonly ok: boolean;
  readonly detail: string;
}

export async function verify(options: VerifyOptions): Promise<readonly Finding[]> {
  const { path, timeoutMs, signal } = options;
  if (!statOf(path).isDirectory())
    throw new Error(`${path} is not a directory; check a snapshot file with "snapshot status"`);
  const isDataDir = (await systemDisk.list(path)).includes('member');
  if (!isDataDir && (await findDatabase(path)) === null) {
    throw new Error(`${path} is neither a data directory nor a copy of member/snap/db`);
  }
  const database = isDataDir ? databaseOf(path) : path;
  const walDir = options.walDir || join(path, 'member', 'wal');
  const member = { disk: systemDisk, dataDir: path, walDir };
  const findings: Finding[] = [];
  const check = async <T extends { detail: string }>(part: string, run: () => Promise<T>) => {
    try {
      const result = await run();
      findings.push({ part, ok: true, detail: result.detail });
      return result;
    } catch (error) {
      signal.throwIfAborted();
      findings.push({ part, ok: false, detail: (error as Error).message });
      return null;
    }
  };
  await whileLocked(database, timeoutMs, async () => {
    const backend = await check('backend', () => verifyBackend(database, signal));
    if (!isDataDir) return;
    const wal = await check('wal', () => verifyWal(member));
    if (wal === null) return;
    await check('old wal segments', () => verifyOldSegments(walDir, wal.log, signal));
    if (backend === null) return;
    await check('consistency', async () => {
      await checkConsistency(member, backend, wal.log);
      return { detail: 'the WAL continues from the backend' };
    });
  });
  return findings;
}

async function verifyBackend(path: string, signal: AbortSignal) {
  if (statOf(path).isFile()) throw new Error(FOREIGN);
  // Migrating the copy of an older format reports the damage that it can detect.
  const damage: string[] = [];
  const onNotice = (level: string, message: string, fields: unknown): void => {
    if (level === 'error') damage.push(`${message} ${JSON.stringify(fields)}`);
  };
  return withVerifiedCopy(path, { signal, onNotice }, async (engine) => {
    if (damage.length > 0) throw new Error(damage.join('; '));
    const rows = await RowTable.open(engine);
    const position = backendPosition((key) => rows.get(key));
    const store = await KvStore.open(rows, { breathe });
    const hashed = await store.hashKv(0, signal);
    if (hashed instanceof EtcdError) throw hashed;
    const { applied } = position;
    const detail = `applied index ${applied}, revision ${store.revision}, hash ${hashed.hash}`;
    return { ...position, detail };
  });
}

async function verifyWal(member: StoppedMember) {
  const log = await readWal(member);
  const { snapshot, entries, last } = log;
  const torn = last.torn === null ? '' : '; the next start drops an interrupted append';
  return {
    log,
    detail: `snapshot at ${snapshot.index}, last index ${snapshot.index + entries.length}${torn}`,
  };
}

/** A start does not read these; only a rebuild of the backend does. */
async function verifyOldSegments(dir: string, { snapshot }: RecoveredLog, signal: AbortSignal) {
  const segments = await listSegments(systemDisk, dir);
  const old = segments.slice(
    0,
    segments.findLastIndex(({ firstIndex }) => firstIndex <= snapshot.index),
  );
  try {
    for (const { file } of old) {
      for await (const _ of scanSegment(systemDisk, join(dir, file))) signal.throwIfAborted();
    }
  } catch (cause) {
    if (!(cause instanceof WalCorruptError)) throw cause;
    throw new Error(`${cause.message}; a start does not need this segment`, { cause });
  }
  return { detail: `${old.length} checked` };
}
