import { expect, it } from 'vitest';
import { allocate, CopyPool, detached } from './copy-pool.ts';
import { limits } from './limits.ts';

it('CopyPool packs small buffers into shared slabs, even with other allocations in between', () => {
  const pool = new CopyPool();
  const kept = Array.from({ length: 200 }, (_, i) =>
    pool.keep(Buffer.allocUnsafe(4000).fill(i).subarray(0, 100)),
  );
  expect(kept).toEqual(kept.map((_, i) => Buffer.alloc(100, i)));
  expect(new Set(kept.map(({ buffer }) => buffer)).size).toBe(3);
});

it.each([limits.sharedPieceBytesMin, 32_767, 32_768])(
  'CopyPool.keep returns a newly allocated buffer of %i bytes without copying it',
  (length) => {
    const pool = new CopyPool();
    for (const bytes of [allocate(length), pool.allocate(length)]) {
      expect(pool.keep(bytes)).toBe(bytes);
    }
  },
);

it.each([0, 1, 4999])(
  'detached() copies a %i-byte view of a 10 000-byte buffer into memory of its own',
  (length) => {
    const copy = detached(Buffer.alloc(10_000, 1).subarray(0, length));
    expect(Buffer.from(copy.buffer)).toEqual(Buffer.alloc(length, 1));
  },
);

it.each([0, 1, 4096, 4097, 70_000])(
  'CopyPool.copy returns an independent copy of %i bytes',
  (length) => {
    const source = Buffer.alloc(length, 1);
    const copy = new CopyPool().copy(source);
    source.fill(2);
    expect(copy.equals(Buffer.alloc(length, 1))).toBe(true);
  },
);
