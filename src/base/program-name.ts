/** The server's name in help texts and hints: `etcd` in the archive, and `etcd-node` from npm. */

import { basename } from 'node:path';
import { PACKAGE_NAME } from './version.ts';

/**
 * The executable is named by `argv0`, and npm's link by `argv[1]`. A wrapper that passes the script
 * to Node, as those of pip and pnpm do, has the name of the package.
 */
export function programName(): string {
  const names = [process.argv0, process.argv[1] ?? ''].map((path) => basename(path));
  return names.find((name) => /^\S*etcd\S*(?<!\.[cm]?[jt]s)$/.test(name)) ?? PACKAGE_NAME;
}
