import { expect, it } from 'vitest';
import type { Write } from '../../observe/record.ts';
import { whoCannotWrite } from './trial.ts';

const commits = (node: string, ...starts: number[]): Write[] =>
  starts.map((startMs, id) => ({ id, node, startMs, endMs: startMs + 5, outcome: 'acknowledged' }));

/** pg2 replaces pg1 after 24 s. */
function obstacleWith(libpq: Write[]): string | null {
  const writes = [...commits('pg1', 23_000), ...commits('pg2', 24_000, 25_000)];
  return whoCannotWrite({ record: { writes, clients: { libpq } }, now: () => 25_500 }, 0, ['pg2']);
}

it('the check reports that libpq cannot write if its last commit preceded the failover', () => {
  expect(obstacleWith(commits('pg1', 22_200, 23_200))).toBe('the libpq client cannot write');
});

it.each(['pg1', 'pg2'])(
  'the check reports that libpq can write if it commits on %s after the failover',
  (node) => {
    expect(obstacleWith(commits(node, 24_200, 25_200))).toBe(null);
  },
);
