// The deb, the RPM and the image have the manual, and its links work. The archive and the npm
// package are checked with their other files. Expects a fresh build, and needs dpkg-deb and rpm.
import { cpSync, existsSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { scratch } from '../storage/rows.ts';
import { deadLinksIn } from '../support/links.ts';
import { run } from './installation.ts';

const DOC = 'usr/share/doc/etcd';
const UNPACK = {
  deb: 'dpkg-deb --extract "$0" .',
  rpm: 'rpm2archive - <"$0" | tar -xz',
};

it.each(Object.entries(UNPACK))('every link in the %s works', async (kind, unpack) => {
  const folder = await scratch(onTestFinished);
  // With the host's Node, the build downloads nothing, and has the same pages.
  const flags = ['--node=host', `--only=${kind}`, `--out=${folder}`];
  const [file = ''] = (await run([process.execPath, 'scripts/package.mjs', ...flags])).split('\n');
  await run(['sh', '-ec', unpack, file], folder);
  const doc = join(folder, DOC);
  expect(deadLinksIn(doc)).toEqual([]);
  const names = ['README.md', 'operating/migrating.md', 'reference/flags.md'];
  expect(names.filter((name) => !existsSync(join(doc, name)))).toEqual([]);

  rmSync(join(doc, 'operating/recovery.md'));
  expect(deadLinksIn(doc)).toContainEqual({ page: 'README.md', link: 'operating/recovery.md' });
});

it("the files that .dockerignore admits suffice for the image's manual, and the build notices a missing one", async () => {
  const context = await scratch(onTestFinished);
  const admitted = readFileSync('.dockerignore', 'utf8').match(/(?<=^!).+/gm) ?? [];
  for (const path of admitted) cpSync(path, join(context, path), { recursive: true });
  const script = `import { stageManual } from './scripts/packaged-manual.mjs';
    stageManual('.', 'manual', '.', {});`;
  const stage = () => run([process.execPath, '--input-type=module', '-e', script], context);
  await stage();
  expect(deadLinksIn(join(context, 'manual'))).toEqual([]);

  rmSync(join(context, 'SECURITY.md'));
  await expect(stage()).rejects.toThrow(/links to a missing \S*SECURITY\.md/);
});
