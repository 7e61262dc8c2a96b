/** `verify`: checks the backend and the WAL of a stopped member, and changes neither. */

import { tmpdir } from 'node:os';
import { EtcdError } from '../../base/errors.ts';
import { DecodeError } from '../../codec/wire.ts';
import { KvStore } from '../../mvcc/store.ts';
import { yieldToLoop } from '../../platform/clock.ts';
import { systemDisk } from '../../platform/disk.ts';
import { BootstrapError } from '../../replica/bootstrap/bootstrap-error.ts';
import { isCorrupt } from '../../storage/errors.ts';
import { RowTable } from '../../storage/rows.ts';
import type { RecoveredLog } from '../../wal/recover.ts';
import { listSegments, scanSegment } from '../../wal/scan.ts';
import { WalCorruptError } from '../../wal/segment.ts';
import { exists, join, statOf } from '../commands/files.ts';
import {
  backendPosition,
  checkConsistency,
  checkDataLossMarkers,
  DamageError,
  readWal,
  type StoppedMember,
} from './consistency.ts';
import { FOREIGN } from './defragment.ts';
import { whileStopped, withVerifiedCopy } from './read-only.ts';
import { databaseOf, findDatabase } from './stopped-member.ts';

interface VerifyOptions {
  /** The path of a data directory, or of just a backend's directory. */
  readonly path: string;
  /** The WAL's directory, or '' for the default. */
  readonly walDir: string;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

interface Finding {
  readonly part: string;
  readonly ok: boolean;
  /** The check's outcome. `unchecked` means that it could not finish, so the data may be fine. */
  readonly result: 'ok' | 'damaged' | 'unchecked';
  readonly detail: string;
}

export async function verify(options: VerifyOptions): Promise<readonly Finding[]> {
  const { path, timeoutMs, signal } = options;
  if (!statOf(path).isDirectory())
    throw new Error(`${path} is not a directory; check a snapshot file with "snapshot status"`);
  const isDataDir = (await systemDisk.list(path)).includes('member');
  if (!isDataDir && findDatabase(path) === null) {
    throw new Error(`${path} is neither a data directory nor a copy of member/snap/db`);
  }
  const database = isDataDir ? databaseOf(path) : path;
  const walDir = options.walDir || join(path, 'member', 'wal');
  const member = { disk: systemDisk, dataDir: path, walDir };
  const findings: Finding[] = [];
  const check = async <T extends { detail: string }>(part: string, run: () => Promise<T>) => {
    try {
      const result = await run();
      findings.push({ part, ok: true, result: 'ok', detail: result.detail });
      return result;
    } catch (error) {
      signal.throwIfAborted();
      const result = isDamage(error) ? 'damaged' : 'unchecked';
      findings.push({ part, ok: false, result, detail: explain(error) });
      return null;
    }
  };
  await whileStopped({ database, walDir, timeoutMs, signal }, async (scratch) => {
    const backend = await check('backend', () => verifyBackend(database, scratch, signal));
    if (!isDataDir) return;
    const wal = await check('wal', () => verifyWal(member));
    if (wal === null) return;
    await check('old wal segments', () => verifyOldSegments(walDir, wal.log, signal));
    if (backend === null) return;
    await check('consistency', async () => {
      await checkDataLossMarkers(member);
      await checkConsistency(member, backend, wal.log);
      return { detail: 'the WAL continues from the backend' };
    });
  }).catch((cause: unknown) => {
    throw new Error(explain(cause), { cause });
  });
  return findings;
}

function isDamage(error: unknown): boolean {
  const kinds = [DamageError, WalCorruptError, BootstrapError, DecodeError];
  if (isCorrupt(error) || kinds.some((kind) => error instanceof kind)) return true;
  // A bad sector in the WAL. Read errors in the backend arrive as `EngineError` instead.
  const { code, syscall } = error as NodeJS.ErrnoException;
  return code === 'EIO' && syscall === 'read';
}

function explain(error: unknown): string {
  const { message } = error as Error;
  if (isDamage(error) || !(message.includes(tmpdir()) && message.includes('etcdutl-'))) {
    return message;
  }
  return `${message}; set TMPDIR to a writable directory with space for a copy of the backend`;
}

async function verifyBackend(path: string, scratch: string, signal: AbortSignal) {
  if (findDatabase(path) === null) {
    if (exists(path) && statOf(path).isFile()) throw new Error(FOREIGN);
    throw new DamageError(`there is no backend in ${path}`);
  }
  // Opening the copy migrates an older format. The migration reports damage through `onNotice`
  // instead of throwing, so collect those notices.
  const damage: string[] = [];
  const onNotice = (level: string, message: string, fields: unknown): void => {
    if (level === 'error') damage.push(`${message} ${JSON.stringify(fields)}`);
  };
  return withVerifiedCopy(path, { scratch, signal, onNotice }, async (engine) => {
    if (damage.length > 0) throw new DamageError(damage.join('; '));
    const rows = await RowTable.open(engine);
    const position = backendPosition((key) => rows.get(key));
    const store = await KvStore.open(rows, { yieldToLoop });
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

/** Verifies the segments before the last snapshot, which only a backend rebuild reads. */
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
    throw new DamageError(`${cause.message}; a start does not need this segment`, { cause });
  }
  return { detail: `${old.length} checked` };
}
