// Built checkouts of released commits, taken from git history and cached.
import { execFile } from 'node:child_process';
import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { cached } from './cache.mjs';

const run = promisify(execFile);
const ROOT = join(import.meta.dirname, '../..');

export const RELEASES = [
  'bc62f5b',
  '50064bc',
  'eefdbee',
  '6dedf14',
  '475e55d',
  '91097d9b',
  'd14580e0',
  'b4a94408',
];
export const NEWEST_RELEASE = RELEASES.at(-1);

/** @param {string} commit */
export function builtRelease(commit) {
  if (process.env['NEWEST_RELEASE_ONLY'] && commit !== NEWEST_RELEASE) {
    throw new Error(`.ci/run does not build ${commit}: use its recording, or tag the test ci-long`);
  }
  return cached(`etcd-node-releases/${commit}`, async (path) => {
    const options = { cwd: path, timeout: 600_000, maxBuffer: 1 << 24 };
    await mkdir(path);
    await run('git', ['-C', ROOT, 'archive', '--output', `${path}.tar`, commit], options);
    await run('tar', ['-xf', `${path}.tar`], options);
    await run('npm', ['ci', '--include=dev', '--no-audit', '--no-fund'], options);
    await run('npm', ['run', 'build'], options);
  });
}
