import { expect, it } from 'vitest';
import { radixOrder } from './radix-order.ts';

it('a radix sort reads a bounded number of rows in each step', () => {
  let reads = 0;
  const values = Array.from({ length: 50_000 }, (_, i) => (i * 7919) % 50_000);
  const column = new Proxy(values, {
    get(target, name) {
      reads++;
      return Reflect.get(target, name);
    },
  });
  const steps = radixOrder([column]);
  let step = steps.next();
  for (; step.done !== true; step = steps.next()) {
    expect(reads).toBeLessThanOrEqual(16_384);
    reads = 0;
  }
  expect(step.value.every((row, at) => values[row] === at)).toBe(true);
});
