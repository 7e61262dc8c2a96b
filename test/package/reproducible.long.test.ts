// `npm run package` gives the same tarball in two clones of the last commit.
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { run, TIMEOUT_MS } from './installation.ts';

it('two builds produce identical tarballs', { timeout: 2 * TIMEOUT_MS }, async () => {
  const root = await mkdtemp(join(tmpdir(), 'etcd-reproducible-'));
  onTestFinished(() => rm(root, { recursive: true }));
  const sums = [];
  for (const clone of [join(root, 'first'), join(root, 'some/other/path')]) {
    await run(['git', 'clone', '--quiet', '.', clone]);
    await run(['npm', 'ci', '--prefer-offline', '--ignore-scripts', '--no-audit'], clone);
    await run(['npm', 'run', 'package', '--', '--only=tarball'], clone);
    sums.push(await readFile(join(clone, 'packages/SHA256SUMS'), 'utf8'));
  }
  expect(sums[0]).toMatch(/^[0-9a-f]{64} {2}etcd-node-.*\.tgz\n$/);
  expect(sums[1]).toBe(sums[0]);
});
