// `npm run bench`. Node 20 cannot run TypeScript, so this bundles the runner and starts it.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { build } from 'rolldown';

const HERE = import.meta.dirname;
const dir = mkdtempSync(join(tmpdir(), 'etcd-bench-code-'));
process.once('exit', () => rmSync(dir, { recursive: true }));
await build({
  input: ['run', 'profile-hook', 'in-process', 'rewind-process'].map((name) =>
    join(HERE, `${name}.ts`),
  ),
  platform: 'node',
  // Paths relative to the sources stay valid. `import.meta.url` is the bundle's.
  transform: { target: 'es2023', define: { 'import.meta.dirname': JSON.stringify(HERE) } },
  plugins: [
    {
      name: 'plain JavaScript stays in place',
      resolveId: (id) =>
        id.endsWith('.mjs') ? { id: pathToFileURL(resolve(HERE, id)).href, external: true } : null,
    },
  ],
  output: { dir, entryFileNames: '[name].mjs', chunkFileNames: '[name]-[hash].mjs' },
});
await import(pathToFileURL(join(dir, 'run.mjs')).href);
