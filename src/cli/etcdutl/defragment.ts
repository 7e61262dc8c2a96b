/** `defrag`: frees the disk space of deleted rows in a stopped member's data directory. */

import { closing } from '../../base/closing.ts';
import { goDuration } from '../../go-forms/duration.ts';
import { humanBytes } from '../../go-forms/human-bytes.ts';
import type { Log } from '../../log/log.ts';
import { systemClock } from '../../platform/clock.ts';
import { statOf } from '../commands/files.ts';
import { keepingOwner } from './ownership.ts';
import { databaseOf, findDatabase, openDatabase, whileLocked } from './stopped-member.ts';

export async function defragment(dataDir: string, timeoutMs: number, log: Log): Promise<void> {
  const path = databaseOf(dataDir);
  statOf(path);
  if (findDatabase(path) !== path) throw new Error(FOREIGN);
  await keepingOwner(path, null, () =>
    whileLocked(path, timeoutMs, () => compact(path, timeoutMs, log)),
  );
}

async function compact(path: string, timeoutMs: number, log: Log): Promise<void> {
  await using engine = closing(await openDatabase(path, timeoutMs, log));
  const since = systemClock.monotonic();
  const before = await engine.sizeOnDisk();
  log.info('defragmenting', { path, ...sizeFields(before) });
  await engine.compact();
  const after = await engine.sizeOnDisk();
  log.info('finished defragmenting directory', {
    path,
    'current-db-size-bytes-diff': after - before,
    ...sizeFields(after),
    took: goDuration(systemClock.monotonic() - since),
  });
}

function sizeFields(bytes: number): Readonly<Record<string, string | number>> {
  return { 'current-db-size-bytes': bytes, 'current-db-size': humanBytes(bytes) };
}

export const FOREIGN = 'the database is a file of the Go server: use the etcdutl that came with it';
