/**
 * Loads a dependency outside of a test runner's sandbox. Jest's jsdom environment would pick the
 * package's browser build, and lacks globals of Node that the package needs.
 */

import { runInThisContext } from 'node:vm';

/** Null unless this code runs in a sandbox with a DOM: the caller then loads `name` as usual. */
export function unsandboxed<Module>(name: string): Module | null {
  const host: typeof globalThis = runInThisContext('globalThis');
  if (host === globalThis || !('document' in globalThis)) return null;
  return host.process.getBuiltinModule('node:module').createRequire(import.meta.url)(name);
}
