/**
 * Loads CommonJS files with a V8 code cache that a training run has made. Node's own caches are made
 * before any code has run, or at run time in a writable directory.
 */

import { createRequire } from 'node:module';
import { dirname } from 'node:path';
import type { Script } from 'node:vm';

/** The training run stores two files beside each one that it loads. */
export const CACHE = '.cache';
/** The source as a function expression, which is what the cache was made from. */
export const WRAPPED = '.wrapped';

/** From now on, `require` runs the script that `compile` returns. With null, Node loads the file. */
export function loadWith(compile: (filename: string) => Script | null): void {
  const { extensions } = createRequire(process.execPath);
  // Node gives files that end in .cjs to this loader too.
  const byNode = extensions['.js'];
  extensions['.js'] = (module, filename) => {
    const script = compile(filename);
    if (script === null) return byNode(module, filename);
    const scope = [module.exports, createRequire(filename), module, filename, dirname(filename)];
    script.runInThisContext().apply(module.exports, scope);
  };
}
