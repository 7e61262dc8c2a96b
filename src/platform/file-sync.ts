/**
 * Syncs a `FileHandle` through its descriptor, because its own `sync` and `datasync` throw under
 * Yarn's Plug'n'Play. The handle's `close` does not wait for a sync that was started this way.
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
