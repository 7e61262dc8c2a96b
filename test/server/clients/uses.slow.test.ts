// The quick cases of uses.ts.
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { testUses } from './use-site.ts';
import { USES } from './uses.ts';

it('has a use for every limit that the manual lists', () => {
  const [page = ''] = readFileSync('docs/hostile-clients.md', 'utf8').split('\n## ');
  const listed = [...page.matchAll(/^\| (.+?) \| .+ \|$/gm)].slice(1).map(([, name]) => name);
  expect(new Set(USES.flatMap(({ limits }) => limits))).toEqual(new Set(listed));
});

testUses(USES.filter(({ isHeavy }) => !isHeavy));
