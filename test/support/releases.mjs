// Built checkouts of released commits, taken from git history and cached.
import { execFile } from 'node:child_process';
import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { cached } from './cache.mjs';

const run = promisify(execFile);
const ROOT = join(import.meta.dirname, '../..');

/** The commit of each release, oldest first. Everything else names a release by its version. */
const COMMITS = new Map([
  ['0.1.0', 'bc62f5b'],
  ['0.2.0', '50064bc'],
  ['0.3.0', 'eefdbee'],
  ['0.4.0', '6dedf14'],
  ['0.5.0', '475e55d'],
  ['0.6.0', '91097d9b'],
  ['0.7.0', 'd14580e0'],
  ['0.8.0', 'b4a94408'],
  ['0.9.0', 'c064fdfc'],
  ['0.10.0', '7cc2a7fa'],
  ['0.11.0', 'ab128574'],
  ['0.12.0', '54edb8e7'],
]);
export const RELEASES = [...COMMITS.keys()];
export const PREVIOUS_RELEASE = RELEASES.at(-1);

/** @param {string} name */
export function commitOf(name) {
  if (/^\d+\./.test(name) && !COMMITS.has(name)) throw new Error(`${name} is not a release`);
  return COMMITS.get(name) ?? name;
}

/** @param {string} name */
export function builtRelease(name) {
  const commit = commitOf(name);
  return cached(`etcd-node-releases/${commit}`, async (path) => {
    const options = { cwd: path, timeout: 600_000, maxBuffer: 1 << 24 };
    await mkdir(path);
    await run('git', ['-C', ROOT, 'archive', '--output', `${path}.tar`, commit], options);
    await run('tar', ['-xf', `${path}.tar`], options);
    await run('npm', ['ci', '--include=dev', '--no-audit', '--no-fund'], options);
    await run('npm', ['run', 'build'], options);
  });
}
