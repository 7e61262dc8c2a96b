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

it.each(['before', 'after'])(
  'a read keeps its own deadline in a stall that ends %s an earlier read times out',
  async (when) => {
    const reads = new ReadBarriers(new RequestIds(1n as MemberId, 0), 1000, DEAF, false);
    const caller = { cancelled: false };
    const early = reads.join(0, caller);
    reads.expire(0);
    const late = reads.join(900, caller);
    const sent = when === 'before' ? reads.open(950) : null;
    reads.expire(1000);
    reads.confirm(must(sent ?? reads.open(1000), 'a request is sent'), 5, 1000);
    reads.release(5);
    reads.expire(1900);
    expect(await Promise.allSettled([early, late])).toEqual([
      { status: 'rejected', reason: errors.timeout },
      { status: 'fulfilled', value: undefined },
    ]);
    expect(reads.open(5000)).toBeNull();
  },
);
