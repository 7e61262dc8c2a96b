/** Simulation finds each bug of its guide. guide.long.test.ts runs the fixes on many more seeds. */

import { describe, expect, it } from 'vitest';
import { type SimulationError, simulate } from '../../../src/kit/simulation/simulate.ts';
import { missingOutput } from '../../support/page.ts';
import { BUGS, optionsOf } from './guide.ts';

describe.each(BUGS)(
  "the guide's example bug $title",
  { timeout: 600_000 },
  ({ buggy, fixed, symptom, shown }) => {
    it('is found within 200 seeds, recurs with the same seed, and disappears with the fix', async () => {
      // Shrinking would take most of the time, and has its own tests.
      const options = { ...optionsOf(buggy), shrink: false };
      const found = simulate({ ...options, seeds: 200 });
      await expect(found).rejects.toThrow(symptom);
      const { seed, message, timeline }: SimulationError = await found.catch((error) => error);
      expect(message).toContain(`{ seed: ${seed} }`);
      expect(missingOutput(shown[0] ?? '', `SimulationError: ${message}`), message).toEqual([]);
      expect(timeline.join()).toContain('fault: ');
      const again = await simulate({ ...options, seed, seeds: 1 }).catch((error) => error);
      expect([again.message, again.timeline]).toEqual([message, timeline]);
      await simulate({ ...optionsOf(fixed), seed, seeds: 2 });
    });

    it('does not occur when no faults are injected', async () => {
      const result = await simulate({ ...optionsOf(buggy), faults: [], seeds: 1 });
      expect(result.timeline.join()).not.toMatch(/fault: |failed/);
    });
  },
);
