/** Random test kit operations in every combination. `SEED` and `OPS` choose and lengthen a run. */

/** @module-tag ci-long */
import { it } from 'vitest';
import { COMBINATIONS, runKitModel } from '../support/kit-model.ts';

const SEED = Number(process.env['SEED'] ?? 1);
const OPS = Number(process.env['OPS'] ?? 20);

it.each(COMBINATIONS)(
  'random test kit operations agree with a reference model ($shape, $storage, tls: $tls, auth: $auth)',
  (combination) => runKitModel(combination, 100 * SEED + COMBINATIONS.indexOf(combination), OPS),
);
