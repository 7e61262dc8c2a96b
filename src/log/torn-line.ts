/** Repairs a log file that ends in a partial line after a crash or a full disk. */

import { closeSync, fstatSync, ftruncateSync, openSync, readSync, writeSync } from 'node:fs';

/** Limit: how far back the beginning of the last line is looked for. */
const LINE_BYTES_MAX = 64 * 1024;
const NEWLINE = 0x0a;

/**
 * Removes a partial last line that matches `prefix`, and returns whether it did. Any other partial
 * line was not written by this log, so it only gets a newline. Throws on file system errors.
 */
export function removeTornLine(path: string, prefix: string): boolean {
  const descriptor = openSync(path, 'r+');
  try {
    const { size } = fstatSync(descriptor);
    const tail = Buffer.alloc(Math.min(size, LINE_BYTES_MAX));
    readSync(descriptor, tail, 0, tail.length, size - tail.length);
    const torn = tail.subarray(tail.lastIndexOf(NEWLINE) + 1);
    if (torn.length === 0) return false;
    // After a power cut, blocks that were not written read as zeros.
    const [start = ''] = torn.toString('latin1', 0, prefix.length).split('\0');
    const isOwn = torn.length < LINE_BYTES_MAX && prefix.startsWith(start);
    if (isOwn) ftruncateSync(descriptor, size - torn.length);
    else writeSync(descriptor, '\n', size);
    return isOwn;
  } finally {
    closeSync(descriptor);
  }
}
