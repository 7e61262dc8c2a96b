// Damages data directories the way a failing disk would.

import { randomBytes } from 'node:crypto';
import { closeSync, openSync, readdirSync, readFileSync, statSync, writeSync } from 'node:fs';
import { join } from 'node:path';

/** Large enough for a value file, where it is stored verbatim. */
export function largeValue(): string {
  return randomBytes(2000).toString('hex');
}

/** All non-empty files below `dir`. Reading an empty LOCK file would release its lock. */
export function filesIn(dir: string): Map<string, Buffer> {
  const files = new Map<string, Buffer>();
  for (const name of readdirSync(dir, { recursive: true, encoding: 'utf8' })) {
    const stats = statSync(join(dir, name), { throwIfNoEntry: false });
    if (stats?.isFile() === true && stats.size > 0) files.set(name, readFileSync(join(dir, name)));
  }
  return files;
}

/** Flips one bit of `value` in the first file that holds it. Returns its path, or `null`. */
export function flipBit(dir: string, value: string): string | null {
  for (const [name, bytes] of filesIn(dir)) {
    const at = bytes.indexOf(value);
    if (at < 0) continue;
    const fd = openSync(join(dir, name), 'r+');
    writeSync(fd, Buffer.of(bytes.readUInt8(at) ^ 1), 0, 1, at);
    closeSync(fd);
    return join(dir, name);
  }
  return null;
}
