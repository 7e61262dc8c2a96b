/**
 * `migrate`: etcd's tool converts a data directory to another release's schema. This server has a
 * single schema, which etcd cannot read, so this succeeds only if the target is the current
 * version.
 */

import { metaRows } from '../../base/buckets.ts';
import { parseVersion, type Version } from '../../base/version.ts';
import { goQuote } from '../../config/go-text.ts';
import type { Log } from '../../log/log.ts';
import { type Call, CommandError, Exit } from '../commands/command.ts';
import { statOf } from '../commands/files.ts';
import { FOREIGN } from './defragment.ts';
import { readDatabase } from './read-only.ts';
import { databaseOf, findDatabase } from './stopped-member.ts';

const MINOR_MIN = 5;

export async function migrate({ flag, isSet }: Call, log: Log, signal: AbortSignal): Promise<void> {
  if (isSet('force')) log.warn('--force has no effect: the storage version cannot be overridden');
  const target = targetOf(flag('target-version'));
  const path = databaseOf(flag('data-dir'));
  statOf(path);
  if (findDatabase(path) !== path) throw new Error(FOREIGN);
  const source = { database: path, timeoutMs: Number(flag('timeout')), signal };
  await readDatabase(source, async (engine) => {
    const stored = engine.get(metaRows.storageVersion);
    const current = stored === null ? null : parseVersion(Buffer.from(stored).toString('utf8'));
    if (current === null) throw new Error('the database has no storage version yet');
    if (shortText(current) !== shortText(target)) {
      const from = `of storage version ${goQuote(shortText(current))}`;
      throw new Error(`a database ${from} cannot be migrated to ${goQuote(shortText(target))}`);
    }
    log.info('storage version up-to-date', { 'storage-version': shortText(current) });
  });
}

function targetOf(text: string): Version {
  if (text.split('.').length !== 2) {
    const problem = `wrong target version format, expected "X.Y", got ${goQuote(text)}`;
    throw new CommandError(Exit.BAD_ARGS, problem);
  }
  const wrong = text.split('.').find((part) => !/^\d+$/.test(part));
  if (wrong !== undefined) {
    const reason = `strconv.ParseInt: parsing ${goQuote(wrong)}: invalid syntax`;
    throw new CommandError(Exit.BAD_ARGS, `failed to parse target version: ${reason}`);
  }
  const [major = 0, minor = 0] = text.split('.').map(Number);
  const target = { major, minor, patch: 0 };
  if (major < 3 || (major === 3 && minor < MINOR_MIN)) {
    const problem = `target version ${goQuote(shortText(target))} not supported. Minimal "3.5"`;
    throw new CommandError(Exit.BAD_ARGS, problem);
  }
  return target;
}

function shortText({ major, minor }: Version): string {
  return `${major}.${minor}`;
}
