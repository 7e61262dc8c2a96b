/**
 * `training.cjs PROGRAM ARGS...` runs a program during the build. At its exit, the code cache of each
 * loaded file is saved. It holds the functions that this run and the earlier ones have compiled.
 */

import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { Script } from 'node:vm';
import { CACHE, loadWith, WRAPPED } from './code-cache.ts';

loadWith((filename) => {
  const source = readFileSync(filename, 'utf8');
  const wrapped = `(function (exports, require, module, __filename, __dirname) {${source}\n})`;
  const cache = filename + CACHE;
  const script = new Script(wrapped, {
    filename,
    ...(existsSync(cache) && { cachedData: readFileSync(cache) }),
  });
  process.on('exit', () => {
    writeFileSync(filename + WRAPPED, wrapped);
    writeFileSync(cache, script.createCachedData());
  });
  return script;
});
process.argv.splice(1, 1);
const [, program = ''] = process.argv;
createRequire(program)(program);
