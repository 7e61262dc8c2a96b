import { it, vi } from 'vitest';
import { run } from './run.ts';

vi.mock('../../../src/mvcc/leaf.ts', async (original) => ({
  ...(await original<object>()),
  LEAF_KEYS_MAX: 4,
}));

it('watches and ranges are right beyond every size threshold', () => run(1, 8));
