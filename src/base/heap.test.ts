import { expect, it } from 'vitest';
import { seededRandom } from '../platform/random.ts';
import { Heap } from './heap.ts';

interface Item {
  readonly at: number;
}

const isBefore = (a: Item, b: Item): boolean => a.at < b.at;

it('a new heap is empty', () => {
  const heap = new Heap(isBefore);
  expect(heap.pop()).toBeUndefined();
  expect(heap.first).toBeUndefined();
});

it.each([false, true])(
  'the heap matches an array model over random operations (canRemove: %s)',
  (canRemove) => {
    const heap = new Heap(isBefore, { canRemove });
    const model: Item[] = [];
    const random = seededRandom(5n);
    for (let step = 0; step < 10_000; step++) {
      if (random.below(5) < 3) {
        const item = { at: random.below(500) };
        heap.push(item);
        model.push(item);
      } else if (canRemove && random.below(2) === 0) {
        for (const item of model.splice(random.below(model.length + 1), 1)) heap.remove(item);
      } else {
        const { first } = heap;
        expect(first?.at ?? Number.POSITIVE_INFINITY).toBe(Math.min(...model.map(({ at }) => at)));
        expect(heap.pop()).toBe(first);
        if (first !== undefined) expect(model.splice(model.indexOf(first), 1)[0]).toBe(first);
      }
      expect(heap.size).toBe(model.length);
      if (model.length > 60) {
        model.length = 0;
        heap.clear();
      }
    }
  },
);

it('the heap pops items in ascending order, including equal and infinite values', () => {
  const heap = new Heap(isBefore);
  for (const at of [3, Number.POSITIVE_INFINITY, 1, 3, 1, 2, 3]) heap.push({ at });
  const order = Array.from({ length: heap.size }, () => heap.pop()?.at);
  expect(order).toEqual([1, 1, 2, 3, 3, 3, Number.POSITIVE_INFINITY]);
});
