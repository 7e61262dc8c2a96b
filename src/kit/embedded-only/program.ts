/** Decides whether the kit's members run in this process, or as another program. */

import { resolve } from 'node:path';

/** Returns the absolute path or the bare name of the program, or null for the embedded server. */
export function chooseProgram(given = process.env['ETCD_NODE_PROGRAM'] ?? ''): string | null {
  if (given === '') return null;
  return given.includes('/') ? resolve(given) : given;
}
