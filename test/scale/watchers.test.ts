// Thousands of watchers that catch up on missed events, all receive every put, or read a long
// history slowly. A watcher that lags only slightly must not wait for them.

import { fileURLToPath } from 'node:url';
import { expect } from 'vitest';
import { headerOf } from '../cluster/support/api.ts';
import { atScale, fill, isFull, measure, runClient, type Site } from './support/scale.ts';

const WATCHERS = fileURLToPath(new URL('support/watchers.mjs', import.meta.url));
const HISTORY = isFull ? 500_000 : 100_000;

/** How long it took until all had seen what they should, in milliseconds. */
async function watch(site: Site, ...args: readonly string[]): Promise<number> {
  return Number(await runClient(WATCHERS, [`--host=${site.member.host.address}`, ...args]).ended);
}

async function now(site: Site): Promise<{ readonly revision: number; readonly raftTerm: number }> {
  return headerOf(await site.api.must('KV/Range', { key: Buffer.from('none') }));
}

// A long election timeout keeps a busy machine from causing elections. Stalls show in the turns.
const PATIENT = ['--election-timeout=5000'];

atScale('10 000 watches of prefixes', { members: 3, flags: PATIENT }, async (site) => {
  const before = await now(site);
  await fill(site, { keys: 10_000, puts: 50_000, valueBytes: 100 });
  await measure(site, 'resume at once, 50 000 events behind', async () => {
    await watch(site, '--watchers=10000', '--apart', `--from=${before.revision}`, '--events=5');
  });
  // The leader has stayed in office.
  expect((await now(site)).raftTerm).toBe(before.raftTerm);
});

atScale('5 000 watchers of one prefix', {}, async (site) => {
  const { revision } = await now(site);
  await measure(site, 'hear of a put every 5 ms', async () => {
    await watch(site, '--watchers=5000', '--prefix=paced/', `--from=${revision}`, '--events=200');
  });
});

atScale('a long history', {}, async (site) => {
  await fill(site, { keys: 1000, puts: HISTORY, valueBytes: 100 });
  const { revision } = await now(site);
  await measure(site, 'ten read it slowly', async () => {
    const slow = watch(site, '--watchers=10', `--events=${HISTORY}`, '--rest=1');
    const near = await watch(site, '--watchers=1', `--from=${revision - 4}`, '--events=5');
    expect(near).toBeLessThan((await slow) / 5);
  });
});
