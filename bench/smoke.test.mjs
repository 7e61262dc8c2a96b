// Runs `npm run bench` at a tiny size. The figures mean nothing; all of them must be there.

import { execFile } from 'node:child_process';
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, expect, it } from 'vitest';
import { LOADS } from './etcd-tool.mjs';
import { parseOptions } from './options.mjs';
import { publishResults } from './publish.mjs';

const run = promisify(execFile);
const directory = mkdtempSync(join(tmpdir(), 'etcd-bench-smoke-'));
const read = (/** @type {string} */ name) => readFileSync(join(directory, name), 'utf8');

afterAll(() => rmSync(directory, { recursive: true }));

/** @param {string[]} args */
function bench(...args) {
  const main = join(import.meta.dirname, 'main.mjs');
  return run(process.execPath, [main, '--rounds=1', `--out=${directory}/out.json`, ...args]);
}

it('measures every load and generates the page and plot from the result', async () => {
  const { stdout } = await bench('--scale=0.02');
  expect(stdout.match(/\| (cold|warm) \|/g)).toHaveLength(2 * LOADS.length);
  expect(stdout).toContain('after SIGKILL');
  expect(stdout).not.toMatch(/NaN|undefined/);
  mkdirSync(join(directory, 'results'));
  copyFileSync(join(import.meta.dirname, 'README.md'), join(directory, 'README.md'));
  publishResults(JSON.parse(read('out.json')), { directory });
  expect(read('README.md')).toContain(stdout);
  expect(read('results/current.svg').match(/<circle/g)).toHaveLength(6 * LOADS.length);
  publishResults(JSON.parse(read('out.json')), { append: true, directory });
  expect(read('README.md').split(stdout)).toHaveLength(3);
});

it.each([
  ['', 'made 0 revisions'],
  ['Error distribution:', 'puts failed'],
])('rejects a report of writes that did not happen: %s', async (more, message) => {
  const tool = join(directory, 'tool');
  const report = `Requests/sec: 1 50% in 1 99% in 1 ${more}`;
  writeFileSync(tool, `#!/bin/sh\necho '${report}'\n`, { mode: 0o755 });
  await expect(bench('--only=puts', `--tool=${tool}`)).rejects.toThrow(message);
});

it("runs the project's own generator", async () => {
  await bench('--only=put-one', '--seconds=1', '--warmup=0');
  expect(JSON.parse(read('out.json')).lines[0].ours.median).toBeGreaterThan(0);
});

it.each([
  ['--rounds=0', '--rounds must be'],
  ['--append', '--append needs --publish'],
  ['--only=nothing', '"nothing" is not one of'],
  ['--only=put --publish', '--publish does not apply'],
])('refuses %s', (args, message) => {
  expect(() => parseOptions(args.split(' '))).toThrow(message);
});
