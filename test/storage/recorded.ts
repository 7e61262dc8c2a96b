// The data directories that releases wrote, recorded so that .ci/run need not build those releases.
// recorded.long.test.ts writes them, and compares them with real builds.
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';
import type { EtcdClient } from '../../src/index.ts';
import { commitOf } from '../support/releases.mjs';
import { readAll } from './member.ts';
import { scratch } from './rows.ts';

export const ARCHIVE = join(import.meta.dirname, '../fixtures/released/data.tar.xz');

/** The releases with a recorded data directory. Add one when a later one stores data differently. */
export const WITH_DATA = ['0.1.0', '0.2.0', '0.3.0', '0.4.0', '0.5.0'];

/** The directory is removed after the test. */
export async function recordedData(version: string) {
  const directory = await scratch(onTestFinished);
  execFileSync('tar', ['-xf', ARCHIVE, '-C', directory]);
  const dataDir = join(directory, commitOf(version));
  return { dataDir, digest: readFileSync(`${dataDir}.sha256`, 'utf8') };
}

/** A digest of all that a member stores. */
export async function digestOf(client: EtcdClient): Promise<string> {
  const text = JSON.stringify(await readAll(client), (_, value) =>
    typeof value === 'bigint' ? String(value) : value,
  );
  return createHash('sha256').update(text).digest('hex');
}
