/**
 * Build plugin that gives the library its entry points for `import`. Node loads the library as
 * CommonJS, which Jest needs, and each ES module merely re-exports it. So a program that both
 * imports and requires the package gets one copy of every class.
 */

import type { Plugin } from 'rolldown';

/**
 * The library reads its `import.meta.url` from this module, to find its files and dependencies. In
 * an application's ES module bundle there is no `__filename`, so the ES entry point sets the URL.
 */
export const LOCATION = './index-location.cjs';

const LOCATION_SOURCE = `if (typeof __filename === 'string') {
  exports.url = require('node:url').pathToFileURL(__filename).href;
}
`;

/**
 * An ES module bundle from esbuild has no `require` for Node's modules either. It gets these files
 * if the application sets its own export conditions, which turns off `module`.
 */
const REQUIRE_BUILTIN = /\brequire\(("node:[\w/]+")\)/g;
const LOAD_BUILTIN = '(typeof __filename === "string" ? $& : process.getBuiltinModule($1))';

/** `entries` are CommonJS files of the bundle. Each gets an `.mjs` file beside it. */
export function esmEntries(entries: readonly string[]): Plugin {
  return {
    name: 'esm-entries',
    resolveId: (id) => (id === LOCATION ? { id, external: true } : null),
    renderChunk: (code) => ({ code: code.replace(REQUIRE_BUILTIN, LOAD_BUILTIN), map: null }),
    generateBundle(_, bundle) {
      this.emitFile({ type: 'asset', fileName: LOCATION.slice(2), source: LOCATION_SOURCE });
      for (const entry of entries) {
        const chunk = bundle[entry];
        if (chunk?.type !== 'chunk') throw new Error(`the bundle has no entry point ${entry}`);
        // `export *` would also export the names that Node adds to a CommonJS module.
        const names = `{ ${chunk.exports.join(', ')} }`;
        const source = `import location from '${LOCATION}';
import ${names} from './${entry}';

location.url = import.meta.url ?? location.url;
export ${names};
`;
        this.emitFile({ type: 'asset', fileName: entry.replace(/\.c?js$/, '.mjs'), source });
      }
    },
  };
}
