/**
 * The main script of the single executable. Node runs it in a read-only virtual file system, which
 * has the built programs under `etcd-node/dist`. It selects one of them and runs it.
 */

import { existsSync } from 'node:fs';
import { createRequire } from 'node:module';
import { basename, join, relative } from 'node:path';
import { getAsset, getRawAsset } from 'node:sea';
import { debuglog } from 'node:util';
import { Script } from 'node:vm';
import { CACHE, loadWith, WRAPPED } from './code-cache.ts';
import { restartWithMemorySettings } from './memory.ts';

/**
 * The programs start child processes with Node's command line: `process.execPath`, perhaps
 * `--no-warnings`, and the path of a script. Only the name of that script counts, because each
 * process has a mount point of its own.
 */
const OWN_SCRIPT = /\/etcd-node\/dist\/([a-z-]+)\.c?js$/;

function select(args: readonly string[]): readonly [name: string, ...args: string[]] {
  const [script = '', ...rest] = args.slice(args[0] === '--no-warnings' ? 1 : 0);
  const child = OWN_SCRIPT.exec(script)?.[1];
  if (child !== undefined) return [child, ...rest];
  // The name by which it was called comes first, and then that of the file behind a symbolic link.
  const names = [process.argv0, process.execPath].map((path) => basename(path));
  const called = names.find((name) => name.includes('etcd')) ?? '';
  return [/etcd(ctl|utl)/.exec(called)?.[0] ?? 'etcd', ...args];
}

function compileWithCache(filename: string): Script | null {
  // The assets are read in place. Reading them as files would copy them.
  const key = relative(import.meta.dirname, filename);
  if (!existsSync(filename + CACHE)) return null;
  const cachedData = new Uint8Array(getRawAsset(key + CACHE) as ArrayBuffer);
  const script = new Script(getAsset(key + WRAPPED, 'utf8'), { filename, cachedData });
  // V8 rejects a cache that was made with other V8 options, and compiles the source instead.
  debuglog('etcd')('code cache of %s %s', key, script.cachedDataRejected ? 'rejected' : 'used');
  return script;
}

const given = process.argv.slice(2);
const [name, ...args] = select(given);
// A member or a proxy, as opposed to the commands for tests, which start other programs. The test
// kit runs `--version` before its first member.
if (name === 'etcd' && /^(-(?!-version$)|gateway$|grpc-proxy$)/.test(args[0] ?? '-')) {
  restartWithMemorySettings(given);
}
const program = join(import.meta.dirname, 'etcd-node/dist', `${name}.cjs`);
process.argv = [process.execPath, program, ...args];
// After an upgrade has replaced the file, a backup process must still be of the running release.
// The lab starts its children through other programs, in which this path would name those.
if (args[0] !== 'lab') process.execPath = '/proc/self/exe';
// Only Node's own loader reads source maps.
if (!process.sourceMapsEnabled) loadWith(compileWithCache);
createRequire(program)(program);
