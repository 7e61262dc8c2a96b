// What `bundle.mjs` offers to tests.

import type { Patch } from '../../support/patches.mjs';
import type { simulate } from './simulation.ts';

export type { Patch };

export declare function load(
  entry: 'simulation.ts',
  patches?: readonly Patch[],
): Promise<{ readonly simulate: typeof simulate }>;
