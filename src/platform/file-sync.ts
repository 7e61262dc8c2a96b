/**
 * Syncs a `FileHandle` through its descriptor. Yarn's Plug'n'Play replaces the class with one whose
 * `sync` and `datasync` throw. Unlike with those, `close` does not wait for a sync in progress.
 */

import fs from 'node:fs';
import type { FileHandle } from 'node:fs/promises';
import { promisify } from 'node:util';

export function fsync(file: FileHandle): Promise<void> {
  return promisify(fs.fsync)(file.fd);
}

export function fdatasync(file: FileHandle): Promise<void> {
  return promisify(fs.fdatasync)(file.fd);
}
