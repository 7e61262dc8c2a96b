// The searches for the planted bugs take minutes, so this reports early when a patch is out of date.
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { patching } from '../../support/patches.mjs';
import { mutations } from './mutations.mjs';

it.each(Object.entries(mutations))(
  'the mutation patch applies to the source for the bug that %s',
  (_, patches) => {
    for (const { file } of patches) {
      const source = readFileSync(new URL(`../../../${file}`, import.meta.url), 'utf8');
      expect(patching(patches).transform(source, file)).not.toBeNull();
    }
  },
);
