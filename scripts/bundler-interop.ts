/** Build plugin that makes the library's ES modules behave in a bundle as its CommonJS files do. */

import type { Plugin } from 'rolldown';

/**
 * webpack follows an imported `createRequire`, and would bundle bcrypt without its addon. It also
 * fixes `import.meta.url` at build time, so a bundle that was moved uses its own `require`.
 */
const HIDDEN_MODULE = '\0hidden-node-module';
const HIDDEN_SOURCE = `export const createRequire = (url) =>
  typeof __non_webpack_require__ === 'function' && !process.getBuiltinModule('node:fs').existsSync(new URL(url))
    ? __non_webpack_require__
    : process.getBuiltinModule('node:module').createRequire(url);`;

/**
 * A bundler marks a required ES module with `__esModule`. A default import that was compiled to
 * CommonJS would then be undefined, so `require` gets the exports in a plain object.
 */
const REQUIRE_ENTRY = "module.exports = { ...require('./index-module.mjs') };\n";

export function bundlerInterop(): Plugin {
  return {
    name: 'bundler-interop',
    resolveId: (id, importer) =>
      id === 'node:module' && importer?.endsWith('passwords.ts') ? HIDDEN_MODULE : null,
    load: (id) => (id === HIDDEN_MODULE ? HIDDEN_SOURCE : null),
    generateBundle() {
      this.emitFile({ type: 'asset', fileName: 'index-module.cjs', source: REQUIRE_ENTRY });
    },
  };
}
