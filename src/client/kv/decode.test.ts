import { expect, it } from 'vitest';
import { startEtcd } from '../../../test/support/kit.ts';
import { must } from '../../base/assert.ts';
import { decodeKeyValue, decodeWatchEvent } from '../../index.ts';

it('the decode helpers convert raw key-values and events from client.rpc, and throw for other input', async () => {
  await using etcd = await startEtcd({ seed: { a: '1' } });
  const { client } = etcd;
  const first = await client.find('a');
  const { kvs } = await client.rpc.range({ key: 'a' });
  expect(kvs.map(decodeKeyValue).map(({ value }) => value)).toEqual(['1']);
  const put = async (key: string) => (await client.rpc.put({ key, prevKv: true })).prevKv;
  expect(decodeKeyValue(await put('a'))).toEqual(first);
  expect(decodeKeyValue(await put('new'))).toBeNull();

  const value = { key: 'a', startRevision: 3, prevKv: true };
  let events: readonly Uint8Array[] = [];
  for await ({ events } of client.rpc.watch([{ requestUnion: { case: 'createRequest', value } }])) {
    if (events.length > 0) break;
  }
  expect(events.map(decodeWatchEvent)).toMatchObject([{ type: 'put', key: 'a', previous: first }]);

  expect(() => decodeKeyValue(must(events[0], 'an event'))).toThrow('something else');
  expect(() => decodeWatchEvent(must(kvs[0], 'a pair'))).toThrow('something else');
  expect(() => decodeKeyValue(Buffer.from([0x0a, 9]))).toThrow(TypeError);
  expect(() => decodeKeyValue(undefined as never)).toThrow('in bytes, not undefined');
});
