import { it, vi } from 'vitest';
import { run } from './run.ts';

vi.mock('../../../src/mvcc/leaf.ts', async (original) => ({
  ...(await original<object>()),
  LEAF_KEYS_MAX: 4,
}));

it.each(Array.from({ length: 10 }, (_, i) => i + 2))(
  'watches and ranges are right beyond every size threshold, with seed %d',
  (seed) => run(seed, 30),
);
