import { expect, it } from 'vitest';
import { sourceOf } from '../../test/support/bytes-source.ts';
import { seededRandom } from '../platform/random.ts';
import { ReadWindow } from './read-window.ts';

const FILE = Buffer.from(Array.from({ length: 5000 }, (_, i) => (i * 31 + (i >> 8)) & 0xff));
const { readNow } = sourceOf(FILE);

it('a read window returns the right bytes for any order of reads, and fewer at the end', () => {
  const random = seededRandom(1);
  const window = new ReadWindow(readNow, 512);
  for (let i = 0, offset = 0; i < 5000; i++) {
    offset = random.below(10) === 0 ? random.below(5200) : offset + random.below(60);
    const length = random.below(random.below(50) === 0 ? 2000 : 80);
    const bytes = window.bytes(offset, length, random.below(200));
    expect(bytes.toString('hex')).toBe(FILE.subarray(offset, offset + length).toString('hex'));
  }
});

it('a read window reads ahead only while access is sequential, and up to its limit', () => {
  const lengths: number[] = [];
  const window = new ReadWindow((offset, target) => {
    lengths.push(target.length);
    return readNow(offset, target);
  }, 400);
  for (let offset = 1000; offset < 2500; offset += 100) window.bytes(offset, 100);
  for (const offset of [0, 4000, 3000]) window.bytes(offset, 100);
  expect(lengths).toEqual([100, 200, 400, 400, 400, 100, 100, 100]);
});

it('a read window serves nothing of a read that failed', () => {
  let fails = false;
  const window = new ReadWindow((offset, target) => {
    if (!fails) return readNow(offset, target);
    target.fill(0);
    throw new Error('EIO');
  }, 400);
  window.bytes(0, 100);
  fails = true;
  expect(() => window.bytes(3000, 100)).toThrow('EIO');
  fails = false;
  expect(window.bytes(0, 100)).toEqual(FILE.subarray(0, 100));
});
