// Applications that use the package work as one file, in either module format.
import { cp, mkdir, mkdtemp, rename, rm, stat, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { afterAll, describe, expect, it, onTestFinished } from 'vitest';
import { cached } from '../support/cache.mjs';
import { startEtcd } from '../support/kit.ts';
import { install, run, runtime } from './installation.ts';

const IMPORT = "import { connect, EtcdError, startEtcd } from 'etcd-node';";
const REQUIRE = "const { startEtcd } = require('etcd-node');";
const CLIENT = `const client = connect(process.argv[2]);
  client.get('a').then(console.log).finally(() => client.close());`;
/** Authentication loads bcrypt, which stays in node_modules. */
const KIT = `startEtcd({ auth: true, seed: { a: 'b' } }).then((etcd) =>
  etcd.client.get('a').then(console.log).finally(() => etcd.close()));`;
const BOTH = `${IMPORT} import required from './required.cjs';
  console.log(required.etcdErrors.leaseNotFound instanceof EtcdError);`;
/** An ES module bundle needs this to run the CommonJS dependencies inside it. */
const BANNER =
  "--banner:js=const require = process.getBuiltinModule('module').createRequire(import.meta.url);";
/** The size of a bundle of the client of 0.7.0, rounded down. */
const CLIENT_BYTES_MAX = 1_450_000;
const WEBPACK = 'webpack@5.114.5';

const esbuild = await runtime(`@esbuild/${process.platform}-${process.arch}@0.28.2`, 'esbuild');
const etcd = await startEtcd({ seed: { a: 'b' } });
afterAll(() => etcd.close());
const root = await mkdtemp(join(tmpdir(), 'etcd-bundle-'));
afterAll(() => rm(root, { recursive: true }));

// The project finds the dependencies in its parent directory. The root has no node_modules.
const project = join(root, 'installed/project');
await mkdir(project, { recursive: true });
await symlink(resolve('node_modules'), join(project, '../node_modules'));
for (const path of ['package.json', 'dist']) {
  await cp(path, join(project, 'node_modules/etcd-node', path), { recursive: true });
}
await writeFile(join(project, 'required.cjs'), "module.exports = require('etcd-node');");

/** Bundles `source` into `file`, and returns what that prints. */
async function outputOf(source: string, file: string, flags: readonly string[]): Promise<string> {
  await writeFile(join(project, 'app.js'), source);
  const command = [esbuild, 'app.js', '--bundle', '--platform=node', `--outfile=${file}`];
  await run([...command, ...flags], project);
  return run(['node', file, ...etcd.clientUrls]);
}

describe.each([
  ['CommonJS', 'out.cjs', []],
  ['an ES module', 'out.mjs', ['--format=esm']],
  // Any --conditions turns off the condition `module`.
  ['an ES module with custom conditions', 'out.mjs', ['--format=esm', '--conditions=production']],
])('bundled as %s beside node_modules', (_, name, flags) => {
  it.each([
    ['the client works', IMPORT + CLIENT, 'b'],
    ['the test kit works', IMPORT + KIT, 'b'],
    ['import and require give the same classes', BOTH, 'true'],
  ])('%s', async (_, source, expected) => {
    expect(await outputOf(source, join(project, name), flags)).toBe(expected);
  });
});

it.each([
  ['out.cjs', []],
  ['out.mjs', ['--format=esm', BANNER]],
])(
  'a client-only bundle (%s) omits the server and runs without node_modules',
  async (name, flags) => {
    const file = join(root, name);
    expect(await outputOf(IMPORT + CLIENT, file, flags)).toBe('b');
    expect((await stat(file)).size).toBeLessThan(CLIENT_BYTES_MAX);
  },
);

it('the test kit works in a CommonJS bundle when loaded with require()', async () => {
  expect(await outputOf(REQUIRE + KIT, join(project, 'out.cjs'), [])).toBe('b');
});

it('webpack leaves bcrypt in node_modules, where it finds its addon', async () => {
  const tools = await cached(`etcd-node-${WEBPACK}`, (path) => install(WEBPACK, path));
  const entry = join(project, 'kit.mjs');
  await writeFile(entry, IMPORT + KIT);
  const output = { path: join(project, 'packed') };
  const config = JSON.stringify({ entry, output, target: 'node', mode: 'none' });
  const build = `require('webpack')(${config}, (error, stats) => {
    if (error || stats.hasErrors()) throw error ?? stats.toString();
  });`;
  await run(['node', '-e', build], tools);
  expect(await run(['node', 'main.js'], output.path)).toBe('b');
  const installed = join(root, 'installed');
  const moved = join(root, 'moved');
  await rename(installed, moved);
  onTestFinished(() => rename(moved, installed));
  expect(await run(['node', 'project/packed/main.js'], moved)).toBe('b');
});

// Vitest 3.0 starts Node with the condition `module`.
it.each(['node', 'module'])(
  'import and require load the same copy of the library with --conditions=%s',
  async (condition) => {
    const source = `${BOTH}
    import { test } from 'etcd-node/jest';
    try {
      test('throws without Jest', () => {});
    } catch (error) {
      console.log(error instanceof required.ValueError);
    }`;
    await writeFile(join(project, 'both.mjs'), source);
    expect(await run(['node', `--conditions=${condition}`, 'both.mjs'], project)).toBe(
      'true\ntrue',
    );
  },
);
