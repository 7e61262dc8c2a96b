import { expect, it } from 'vitest';
import { LoneReplica } from '../../../test/support/lone-replica.ts';
import type { CompactionObserver } from './compaction-runner.ts';

/** Returns the observer's events. The test replica pauses for 10 ms after every 10 rows. */
async function compacted(puts: number): Promise<string[]> {
  const told: string[] = [];
  const compactions: CompactionObserver = {
    began: (revision) => told.push(`began ${revision}`),
    indexTrimmed: (ms) => told.push(`index ${ms} ms`),
    batchCompacted: (ms) => told.push(`rows ${ms} ms`),
    finished: ({ revision, rowsDeleted, hashKept }, ms) =>
      told.push(`finished ${revision}, ${rowsDeleted} rows, ${ms} ms, hash kept: ${hashKept}`),
  };
  const lone = await LoneReplica.start({ observer: { compactions } });
  for (let i = 0; i < puts; i++) await lone.whileRunning(lone.put('k', String(i)));
  const { store } = lone.state;
  const { revision } = store;
  await lone.whileRunning(lone.replica.propose('compaction', { revision, physical: false }));
  while (store.compactionPending) await lone.clock.advance(5);
  await lone.close();
  return told;
}

it('the compaction runner reports the result of a compaction, and batch durations that exclude pauses', async () => {
  expect(await compacted(25)).toEqual([
    'began 26',
    'index 0 ms',
    'rows 0 ms',
    'rows 0 ms',
    'rows 0 ms',
    'finished 26, 24 rows, 20 ms, hash kept: true',
  ]);
});
