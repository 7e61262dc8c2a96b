/** The bundles that only the single executable needs: its own scripts, and the dependencies. */

import { copyFileSync, readdirSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { build, type Plugin } from 'rolldown';
import manifest from '../../package.json' with { type: 'json' };

const ROOT = join(import.meta.dirname, '../..');
/** What the programs pass to `require`. Of prom-client, they load one file. */
const DEPENDENCIES = Object.keys(manifest.dependencies).map((name) =>
  name === 'prom-client' ? 'prom-client/lib/registry.js' : name,
);
/** ws and pg try to load these, and work without them. */
const OPTIONAL = ['bufferutil', 'utf-8-validate', 'pg-native'];

export async function bundle(input: string, file: string, plugins: Plugin[] = []): Promise<void> {
  await build({
    input,
    cwd: ROOT,
    platform: 'node',
    plugins,
    // An unresolved import is only a warning, and would be looked for on the host at run time.
    onLog(level, log) {
      if (level === 'warn') throw new Error(`${input}: ${log.message}`);
    },
    output: {
      file,
      format: 'cjs',
      comments: false,
      minify: { compress: false, mangle: false, codegen: { asciiOnly: true } },
    },
  });
}

/** Writes one file for each dependency to `modules`, and the addons for `arch` beside them. */
export async function bundleDependencies(modules: string, arch: string): Promise<void> {
  for (const name of DEPENDENCIES) {
    const file = join(modules, name.replace(/(\.js)?$/, '.js'));
    await bundle(`\0require:${name}`, file, [selfContained(modules, arch)]);
  }
}

/** Replaces the code that searches the host for an addon or an optional package. */
function selfContained(modules: string, arch: string): Plugin {
  return {
    name: 'self-contained',
    resolveId(id, importer = '') {
      if (id.startsWith('\0')) return id;
      if (id.endsWith('.node')) return { id, external: true };
      if (OPTIONAL.includes(id)) return `\0missing:${id}`;
      return id === 'node-gyp-build' ? `\0addon:${dirname(importer)}` : null;
    },
    load(id) {
      const [, kind, subject = ''] = /^\0(\w+):(.*)$/.exec(id) ?? [];
      if (kind === 'require') return `module.exports = require('${subject}');`;
      if (kind === 'missing') return `throw new Error('${subject} is not in this executable');`;
      if (kind !== 'addon') return null;
      const prebuilds = join(subject, 'prebuilds', `linux-${arch}`);
      const [addon, other] = readdirSync(prebuilds).filter((name) => !name.includes('.musl.'));
      if (addon === undefined || other !== undefined) {
        throw new Error(`${prebuilds} must have exactly one addon for glibc`);
      }
      const name = `${basename(subject)}-addon.node`;
      copyFileSync(join(prebuilds, addon), join(modules, name));
      return `module.exports = () => require('${name}');`;
    },
  };
}
