/**
 * `build.ts WORK NODE ARCH OUTPUT` builds the single executable. scripts/package.mjs has put the
 * programs in WORK/files/etcd-node, and runs this with a Node of the same version as NODE, which is
 * the executable to embed. docs/decisions/0014-single-executable.md has the design.
 */

import { execFileSync } from 'node:child_process';
import { mkdirSync, readdirSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { bundle, bundleDependencies } from './bundles.ts';
import { exercise } from './training.ts';

const EXEC_ARGV = ['--no-warnings', '--no-global-search-paths'];

const [work = '', node = '', arch = '', output = ''] = process.argv.slice(2);
const files = join(work, 'files');
/** The code of another processor can be neither trained nor tried here. */
const runsHere = arch === process.arch;

function newDirectory(...path: string[]): string {
  mkdirSync(join(...path));
  return join(...path);
}

await bundleDependencies(newDirectory(files, 'etcd-node/node_modules'), arch);
const [main, training] = [join(work, 'main.cjs'), join(work, 'training.cjs')];
await bundle('./packaging/executable/main.ts', main);
await bundle('./packaging/executable/thread.ts', join(files, 'thread.cjs'));

if (runsHere) {
  await bundle('./packaging/executable/training.ts', training);
  await exercise(
    (program) => [node, ...EXEC_ARGV, training, join(files, `etcd-node/dist/${program}.cjs`)],
    newDirectory(work, 'training'),
  );
}

const assets = readdirSync(files, { recursive: true, encoding: 'utf8' })
  .filter((name) => statSync(join(files, name)).isFile())
  .map((name) => [name, join(files, name)]);
const config = {
  main,
  executable: node,
  output,
  disableExperimentalSEAWarning: true,
  execArgv: EXEC_ARGV,
  useVfs: true,
  assets: Object.fromEntries(assets),
};
writeFileSync(join(work, 'sea.json'), JSON.stringify(config));
execFileSync(process.execPath, ['--build-sea', 'sea.json'], { cwd: work });

// The features of Node that the executable uses are experimental, so another version may break it.
if (runsHere) {
  const trial = newDirectory(work, 'trial');
  for (const program of ['etcd', 'etcdctl', 'etcdutl']) symlinkSync(output, join(trial, program));
  await exercise((program) => [join(trial, program)], trial);
}
