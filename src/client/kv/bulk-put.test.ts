import { expect, it } from 'vitest';
import { ClientError } from '../errors.ts';
import { putAll } from './bulk-put.ts';

const pairs = Array.from({ length: 300 }, (_, i) => [`k${i}`, 'v'] as const);

it('finishes the batch in flight when interrupted, and reports what was written', async () => {
  const controller = new AbortController();
  const commit = async () => controller.abort(new Error('interrupted'));
  await expect(putAll(commit, pairs, controller.signal)).rejects.toThrow(
    'interrupted; 128 of 300 keys were written, stopping at key k128',
  );
});

it('reports a batch whose response was lost', async () => {
  const lost = new ClientError({ code: 'UNAVAILABLE', text: 'EOF', isOutcomeUnknown: true });
  await expect(putAll(() => Promise.reject(lost), pairs)).rejects.toThrow(
    '0 of 300 keys were written, stopping at key k0; 128 more may have been written',
  );
});
