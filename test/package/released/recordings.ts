// What is recorded of the releases, so that .ci/run need not build them. recordings.long.test.ts
// writes the files, and compares them with real builds.
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';
import type { EtcdClient } from '../../../src/index.ts';
import { readAll } from '../../storage/member.ts';
import { scratch } from '../../storage/rows.ts';

export const RECORDINGS = join(import.meta.dirname, '../../fixtures/released');

/** The union of all releases, so a release adds only what is new in it. */
export interface Surface {
  readonly releases: readonly string[];
  readonly bin: Record<string, string>;
  entryPoints: readonly string[];
  /** For each way to import the package, the kind of each export. */
  readonly exports: Record<string, object>;
  /** For each command, its flags and subcommands. */
  readonly commands: Record<string, readonly string[]>;
  /** For each gRPC method, its paths in the gateway. */
  readonly methods: Record<string, readonly string[]>;
  readonly statuses: Record<string, number>;
}

/** The releases with a recorded data directory. Add one when a later one stores data differently. */
export const WITH_DATA = ['bc62f5b', '50064bc', 'eefdbee', '6dedf14', '475e55d'];

export function recordedSurface(): Surface {
  return JSON.parse(readFileSync(join(RECORDINGS, 'surface.json'), 'utf8'));
}

/** A directory with the archive's files, which is removed after the test. */
export async function unpack(name: 'data' | 'declarations'): Promise<string> {
  const directory = await scratch(onTestFinished);
  execFileSync('tar', ['-xf', join(RECORDINGS, `${name}.tar.xz`), '-C', directory]);
  return directory;
}

export async function recordedData(commit: string) {
  const dataDir = join(await unpack('data'), commit);
  return { dataDir, digest: readFileSync(`${dataDir}.sha256`, 'utf8') };
}

/** A digest of all that a member stores. */
export async function digestOf(client: EtcdClient): Promise<string> {
  const text = JSON.stringify(await readAll(client), (_, value) =>
    typeof value === 'bigint' ? String(value) : value,
  );
  return createHash('sha256').update(text).digest('hex');
}
