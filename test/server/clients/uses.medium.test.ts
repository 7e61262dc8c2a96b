// uses.ts covers the manual. Its cases need a cgroup, and run in the long suite.
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { USES } from './uses.ts';

it('every client limit that the manual lists has a test with a legitimate workload', () => {
  const [page = ''] = readFileSync('docs/reference/limits.md', 'utf8').split('\n## ');
  const listed = [...page.matchAll(/^\| (.+?) \| .+ \|$/gm)].slice(1).map(([, name]) => name);
  expect(new Set(USES.flatMap(({ limits }) => limits))).toEqual(new Set(listed));
});
