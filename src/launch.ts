#!/usr/bin/env node
/**
 * The executable of each program: `etcd.js` runs `etcd.cjs`. It is a separate file because Node's
 * compile cache covers only modules that are loaded after it is enabled.
 */

import { createRequire, enableCompileCache, flushCompileCache } from 'node:module';
import { checkNode } from './base/supported-node.ts';

try {
  checkNode();
} catch (error) {
  process.stderr.write(`${(error as Error).message}\n`);
  process.exit(1);
}
enableCompileCache();
createRequire(import.meta.url)(import.meta.filename.replace(/\.js$/, '.cjs'));
// Node would write the cache at a normal exit, but a server usually exits on a signal.
flushCompileCache();
