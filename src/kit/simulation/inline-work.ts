/**
 * Runs output and pure computation synchronously during a slice, instead of in Node's thread pool.
 * Their results are deterministic, but the thread pool's timing is not. Each call uses the
 * synchronous variant of the same function and takes no simulated time.
 */

import crypto from 'node:crypto';
import fs from 'node:fs';
import { hostProcess } from '../../base/host.ts';
import type { Stop } from '../../base/ports.ts';
import { intercept, sharedPatches } from './escapes.ts';
import { withoutGlobals } from './globals.ts';

const COMPRESSION = [
  'gzip',
  'gunzip',
  'unzip',
  'deflate',
  'inflate',
  'deflateRaw',
  'inflateRaw',
  'brotliCompress',
  'brotliDecompress',
  'zstdCompress',
  'zstdDecompress',
];
const KEY_DERIVATION = ['pbkdf2', 'scrypt', 'hkdf'];
const STANDARD_OUTPUTS: readonly unknown[] = [1, 2];

const { nextTick } = hostProcess;
let slice: { readonly isSilent: boolean } | null = null;

/**
 * Makes the patched thread pool functions run synchronously until the returned function is called.
 * With `isSilent`, writes to stdout and stderr are dropped.
 */
export function inlineInSlice(isSilent: boolean): Stop {
  slice = { isSilent };
  return () => {
    slice = null;
  };
}

/**
 * Patches Node's thread pool functions to run synchronously while `inlineInSlice` is active. At
 * other times they behave as usual.
 */
export const prepareInlineWork: () => Stop = sharedPatches(() => {
  const zlib = hostProcess.getBuiltinModule('node:zlib');
  return [
    ...COMPRESSION.map((name) => inline(zlib, name)),
    ...KEY_DERIVATION.map((name) => inline(crypto, name)),
    inline(fs, 'appendFile'),
    inline(fs, 'writev', true),
    inline(fs, 'write', true),
    intercept(fs.promises, 'appendFile', (args, callReal) => {
      if (slice === null || args.slice(0, 2).some((arg) => typeof arg !== 'string'))
        return callReal();
      return new Promise((resolve) => resolve(Reflect.apply(fs.appendFileSync, fs, args)));
    }),
    intercept(fs, 'writeSync', ([fd, data, offset], callReal) => {
      const isWhole = typeof data === 'string' || offset === undefined;
      const isDropped = slice?.isSilent && isWhole && STANDARD_OUTPUTS.includes(fd);
      return isDropped ? Buffer.byteLength(data as string) : callReal();
    }),
    ...[hostProcess.stdout, hostProcess.stderr].map(silenceable),
  ];
});

/**
 * Patches `owner[name]` to call its `Sync` variant during simulated events. With `passesData`, the
 * callback also gets the written data, as in `fs.write`.
 */
function inline(owner: object, name: string, passesData = false): Stop {
  return intercept(owner, name, (args, callReal) => {
    const callback = args.at(-1);
    if (slice === null || typeof callback !== 'function') return callReal();
    try {
      const result = Reflect.apply(Reflect.get(owner, `${name}Sync`), owner, args.slice(0, -1));
      return nextTick(callback, null, result, ...(passesData ? [args[1]] : []));
    } catch (error) {
      // The pipe is full. Its reader runs in real time, so the writer must retry in real time too.
      if (Object(error).code === 'EAGAIN') return withoutGlobals(callReal);
      return nextTick(callback, error);
    }
  });
}

function silenceable(stream: object): Stop {
  return intercept(stream, 'write', (args, callReal) => {
    if (!slice?.isSilent) return callReal();
    const callback = args.at(-1);
    if (typeof callback === 'function') nextTick(callback);
    return true;
  });
}
