/** Every fault at every disk operation of every initial member. */

import { describe, expect, it } from 'vitest';
import { FAULTS, interruptEachStep } from './bootstrap-agreement.ts';

describe.each([1, 2, 3])('bootstrapping with %i initial members', (size) => {
  // A lost disk is replaced only by a quorum of the others.
  const faults = FAULTS.filter((fault) => size > 2 || fault !== 'a lost disk');

  it.each(faults)('yields one cluster after %s at any step', async (fault) => {
    for (let position = 0; position < size; position++) {
      const steps = await interruptEachStep(fault, size, position);
      console.info(`${steps} steps of initial member ${position + 1}`);
      expect(steps).toBeGreaterThan(30);
    }
  });
});
