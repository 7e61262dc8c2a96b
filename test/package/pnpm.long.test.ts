// pnpm installs the package with the settings of docs/install.md, and not without them.
import { copyFile, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { firstCode } from '../support/markdown.ts';
import { expectFirstUse, NPM_INSTALL, pack, run, TIMEOUT_MS } from './installation.ts';

it('installs with pnpm as the manual says', { timeout: TIMEOUT_MS }, async () => {
  const directory = await mkdtemp(join(tmpdir(), 'etcd-pnpm-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  await run([...NPM_INSTALL, '--prefix', directory, 'pnpm@12.31.0']);
  const pnpm = join(directory, 'node_modules/.bin/pnpm');
  const tarball = await pack('.', directory);

  async function add(name: string, settings: string): Promise<string> {
    const project = join(directory, name);
    await mkdir(project);
    await writeFile(join(project, 'package.json'), '{"private":true}');
    await writeFile(join(project, 'pnpm-workspace.yaml'), settings);
    await run([pnpm, 'add', '--save-dev', '--store-dir', '../store', tarball], project);
    return project;
  }

  await expect(add('without', '')).rejects.toThrow('ERR_PNPM_IGNORED_BUILDS');
  const page = await readFile('docs/install.md', 'utf8');
  const project = await add('with', firstCode(page, 'yaml', { containing: 'allowBuilds:' }));
  await copyFile(new URL('first-use.mjs', import.meta.url), join(project, 'first-use.mjs'));
  await expectFirstUse([process.execPath], project);
});
