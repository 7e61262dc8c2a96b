import { expect, it } from 'vitest';
import { divergenceOf } from './final.ts';

const PRIMARY = { node: 'pg1', timeline: 2, ids: new Set([1, 2]), clientIds: new Set([1]) };

it.each([
  [{ ids: new Set([1]) }, null],
  [{ timeline: 1 }, 'pg2 does not receive timeline 2 of pg1'],
  [{ ids: new Set([3]) }, 'pg1 lacks 1 of the rows of pg2'],
  [{ clientIds: new Set([2]) }, 'pg1 lacks 1 of the rows of pg2'],
])(
  'a replica counts as diverged only if it has another timeline or rows that its primary lacks (case %#)',
  (difference, problem) => {
    expect(divergenceOf({ ...PRIMARY, node: 'pg2', ...difference }, PRIMARY)).toBe(problem);
  },
);
