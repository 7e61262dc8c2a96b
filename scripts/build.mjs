// Builds dist/: tsc writes the declarations, and Rolldown bundles the code. Prints warnings and
// errors in full, and otherwise one line. It calls Rolldown's API, because Rolldown's command has no
// option that omits its long list of files.
import { spawnSync } from 'node:child_process';
import { build } from 'rolldown';
import { loadConfig } from 'rolldown/config';

const startedMs = performance.now();

const { status } = spawnSync('tsc -p tsconfig.build.json', { shell: true, stdio: 'inherit' });
if (status !== 0) process.exit(status ?? 1);

const bundles = /** @type {import('rolldown').BuildOptions[]} */ (
  await loadConfig('rolldown.config.ts')
);
// One at a time, because the first bundle empties dist/.
for (const bundle of bundles) await build(bundle);

process.stdout.write(`Built dist/ in ${((performance.now() - startedMs) / 1000).toFixed(1)} s\n`);
