// What is published can be installed and used: packs the project, installs the tarball into an
// empty project and runs both entries, the program and the embedding API. Expects a fresh build.
import { execFile } from 'node:child_process';
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { deadLinksIn } from '../support/links.ts';

const run = promisify(execFile);
const INSTALL_MS_MAX = 180_000;
const START_MS_MAX = 30_000;

const EMBEDDING = `
import { startEtcd } from 'etcd-node';

const etcd = await startEtcd({ memory: true, extUi: true });
const key = Buffer.from('greeting');
const answer = await fetch(etcd.clientUrls[0] + '/v3/kv/put', {
  method: 'POST',
  body: JSON.stringify({ key: key.toString('base64'), value: 'aGVsbG8=' }),
});
if (!answer.ok) throw new Error(await answer.text());
const range = await (await fetch(etcd.clientUrls[0] + '/v3/kv/range', {
  method: 'POST',
  body: JSON.stringify({ key: key.toString('base64') }),
})).json();
console.log(Buffer.from(range.kvs[0].value, 'base64').toString(), range.header.revision);
const page = await fetch(etcd.clientUrls[0] + '/ui/');
console.log(page.status, page.headers.get('content-type'));
await etcd.close();
`;

let folder: string;
let packed: { readonly filename: string; readonly files: readonly { readonly path: string }[] };

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'etcd-package-'));
  // The build is there already; packing must not make it anew under the other tests.
  const pack = ['pack', '--ignore-scripts', '--json', '--pack-destination', folder];
  const { stdout } = await run('npm', pack);
  [packed] = Object.values(JSON.parse(stdout)) as [typeof packed];
  await writeFile(join(folder, 'package.json'), '{"name":"user","private":true,"type":"module"}');
  const install = ['install', '--prefer-offline', '--no-audit', '--no-fund', '--no-save'];
  await run('npm', [...install, `./${packed.filename}`], { cwd: folder, timeout: INSTALL_MS_MAX });
}, INSTALL_MS_MAX);

afterAll(() => rm(folder, { recursive: true, force: true }));

it("the npm package contains the build, the programs' source maps and docs, but no source, tests or code cache", () => {
  const paths = packed.files.map(({ path }) => path);
  expect(paths).toEqual(
    expect.arrayContaining([
      'LICENSE',
      'README.md',
      'CHANGELOG.md',
      'SECURITY.md',
      'bench/README.md',
      'bench/results/README.md',
      'examples/embedded/registry.test.js',
      'fixtures/go/etcdtest.go',
      'fixtures/python/pytest_etcd_node/py.typed',
      'dist/etcd.js',
      'dist/etcd.cjs.map',
      'dist/etcdutl.js',
      'dist/index.js',
      'dist/index.mjs',
      'dist/licenses.txt',
    ]),
  );
  const unwanted =
    /^(src|test)\/|^dist\/index.*\.map$|node_modules\/|^bench\/.*\.mjs$|^(?!examples).*\.test\.[jt]s$|\.compiled$/;
  expect(paths.filter((path) => unwanted.test(path))).toEqual([]);
});

it('every link in the pages of the installed npm package works', () => {
  expect(deadLinksIn(join(folder, 'node_modules/etcd-node'))).toEqual([]);
});

it('the npm package installs an etcd-node command that prints its version', async () => {
  const { stdout } = await run(join(folder, 'node_modules/.bin/etcd-node'), ['--version']);
  expect(stdout).toMatch(/^etcd Version: 3\.7\.5\n/);
});

it('a project that installs the npm package can embed a member', {
  timeout: START_MS_MAX,
}, async () => {
  await writeFile(join(folder, 'main.mjs'), EMBEDDING);
  const { stdout } = await run(process.execPath, ['main.mjs'], {
    cwd: folder,
    timeout: START_MS_MAX,
  });
  expect(stdout).toBe('hello 2\n200 text/html; charset=utf-8\n');
});

it('a CommonJS project that installs the npm package can embed a member', async () => {
  await writeFile(
    join(folder, 'main.cjs'),
    `const { startEtcd, ValueError } = require('etcd-node');
    startEtcd({ port: 1 }).catch(async (error) => {
      const etcd = await startEtcd({ extUi: true });
      const { status } = await fetch(etcd.clientUrls[0] + '/ui/');
      await etcd.close();
      console.log(error instanceof ValueError, status, require.resolve('etcd-node').slice(-8));
    });`,
  );
  const { stdout } = await run(process.execPath, ['main.cjs'], { cwd: folder });
  expect(stdout).toBe('true 200 index.js\n');
});

it("the npm package's types compile in a strict TypeScript project", {
  timeout: INSTALL_MS_MAX,
}, async () => {
  const source = `import { startEtcd, type Etcd } from 'etcd-node';
    export const start = (): Promise<Etcd> => startEtcd({ memory: true, heartbeatInterval: 50 });`;
  await writeFile(join(folder, 'use.ts'), source);
  const options = ['--noEmit', '--strict', '--skipLibCheck', '--module', 'nodenext'];
  const tsc = join(process.cwd(), 'node_modules/typescript/bin/tsc');
  const types = ['--types', 'node', '--typeRoots', join(process.cwd(), 'node_modules/@types')];
  const args = [tsc, ...options, ...types, '--target', 'es2023', 'use.ts'];
  await run(process.execPath, args, { cwd: folder });
});

it('the npm package ships doc comments for its options', async () => {
  const types = join(folder, 'node_modules/etcd-node/dist/esm');
  const files = ['config/options.d.ts', 'kit/embed/options.d.ts'].map((name) => join(types, name));
  const texts = await Promise.all(files.map((file) => readFile(file, 'utf8')));
  const told = texts.map((text) => /interface (Etcd)?Options [\s\S]*?\n\}/.exec(text)?.[0] ?? '');
  const lines = told.flatMap((text) => text.split('\n'));
  const options = lines.flatMap((line, i) => (/^ +readonly \w+\?:/.test(line) ? [i] : []));
  expect(options.length).toBeGreaterThan(100);
  const undocumented = options.filter((i) => lines[i - 1]?.endsWith('*/') !== true);
  expect(undocumented.map((i) => lines[i])).toEqual([]);
});

it('npm accepts the package in a project that has an older Vitest', async () => {
  const cwd = join(folder, 'older');
  await mkdir(cwd);
  await writeFile(join(cwd, 'package.json'), '{"devDependencies":{"vitest":"2.1.9"}}');
  const flags = [
    '--package-lock-only',
    '--legacy-peer-deps=false',
    '--prefer-offline',
    '--no-audit',
  ];
  await run('npm', ['install', ...flags, `../${packed.filename}`], {
    cwd,
    timeout: INSTALL_MS_MAX,
  });
  const { packages } = JSON.parse(await readFile(join(cwd, 'package-lock.json'), 'utf8'));
  expect(packages).toMatchObject({
    'node_modules/etcd-node': {},
    'node_modules/vitest': { version: '2.1.9' },
  });
});
