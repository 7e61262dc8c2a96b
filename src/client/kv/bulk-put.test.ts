import { expect, it } from 'vitest';
import { errors } from '../../base/errors.ts';
import { ClientError } from '../errors.ts';
import { putAll } from './bulk-put.ts';

const pairs = Array.from({ length: 300 }, (_, i) => [`k${i}`, 'v'] as const);

it('a bulk put finishes the batch in flight when interrupted, and reports what was written', async () => {
  const controller = new AbortController();
  const commit = async () => controller.abort(new Error('interrupted'));
  await expect(putAll(commit, pairs, controller.signal)).rejects.toThrow(
    'interrupted; 128 of 300 keys were written, stopping at key k128',
  );
});

it('a bulk put reports a batch whose response was lost', async () => {
  const lost = new ClientError({ code: 'UNAVAILABLE', text: 'EOF', isOutcomeUnknown: true });
  await expect(putAll(() => Promise.reject(lost), pairs)).rejects.toThrow(
    '0 of 300 keys were written, stopping at key k0; 128 more may have been written',
  );
});

it.each([errors.tooManyOps, errors.requestTooLarge, new Error('message larger than max')])(
  'a bulk put halves its batch size after the error "$message", and writes each key once',
  async (error) => {
    const some = pairs.slice(100, 200);
    const batches: (readonly unknown[])[] = [];
    await putAll(async (batch) => {
      if (batch.length > 30) throw error;
      batches.push(batch);
    }, some);
    expect([batches.length, batches.flat()]).toEqual([4, some]);
  },
);

it('a bulk put sends the largest pair first, so that an oversized one fails before any write', async () => {
  const sized = [0, 1.25, 1.5, 0.5, 0.25].map(
    (mib, i) => [`${i}`, 'x'.repeat(mib * 2 ** 20)] as const,
  );
  await expect(putAll(() => Promise.reject(errors.requestTooLarge), sized)).rejects.toMatchObject({
    name: 'BulkPutError',
    cause: errors.requestTooLarge,
    progress:
      '0 of 5 keys were written, stopping at key 2, whose 1572865 bytes need a higher --max-request-bytes',
  });
  const batches: string[] = [];
  await putAll(async (batch) => batches.push(batch.map(([key]) => key).join('')), sized);
  expect(batches).toEqual(['2', '0', '1', '34']);
});
