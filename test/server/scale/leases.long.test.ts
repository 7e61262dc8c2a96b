// Twenty thousand leases that expire within one second, each with a key.

import { expect } from 'vitest';
import { until } from '../../support/until.ts';
import { atScale, fill, measure, runLoad } from './scale.ts';

const LEASES = 20_000;
/** Long enough to grant them all, and to list them, on a busy machine. */
const LIFE_SECONDS = 45;
const GONE_MS_MAX = 90_000;
const ALL = { key: Buffer.from('leased/'), range_end: Buffer.from('leased0'), count_only: true };

atScale('20 000 leases', {}, async (site) => {
  const left = async (): Promise<number> => {
    return Number((await site.api.must('KV/Range', ALL))['count'] ?? 0);
  };
  await measure(site, 'grant', async () => {
    await runLoad(site, 'leases', { count: LEASES, seconds: LIFE_SECONDS });
  });
  expect(await left()).toBe(LEASES);
  await measure(site, 'all listed, 100 times at once', async () => {
    const lists = Array.from({ length: 100 }, () => site.api.must('Lease/LeaseLeases', {}));
    for (const { leases } of await Promise.all(lists)) expect(leases).toHaveLength(LEASES);
  });
  const isOver = async (): Promise<boolean> => (await left()) < LEASES;
  await until('the first lease expires', isOver, GONE_MS_MAX);
  await measure(site, 'expire together', async () => {
    await until('all leases expire', async () => (await left()) === 0, GONE_MS_MAX);
  });
  const { leases = [] } = await site.api.must('Lease/LeaseLeases', {});
  expect(leases).toEqual([]);
});

atScale('a lease with 100 000 keys', {}, async (site) => {
  await site.api.must('Lease/LeaseGrant', { ID: 7, TTL: 600 });
  await fill(site, { keys: 100_000, together: 100, lease: 7 });
  await measure(site, 'all named, 50 times at once', async () => {
    const asked = Array.from({ length: 50 }, () =>
      site.api.must('Lease/LeaseTimeToLive', { ID: 7, keys: true }),
    );
    for (const { keys } of await Promise.all(asked)) expect(keys).toHaveLength(100_000);
  });
  await measure(site, 'revoked', async () => {
    await site.api.must('Lease/LeaseRevoke', { ID: 7 });
  });
});
