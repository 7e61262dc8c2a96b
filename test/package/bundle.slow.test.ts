// An application that imports the client works as one file, away from node_modules.
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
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
