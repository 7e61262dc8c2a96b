// `npm run bench`. This bundles the runner and starts it. Some of its scripts run inside the
// measured processes, where Node's type stripping would add time and memory.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { build } from 'rolldown';

const HERE = import.meta.dirname;
const dir = mkdtempSync(join(tmpdir(), 'etcd-bench-code-'));
process.once('exit', () => rmSync(dir, { recursive: true }));
const runner = process.argv[2] === 'reconnect' ? 'reconnect' : 'run';
await build({
  input: [
    runner,
    'profile-hook',
    'call-count-hook',
    'in-process',
    'rewind-process',
    'fault-process',
  ].map((name) => join(HERE, `${name}.ts`)),
  platform: 'node',
  transform: { target: 'es2023' },
  plugins: [
    {
      // `import.meta.url` is the bundle's.
      name: 'paths relative to the sources stay valid',
      transform: (code, id) => code.replaceAll('import.meta.dirname', JSON.stringify(dirname(id))),
    },
    {
      name: 'plain JavaScript stays in place',
      resolveId: (id, importer = '') =>
        id.endsWith('.mjs')
          ? { id: pathToFileURL(resolve(dirname(importer), id)).href, external: true }
          : null,
    },
  ],
  output: { dir, entryFileNames: '[name].mjs', chunkFileNames: '[name]-[hash].mjs' },
});
await import(pathToFileURL(join(dir, `${runner}.mjs`)).href);
