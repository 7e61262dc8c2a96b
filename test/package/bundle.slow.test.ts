// An application that imports the client works as one file, away from node_modules.
import { mkdir, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { run, runtime } from './installation.ts';

const APPLICATION = `
import { connect } from ${JSON.stringify(resolve('dist/index.mjs'))};
const client = connect(process.env.ETCD_ENDPOINTS);
client.put('a', 'b').then(() => client.get('a')).then(console.log).finally(() => client.close());
`;
/** What any ES module bundle with CommonJS dependencies needs. */
const REQUIRE =
  "const require = process.getBuiltinModule('module').createRequire(import.meta.url);";

const root = await mkdtemp(join(tmpdir(), 'etcd-bundle-'));
afterAll(() => rm(root, { recursive: true }));

it.each([
  ['out.cjs', []],
  ['out.mjs', ['--format=esm', `--banner:js=${REQUIRE}`]],
])('esbuild bundles the client into %s', async (out, flags) => {
  const esbuild = await runtime(`@esbuild/${process.platform}-${process.arch}@0.28.2`, 'esbuild');
  await writeFile(join(root, 'app.mjs'), APPLICATION);
  await run(
    [esbuild, 'app.mjs', '--bundle', '--platform=node', `--outfile=${out}`, ...flags],
    root,
  );
  expect(await run(['node', resolve('dist/etcd.js'), 'run', '--', 'node', out], root)).toBe('b');
});

it('an ES module bundle of the test kit finds bcrypt in the node_modules beside it', async () => {
  const esbuild = await runtime(`@esbuild/${process.platform}-${process.arch}@0.28.2`, 'esbuild');
  const project = join(root, 'kit');
  await mkdir(project);
  await symlink(resolve('node_modules'), join(project, 'node_modules'));
  const source = `import { startEtcd } from ${JSON.stringify(resolve('dist/index.mjs'))};
    const etcd = await startEtcd({ auth: true, seed: { a: 'b' } });
    console.log(await etcd.client.get('a'));
    await etcd.close();`;
  await writeFile(join(project, 'app.mjs'), source);
  const flags = ['--platform=node', '--format=esm', `--banner:js=${REQUIRE}`];
  await run([esbuild, 'app.mjs', '--bundle', '--outfile=out.mjs', ...flags], project);
  expect(await run(['node', 'out.mjs'], project)).toBe('b');
});
