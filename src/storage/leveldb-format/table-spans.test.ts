import { expect, it } from 'vitest';
import { newestEntries, runsOf } from './merge.ts';

const runsWith = (keys: string) => runsOf(`--- level 0 ---\n--- level 1 ---\n 7:100[${keys}]\n`);

it.each([
  [String.raw`'\x01kab' @ 5 : 1 .. '\x01l\xff' @ 9 : 0`, ['\x01k', '\x01l']],
  [String.raw`'\x04' @ 5 : 1 .. '\x05' @ 9 : 0`, ['\x04', '\x05']],
  [String.raw`'\x01da' @ 1 : 1 .. '\x01a' @ 5 : 1 .. '\x01o' @ 9 : 1`, undefined],
  [String.raw`(bad)\x01 .. '\x01o' @ 9 : 1`, undefined],
])('a table with the keys %s has the span %j', (keys, span) => {
  expect(runsWith(keys)).toEqual([[{ number: '7', bytes: 100, span }]]);
});

it.each([
  ['a', 'b', false],
  ['d', 'e', true],
  ['e', 'f', true],
  ['kz', 'l', true],
  ['l', 'm', false],
])('a read from %s to %s opens a table of the buckets d to k: %s', async (from, to, opens) => {
  const runs = runsWith(String.raw`'\x01dz' @ 5 : 1 .. '\x01ka' @ 9 : 1`);
  const stored = (key: string) => Buffer.from(`\x01${key}`);
  const range = { from: stored(from), to: stored(to), prefixBytes: 1, isTransient: false };
  const read = newestEntries('no such directory', runs, range).next();
  if (opens) await expect(read).rejects.toThrow('000007.ldb');
  else expect((await read).done).toBe(true);
});
