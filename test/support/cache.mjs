// Keeps what tests and benchmarks download or build, between runs.
import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, rename, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';

export const CACHE = process.env['ETCD_TEST_CACHE'] ?? tmpdir();

/**
 * @param {string} name
 * @param {(path: string) => Promise<void>} create
 */
export async function cached(name, create) {
  const path = join(CACHE, name);
  if (existsSync(path)) return path;
  await mkdir(dirname(path), { recursive: true });
  const work = await mkdtemp(`${path}.partial-`);
  try {
    await create(join(work, 'result'));
    await rename(join(work, 'result'), path);
  } catch (error) {
    // Another process may have finished first.
    if (!existsSync(path)) throw new Error(`cannot create ${path}: ${error}`, { cause: error });
  } finally {
    await rm(work, { recursive: true, force: true });
  }
  return path;
}
