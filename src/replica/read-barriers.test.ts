import { expect, it } from 'vitest';
import { DEAF } from '../../test/support/deaf.ts';
import { must } from '../base/assert.ts';
import { errors } from '../base/errors.ts';
import type { MemberId } from '../base/types.ts';
import { ReadBarriers } from './read-barriers.ts';
import { RequestIds } from './waiting.ts';

it('ReadBarriers ignores a ReadIndex response whose context is not a request ID', async () => {
  const reads = new ReadBarriers(new RequestIds(1n as MemberId, 0), 1000, DEAF);
  const read = reads.join(0);
  const context = must(reads.open(0), 'a request is sent');
  reads.confirm(context.subarray(1), 9, 0);
  reads.confirm(context, 5, 0);
  reads.release(5);
  await expect(read).resolves.toBeUndefined();
});

it.each([true, false])(
  'a read succeeds after an earlier one has timed out unsent, with followsNewLeader %s',
  async (followsNewLeader) => {
    const reads = new ReadBarriers(new RequestIds(1n as MemberId, 0), 1000, DEAF, followsNewLeader);
    const caller = { cancelled: false };
    const unsent = reads.join(0, caller);
    reads.expire(1000);
    await expect(unsent).rejects.toBe(errors.timeout);
    const read = reads.join(1000, caller);
    reads.confirm(must(reads.open(1000), 'a request is sent'), 5, 1000);
    reads.release(5);
    await expect(read).resolves.toBeUndefined();
  },
);
