/** Starts run.mjs in a Node process of its own. Needs a build. */

import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { SimulationError } from '../../../../src/kit/simulation/simulate.ts';

export async function outcomeOf(
  mode: 'real' | 'correct' | 'planted',
  options: object = {},
  node: string = process.execPath,
): Promise<Partial<SimulationError>> {
  const args = [join(import.meta.dirname, 'run.mjs'), mode, JSON.stringify(options)];
  const { stdout } = await promisify(execFile)(node, args, {
    timeout: 600_000,
    maxBuffer: 2 ** 24,
  });
  return JSON.parse(stdout);
}
