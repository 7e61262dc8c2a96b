import { expect, it } from 'vitest';
import { errors } from '../../base/errors.ts';
import { op } from '../../client/kv/txn.ts';
import { checkTxn } from './kv-checks.ts';

it('a transaction with very many puts and deletions passes validation', () => {
  const numbers = Array.from({ length: 200_000 }, (_, i) => i);
  const success = [
    ...numbers.map((i) => op.put(`p${i}`, '').request),
    ...numbers.map((i) => op.delete(`d${i}`).request),
  ];
  const check = () => checkTxn({ compare: [], success, failure: [] }, success.length);
  expect(check).not.toThrow();
  success.push(op.put(`d${numbers.length - 1}`, '').request);
  expect(check).toThrow(errors.duplicateKey);
});
