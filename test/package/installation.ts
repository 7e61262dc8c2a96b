// Installs the package outside the checkout, downloads runtimes, and runs first-use.mjs on them.
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { copyFile, mkdir, mkdtemp, open, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect } from 'vitest';
import { cached } from '../support/cache.mjs';
import { freePort } from '../support/ports.ts';

export const TIMEOUT_MS = 600_000;
export const NPM_INSTALL = [
  'npm',
  'install',
  '--prefer-offline',
  '--no-audit',
  '--no-fund',
  '--allow-git=all',
];
const STEPS = [
  'start and put',
  'restart and backup',
  'restore',
  'embedded cluster',
  'run',
  'control API',
];

export async function run([program = '', ...args]: readonly string[], cwd = '.'): Promise<string> {
  return (await promisify(execFile)(program, args, { cwd, timeout: TIMEOUT_MS })).stdout.trim();
}

/** Returns the tarball of `spec`; for the checkout, with its existing build. */
export async function pack(spec: string, directory: string): Promise<string> {
  const flags = ['--ignore-scripts', '--silent', '--pack-destination', directory];
  return join(directory, await run(['npm', 'pack', spec, ...flags]));
}

/** Creates a project that depends on `spec`. */
export async function install(spec: string, project: string): Promise<void> {
  await mkdir(project);
  await writeFile(join(project, 'package.json'), '{"private":true}');
  await run([...NPM_INSTALL, spec], project);
  await copyFile(new URL('first-use.mjs', import.meta.url), join(project, 'first-use.mjs'));
}

/** The path of `executable` in the npm package `spec`. */
export async function runtime(spec: string, executable = 'node'): Promise<string> {
  const file = `package/bin/${executable}`;
  const directory = await cached(`etcd-node-runtime-${spec.replace('/', '-')}`, async (path) => {
    await mkdir(path);
    const tarball = await pack(spec, path);
    await run(['tar', 'xzf', tarball, file], path);
    await rm(tarball);
  });
  return join(directory, file);
}

/** `command` starts the runtime. Data directories are created under `parent`. */
export async function expectFirstUse(
  [program = '', ...args]: readonly string[],
  project: string,
  parent = project,
): Promise<void> {
  const directory = await mkdtemp(join(parent, 'My Données '));
  const ports = [await freePort(), await freePort()].map(String);
  // A file, because Node under Wine cannot write to a Unix pipe.
  const log = join(project, 'output.log');
  await using output = await open(log, 'w');
  const child = spawn(program, [...args, 'first-use.mjs', directory, ...ports], {
    cwd: project,
    stdio: ['ignore', output.fd, output.fd],
    timeout: TIMEOUT_MS / 2,
  });
  const [code] = await once(child, 'exit');
  expect((await readFile(log, 'utf8')).trim().split('\n')).toEqual(STEPS);
  expect(code).toBe(0);
  await rm(directory, { recursive: true });
}
