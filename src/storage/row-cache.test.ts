import { describe, expect, it, vi } from 'vitest';
import type { RowKey } from '../base/types.ts';
import { seededRandom } from '../platform/random.ts';
import { RowCache } from './row-cache.ts';

const KIB = 1024;
const row = (text: string): RowKey => text as RowKey;
const text = (value: Uint8Array | undefined): string | undefined =>
  value === undefined ? undefined : Buffer.from(value).toString('latin1');

describe('RowCache', () => {
  it.each([
    ['next to nothing', 1],
    ['less than a chunk', 40],
    ['a few chunks', 400],
    ['more than all rows', 32 * KIB],
  ])('never returns a stale value (capacity: %s)', (_, kib) => {
    const random = seededRandom(kib);
    const cache = new RowCache(kib * KIB);
    const model = new Map<RowKey, string>();
    const kept: { readonly value: Uint8Array; readonly was: string | undefined }[] = [];
    let hits = 0;
    let misses = 0;
    const randomKey = (): RowKey => {
      const key = `\xff\0${random.below(700)}`;
      // A few are long, even longer than what is packed.
      return row(key + 'k'.repeat(key.endsWith('7') ? random.below(2) * 5000 : 0));
    };
    const randomValue = (): string => {
      const lengths = [0, random.below(60), random.below(60), random.below(5000)];
      const length = lengths[random.below(lengths.length)] ?? 0;
      return String.fromCharCode(random.below(256)).repeat(length);
    };
    for (let step = 0; step < 20_000; step++) {
      const key = randomKey();
      const what = random.below(10);
      if (what < 3) {
        const value = randomValue();
        model.set(key, value);
        cache.set(key, Buffer.from(value, 'latin1'));
      } else if (what === 3) {
        model.delete(key);
        cache.delete(key);
      } else {
        const value = cache.get(key);
        const was = model.get(key);
        if (value === undefined) {
          if (was !== undefined) misses++;
          continue;
        }
        hits++;
        if (text(value) !== was) expect.fail(`${key} is ${text(value)} instead of ${was}`);
        if (step % 100 === 0) kept.push({ value, was });
      }
    }
    if (kib === 32 * KIB) expect(misses).toBe(0);
    if (kib > 1) expect(hits).toBeGreaterThan(misses / 20);
    // A returned value stays valid after its row changes or is evicted.
    for (const { value, was } of kept) expect(text(value)).toBe(was);
  });

  it('always retains the newest rows up to half of its budget, and exceeds the budget by less than 10 percent', () => {
    const budget = 4 * KIB * KIB;
    const cache = new RowCache(budget);
    const value = Buffer.alloc(80);
    const newest = Math.floor(budget / 2 / 120);
    let mostBytes = 0;
    let lost = 0;
    for (let i = 0; i < 200_000; i++) {
      cache.set(row(`k${i}`), value);
      mostBytes = Math.max(mostBytes, cache.bytes);
      if (i >= newest && cache.get(row(`k${i - newest}`)) === undefined) lost++;
    }
    expect(lost).toBe(0);
    expect(mostBytes).toBeLessThan(budget * 1.1);
    expect(cache.get(row('k0'))).toBeUndefined();
  });

  it('keeps long rows within the same budget, and refunds those that are deleted', () => {
    const budget = 128 * KIB * KIB;
    const cache = new RowCache(budget);
    const value = Buffer.alloc(5000);
    const keys = Array.from({ length: 50_000 }, (_, i) => row(`k${i}`));
    for (const key of keys) cache.set(key, value);
    const keptBytes = keys.filter((key) => cache.get(key) !== undefined).length * value.length;
    expect(keptBytes).toBeGreaterThan(0.45 * budget);
    expect(keptBytes).toBeLessThan(budget);
    for (const key of keys) cache.delete(key);
    expect(cache.bytes).toBe(0);
  });

  it('does not cache an oversized row', () => {
    const cache = new RowCache(1024 * KIB);
    cache.set(row('a'), Buffer.from('short'));
    cache.set(row('b'), Buffer.from('former'));
    cache.set(row('b'), Buffer.alloc(500 * KIB));
    expect(cache.get(row('b'))).toBeUndefined();
    expect(text(cache.get(row('a')))).toBe('short');
  });

  it('uses no memory when empty, and little for a few rows', () => {
    const cache = new RowCache(1024 * KIB * KIB);
    expect(cache.get(row('a'))).toBeUndefined();
    cache.delete(row('a'));
    expect(cache.bytes).toBe(0);
    for (let i = 0; i < 50; i++) cache.set(row(`k${i}`), Buffer.alloc(50));
    expect(cache.bytes).toBeLessThan(16 * KIB);
  });
});

it('RowCache tells apart keys that have the same hash', () => {
  const cache = new RowCache(400 * KIB);
  const imul = vi.spyOn(Math, 'imul').mockReturnValue(0);
  try {
    for (const key of ['ab', 'a', 'ac', 'bb']) cache.set(row(key), Buffer.from(key));
    cache.delete(row('a'));
    const found = ['ab', 'a', 'ac', 'bb', 'abc'].map((key) => text(cache.get(row(key))));
    expect(found).toEqual(['ab', undefined, 'ac', 'bb', undefined]);
  } finally {
    imul.mockRestore();
  }
});
