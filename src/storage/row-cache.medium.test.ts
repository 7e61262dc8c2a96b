import { describe, expect, it } from 'vitest';
import type { RowKey } from '../base/types.ts';
import { RowCache } from './row-cache.ts';

const KIB = 1024;
const row = (text: string): RowKey => text as RowKey;

describe('RowCache with many rows', () => {
  it('reclaims the memory of deleted revisions', () => {
    const cache = new RowCache(1024 * KIB * KIB);
    const alive = 2000;
    const value = Buffer.alloc(500);
    let mostBytes = 0;
    for (let i = 0; i < 400_000; i++) {
      cache.set(row(`revision ${i}`), value);
      // One row in a hundred stays, and must not keep its whole chunk alive.
      if (i >= alive && i % 100 !== 0) cache.delete(row(`revision ${i - alive}`));
      mostBytes = Math.max(mostBytes, cache.bytes);
    }
    for (let i = 0; i < 400_000 - alive; i += 100) {
      if (cache.get(row(`revision ${i}`)) === undefined) expect.fail(`${i} is gone`);
    }
    const liveBytes = (alive + 4000) * 520;
    expect(mostBytes).toBeLessThan(5 * liveBytes);
  });

  it('has little overhead per row', () => {
    const cache = new RowCache(1024 * KIB * KIB);
    const count = 600_000;
    const value = Buffer.alloc(40);
    const key = (i: number): RowKey => row(`k${String(i).padStart(17, '\0')}`);
    for (let i = 0; i < count; i++) {
      value.writeUInt32LE(i);
      cache.set(key(i), value);
    }
    let wrong = 0;
    for (let i = 0; i < count; i += 7) {
      const found = cache.get(key(i)) as Buffer | undefined;
      if (found?.readUInt32LE() !== i || found.length !== value.length) wrong++;
    }
    expect(wrong).toBe(0);
    expect(cache.bytes / count).toBeLessThan(18 + 40 + 30);
  });
});
