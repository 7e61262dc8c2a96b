/** Temporary directories that are removed on close, or at exit if a test forgets to close. */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const open = new Set<string>();

export function makeTempDir(): string {
  const dir = mkdtempSync(join(tmpdir(), 'etcd-node-'));
  if (open.size === 0) process.on('exit', removeAll);
  open.add(dir);
  return dir;
}

export function removeTempDir(dir: string): void {
  if (open.delete(dir)) rmSync(dir, { recursive: true, force: true });
  if (open.size === 0) process.off('exit', removeAll);
}

function removeAll(): void {
  for (const dir of open) removeTempDir(dir);
}
