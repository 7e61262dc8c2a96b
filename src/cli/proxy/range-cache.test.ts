import { expect, it } from 'vitest';
import { rangeRequest } from '../../client/kv/range.ts';
import { decodeRangeResponse, type RangeRequest } from '../../codec/gen/etcdserverpb.ts';
import { decode } from '../../codec/wire.ts';
import { RangeCache } from './range-cache.ts';
import type { Upstream } from './upstream.ts';

it("a full range cache drops the least recently used entry, and serves no other range's or revision's response", async () => {
  const header = { clusterId: 1n, memberId: 1n, revision: 5, raftTerm: 1 };
  const upstream = {
    authorize: async () => header,
    call: async (_: unknown, { key }: RangeRequest) => ({
      header,
      kvs: [],
      more: false,
      count: Number(key) + header.revision,
    }),
  };
  const cache = new RangeCache(upstream as unknown as Upstream);
  const read = async (key: number) =>
    decode(decodeRangeResponse, await cache.read(rangeRequest(`${key}`), {})).count;
  for (let key = 0; key < 2048; key++) await read(key);
  await read(0);
  await read(2048);
  expect([await read(0), await read(2048), await read(2), cache.hits]).toEqual([5, 2053, 7, 4]);
  expect([await read(1), cache.hits, cache.size]).toEqual([6, 4, 2048]);
  header.revision = 6;
  expect(await read(0)).toBe(6);
});

it('a range cache drops as many entries as it must to stay within 64 MiB', async () => {
  const header = { clusterId: 1n, memberId: 1n, revision: 5, raftTerm: 1 };
  const upstream = {
    authorize: async () => header,
    call: async (_: unknown, { key }: RangeRequest) => {
      const kvs = [Buffer.alloc(Number(key) * 2 ** 20)];
      return { header, kvs, more: false, count: 1 };
    },
  };
  const cache = new RangeCache(upstream as unknown as Upstream);
  const sizes: number[] = [];
  for (const mebibytes of [1, 2, 3, 1, 62, 1]) {
    await cache.read(rangeRequest(`${mebibytes}`), {});
    sizes.push(cache.size);
  }
  expect([sizes, cache.hits]).toEqual([[1, 2, 3, 3, 2, 2], 2]);
});
