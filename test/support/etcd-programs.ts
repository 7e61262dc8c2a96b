// The programs that tests give to the kit as its option `program`.
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { findBinaries } from '../compat/binaries.ts';
import { THIS_BUILD } from './server.ts';

const { go, older } = await findBinaries();
const folder = mkdtempSync(join(tmpdir(), 'etcd-programs-'));
afterAll(() => rmSync(folder, { recursive: true }));

/** Writes a shell script, and returns its path. */
export function script(name: string, text: string): string {
  const path = join(folder, name);
  writeFileSync(path, `#!/bin/sh\n${text}\n`, { mode: 0o755 });
  return path;
}

export const EMBEDDED = '';
export const ETCD_3_7 = must(go[0], 'the reference etcd');
/** Debian's package. */
export const ETCD_3_4 = must(
  older?.version.startsWith('3.4.') ? older.command[0] : null,
  'etcd 3.4',
);
export const OUR_PROGRAM = script('etcd-node', `exec '${THIS_BUILD.join("' '")}' "$@"`);
