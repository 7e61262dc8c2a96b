// Steady overwrites of little data never fill the quota, however fast they come. A busy machine
// must not fail this, because a compaction paces itself by the rows that are written, not by time.
import { expect, it, onTestFinished } from 'vitest';
import { etcdErrors } from '../../src/index.ts';
import { PROJECT, startMember } from './member.ts';
import { noise, scratch } from './rows.ts';

it.each([
  { bytes: 200_000, perRequest: 1, requests: 800, quotaMib: 48 },
  { bytes: 500, perRequest: 100, requests: 1600, quotaMib: 24 },
])(
  'compaction keeps the store under its quota during writes of $bytes bytes',
  async ({ bytes, perRequest, requests, quotaMib }) => {
    const flags = [`--quota-backend-bytes=${quotaMib * 2 ** 20}`];
    const { client, stop } = await startMember(await scratch(onTestFinished), PROJECT, flags);
    const value = noise('value', bytes);
    let [sent, accepted] = [0, 0];
    const write = async (): Promise<void> => {
      while (sent < requests) {
        const prefix = `${sent++ % 8}/`;
        const { header } = await client.rpc.txn({
          success: Array.from({ length: perRequest }, (_, i) => ({
            request: { case: 'requestPut', value: { key: prefix + i, value } },
          })),
        });
        if (++accepted % 20 !== 0) continue;
        await client.rpc.compact({ revision: header?.revision ?? 0 }).catch((error) => {
          // A later compaction may overtake an earlier one.
          if (!error.is(etcdErrors.compacted)) throw error;
        });
      }
    };
    await Promise.all(Array.from({ length: 48 }, write));
    expect([accepted, (await client.rpc.alarm({})).alarms]).toEqual([requests, []]);
    await stop();
  },
);
