import { expect, test } from 'vitest';
import {
  becomeProbe,
  becomeReplicate,
  becomeSnapshot,
  freeInflights,
  maybeDecrease,
  newProgress,
  resume,
  sentAppend,
} from './progress.ts';

/** A follower that has matched entry 3, and was sent entries and a commit index up to 9. */
function replicating() {
  const progress = newProgress({ match: 3, next: 4, learner: false, recentActive: true });
  becomeReplicate(progress, { countMax: 4, bytesMax: 100 });
  sentAppend(progress, { count: 6, bytes: 10, commit: 9 });
  return progress;
}

test('sentCommit is lowered when a probe or rejection causes entries to be resent', () => {
  const [probing, rejected] = [replicating(), replicating()];
  becomeProbe(probing);
  maybeDecrease(rejected, 9, 3);
  expect([probing.sentCommit, rejected.sentCommit]).toEqual([3, 3]);
});

test("a follower's progress stays in the snapshot state after resume() and freeInflights()", () => {
  const progress = replicating();
  becomeSnapshot(progress, 20);
  resume(progress);
  freeInflights(progress, 9);
  expect(progress.flow).toEqual({ kind: 'snapshot', pending: 20 });
});
