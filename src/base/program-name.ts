/**
 * Finds the server's command name for help texts and hints: `etcd` if it was installed from the
 * release archive, and `etcd-node` if from npm.
 */

import { basename } from 'node:path';
import { PACKAGE_NAME } from './version.ts';

/**
 * Returns the name under which the program was run: `argv0` for the executable, or `argv[1]` for
 * npm's link. Wrappers that pass the script to Node, as pip's and pnpm's do, get the package name.
 */
export function programName(): string {
  const names = [process.argv0, process.argv[1] ?? ''].map((path) => basename(path));
  return names.find((name) => /^\S*etcd\S*(?<!\.[cm]?[jt]s)$/.test(name)) ?? PACKAGE_NAME;
}
