/**
 * The checks and log lines with which etcd starts, before it opens its listeners: it determines
 * whether the data directory is empty or belongs to a member or a v2 proxy, and it validates the
 * settings a second time. Nothing is written to disk, and no file is read.
 */

import { existsSync, globSync, readdirSync } from 'node:fs';
import { errorCode } from '../base/errors.ts';
import type { Settings } from '../config/flags.ts';
import { writeNotes } from '../config/note.ts';
import { effective } from '../config/start.ts';
import { validate } from '../config/validate.ts';
import { goReason } from '../go-forms/errno.ts';
import type { Log } from '../log/log.ts';

type DirType = 'member' | 'proxy' | 'empty';

export const OWNER_HINT = 'run as the owner of that directory, or change its owner';

/**
 * Logs whether the server is starting with an empty data directory or an initialized one, and then
 * logs the warnings about its settings. Exits the process if the data directory cannot be listed,
 * or if it belongs to a v2 proxy.
 */
export function announceStart(config: Settings, log: Log): void {
  const dirType = dirTypeOf(config.dataDir, log);
  const isNew = dirType === 'empty';
  const what = isNew ? 'Initialize and start etcd server' : 'server has already been initialized';
  log.info(what, { 'data-dir': config.dataDir, 'dir-type': dirType });
  if (dirType === 'proxy') {
    log.panic('v2 http proxy has already been deprecated in 3.6', { 'dir-type': dirType });
  }
  // etcd validates its settings again at this point, and so logs the warnings twice.
  writeNotes(validate(config).notes, { byDefault: log, configured: log });
}

/** A failed first start can leave a backend, and `--wal-dir` may be right while `--data-dir` is not. */
export function hasData(config: Settings): boolean {
  const { snapDir, walDir } = effective(config);
  return existsSync(snapDir) && globSync('*.wal', { cwd: walDir }).length > 0;
}

function dirTypeOf(dataDir: string, log: Log): DirType {
  const names = new Set(namesIn(dataDir, log));
  for (const filename of names) {
    // When a member with unusable data rejoins its cluster through `--ext-join`, it moves the old
    // data to a directory `set-aside-N`, so those directories are expected too.
    if (/^(member|proxy|set-aside-\d+)$/.test(filename)) continue;
    log.warn('found invalid file under data directory', { filename, 'data-dir': dataDir });
  }
  if (names.has('member') && names.has('proxy')) {
    log.fatal('invalid datadir; both member and proxy directories exist');
  }
  return names.has('member') ? 'member' : names.has('proxy') ? 'proxy' : 'empty';
}

function namesIn(dir: string, log: Log): readonly string[] {
  try {
    return readdirSync(dir).sort();
  } catch (error) {
    const code = errorCode(error);
    if (code === 'ENOENT') return [];
    return log.fatal('failed to list data directory', {
      dir,
      error: `${code === 'ENOTDIR' ? 'readdirent' : 'open'} ${dir}: ${goReason(error)}`,
      ...(code === 'EACCES' && { hint: OWNER_HINT }),
    });
  }
}
