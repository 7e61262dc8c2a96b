// Thousands of watchers that catch up on missed events, all receive every put, or read a long
// history slowly. A watcher that lags only slightly must not wait for them.

import { expect } from 'vitest';
import { headerOf } from '../../cluster/support/api.ts';
import { atScale, fill, isFull, measure, runLoad, type Site } from './scale.ts';

const HISTORY = isFull ? 500_000 : 100_000;

async function now(site: Site): Promise<{ readonly revision: number; readonly raftTerm: number }> {
  return headerOf(await site.api.must('KV/Range', { key: Buffer.from('none') }));
}

// A busy machine must not cause an election. The limit on turns detects a blocked leader.
const FLAGS = ['--election-timeout=5000'];

atScale('10 000 watches of prefixes', { members: 3, flags: FLAGS }, async (site) => {
  const before = await now(site);
  await fill(site, { keys: 10_000, puts: 50_000, valueBytes: 100 });
  await measure(site, 'resume at once, 50 000 events behind', async () => {
    await runLoad(site, 'watchers', {
      count: 10_000,
      apart: true,
      from: before.revision,
      events: 5,
    });
  });
  // There was no election.
  expect((await now(site)).raftTerm).toBe(before.raftTerm);
});

atScale('5 000 watchers of one prefix', {}, async (site) => {
  const { revision } = await now(site);
  await measure(site, 'receive a put every 5 ms', async () => {
    await runLoad(site, 'watchers', { count: 5000, prefix: 'paced/', from: revision, events: 200 });
  });
});

atScale('a long history', {}, async (site) => {
  await fill(site, { keys: 1000, puts: HISTORY, valueBytes: 100 });
  const { revision } = await now(site);
  await measure(site, 'ten read it slowly', async () => {
    const slow = runLoad(site, 'watchers', { count: 10, events: HISTORY, pauseMs: 1 });
    const near = await runLoad(site, 'watchers', { count: 1, from: revision - 4, events: 5 });
    expect(near).toBeLessThan((await slow) / 5);
  });
});
