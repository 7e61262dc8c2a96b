/**
 * Loads a private copy of a CommonJS package whose timers are Node's own. Test runners replace the
 * global timers: frozen ones hang a network library, and advanced ones fire its timeouts.
 */

import { readFileSync } from 'node:fs';
import { dirname } from 'node:path';
import timers from 'node:timers';
import { compileFunction, runInThisContext } from 'node:vm';

// Jest gives each test file its own `process` and `require`; the main context has the originals.
const host: NodeJS.Process = runInThisContext('process');
const { setTimeout, clearTimeout, setInterval, clearInterval, setImmediate } = timers;
const GLOBALS = {
  setTimeout,
  clearTimeout,
  setInterval,
  clearInterval,
  setImmediate,
  process: Object.create(host, { nextTick: { value: host.nextTick } }),
};

/** Loads a private copy of the package. Returns null if it is not on disk, as in a bundled app. */
export function isolatedRequire(name: string): unknown {
  const { createRequire } = host.getBuiltinModule('node:module');
  const modules = new Map<string, { exports: unknown }>();
  const load = (filename: string): unknown => {
    const known = modules.get(filename);
    if (known !== undefined) return known.exports;
    const module = { exports: {} };
    modules.set(filename, module);
    const native = createRequire(filename);
    const scope = {
      ...GLOBALS,
      module,
      exports: module.exports,
      require: (id: string) =>
        id.startsWith('.') && !id.endsWith('.json') ? load(native.resolve(id)) : native(id),
      __dirname: dirname(filename),
    };
    const run = compileFunction(readFileSync(filename, 'utf8'), Object.keys(scope), { filename });
    run.apply(module.exports, Object.values(scope));
    return module.exports;
  };
  let main: string;
  try {
    main = createRequire(import.meta.url).resolve(name);
  } catch {
    return null;
  }
  return load(main);
}
