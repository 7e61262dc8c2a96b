// The quick part of matrix.long.test.ts: the last commit, installed from its git URL and so built
// by this Node, works on the oldest supported Node.
/** @module-tag ci-long */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { expectFirstUse, install, run, runtime, TIMEOUT_MS } from './installation.ts';

it('the package installs from a git URL and runs on Node 26.15.0', {
  timeout: TIMEOUT_MS,
}, async () => {
  const directory = await mkdtemp(join(tmpdir(), 'etcd-install-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const project = join(directory, 'project');
  await install(`git+file://${process.cwd()}`, project);
  await expectFirstUse(
    [await runtime(`node-${process.platform}-${process.arch}@26.15.0`)],
    project,
  );
});

// 26.13 lacks `zlib.crc32c`, so an import of that name would be a SyntaxError in an ES module.
it.each(['20.20.2', '24.24.0', '26.13.0', '26.14.0'])(
  'the programs and the library refuse Node %s',
  { timeout: TIMEOUT_MS },
  async (version) => {
    const node = await runtime(`node-${process.platform}-${process.arch}@${version}`);
    const programs = ['etcd', 'etcdctl', 'etcdutl'].map((name) => [`dist/${name}.js`, '--help']);
    const imports = ['etcd-node', 'etcd-node/node-test'].flatMap((name) => [
      ['-e', `require('${name}')`],
      ['-e', `import('${name}')`],
      ['--conditions=module', '-e', `import('${name}')`],
    ]);
    for (const args of [...programs, ...imports]) {
      await expect(run([node, ...args])).rejects.toThrow('needs Node.js 26.15 or later');
    }
  },
);
