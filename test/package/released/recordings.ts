// What is recorded of the releases, so that .ci/run need not build them. recordings.long.test.ts
// writes the files, and compares them with real builds.
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';
import type { EtcdClient } from '../../../src/index.ts';
import { readAll } from '../../storage/member.ts';
import { scratch } from '../../storage/rows.ts';
import { commitOf } from '../../support/releases.mjs';

export const RECORDINGS = join(import.meta.dirname, '../../fixtures/released');
export const IS_UPDATE = Boolean(process.env['UPDATE']);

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
export const WITH_DATA = ['0.1.0', '0.2.0', '0.3.0', '0.4.0', '0.5.0'];

export function recordedSurface(): Surface {
  return JSON.parse(readFileSync(join(RECORDINGS, 'surface.json'), 'utf8'));
}

/**
 * How many tests or programs a part of a release has. A release never changes, so an update records
 * `found` only if the part has no count yet.
 */
export function recordedCount(version: string, part: string, found: number): number {
  const path = join(RECORDINGS, 'counts.json');
  const counts: Record<string, Record<string, number>> = JSON.parse(readFileSync(path, 'utf8'));
  const recorded = counts[version]?.[part];
  if (recorded !== undefined) return recorded;
  if (!IS_UPDATE) throw new Error(`no count of ${part} in ${version}: npm run record-releases`);
  counts[version] = { ...counts[version], [part]: found };
  writeFileSync(path, `${JSON.stringify(counts, null, 1)}\n`);
  return found;
}

/** A directory with the archive's files, which is removed after the test. */
export async function unpack(name: 'data' | 'declarations'): Promise<string> {
  const directory = await scratch(onTestFinished);
  execFileSync('tar', ['-xf', join(RECORDINGS, `${name}.tar.xz`), '-C', directory]);
  return directory;
}

export async function recordedData(version: string) {
  const dataDir = join(await unpack('data'), commitOf(version));
  return { dataDir, digest: readFileSync(`${dataDir}.sha256`, 'utf8') };
}

/** A digest of all that a member stores. */
export async function digestOf(client: EtcdClient): Promise<string> {
  const text = JSON.stringify(await readAll(client), (_, value) =>
    typeof value === 'bigint' ? String(value) : value,
  );
  return createHash('sha256').update(text).digest('hex');
}
