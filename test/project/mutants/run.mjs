// `npm run mutants`: bundles main.ts, which Node 20 cannot run as it is, and runs it.

import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { build } from 'rolldown';

const root = join(import.meta.dirname, '../../..');
// Inside node_modules, from where the bundle can import Vitest.
const file = join(root, 'node_modules/.cache/mutants.mjs');
await build({
  input: join(import.meta.dirname, 'main.ts'),
  platform: 'node',
  external: ['vitest/node'],
  output: { file, format: 'esm' },
});
const { main } = await import(pathToFileURL(file).href);
process.exitCode = await main(root, process.argv.slice(2));
