// The quick part of matrix.long.test.ts: the last commit, installed from its git URL and so built
// by this Node, works on the oldest supported Node.
/** @module-tag ci-long */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { it, onTestFinished } from 'vitest';
import { expectFirstUse, install, runtime, TIMEOUT_MS } from './installation.ts';

it('the package installs from a git URL and runs on Node 20.19.0', {
  timeout: TIMEOUT_MS,
}, async () => {
  const directory = await mkdtemp(join(tmpdir(), 'etcd-install-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const project = join(directory, 'project');
  await install(`git+file://${process.cwd()}`, project);
  await expectFirstUse(
    [await runtime(`node-${process.platform}-${process.arch}@20.19.0`)],
    project,
  );
});
