/** The cheapest simulation, for tests of the simulator itself. */

import { expect } from 'vitest';
import type { SimulationOptions, SimulationWorker } from '../../../src/kit/simulation/options.ts';
import { SimulationError, simulate } from '../../../src/kit/simulation/simulate.ts';

export const QUIET = { seeds: 1, members: 1, faults: [], duration: '1s', timeout: '5s' } as const;

/** A run without any call is rejected, so this accompanies a worker that makes none. */
export const caller: SimulationWorker = ({ client }) => client.get('a');

export async function failureOf<State>(
  options: SimulationOptions<State>,
): Promise<SimulationError> {
  const error = await simulate({ ...QUIET, ...options }).catch((thrown) => thrown);
  expect(error).toBeInstanceOf(SimulationError);
  return error;
}
