/**
 * Loads a dependency outside of a test runner's sandbox. Jest's jsdom environment would pick the
 * package's browser build, and lacks globals of Node that the package needs.
 */

import { runInThisContext } from 'node:vm';

/** Loads `name` if this runs in a DOM sandbox. Otherwise returns null: import it as usual. */
export function unsandboxed<Module>(name: string): Module | null {
  const host: typeof globalThis = runInThisContext('globalThis');
  if (host === globalThis || !('document' in globalThis)) return null;
  return host.process.getBuiltinModule('node:module').createRequire(import.meta.url)(name);
}
