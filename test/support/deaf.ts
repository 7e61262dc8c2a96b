/** A no-op `ReplicaObserver`, for tests that ignore what a replica reports. */

import type { ReplicaObserver } from '../../src/replica/options.ts';

export const DEAF: ReplicaObserver = {
  wal: { wrote() {}, synced() {}, snapshotSaved() {} },
  compactions: { began() {}, indexTrimmed() {}, batchCompacted() {}, finished() {} },
  bootstrapped() {},
  rowsFlushed() {},
  entryApplied() {},
  readIndexRetried() {},
  readIndexTimedOut() {},
  readIndexOutdated() {},
  readIndexFailed() {},
  requestCompleted() {},
  proposalFailed() {},
  campaignRefused() {},
  gaveWay() {},
  leaderForgotten() {},
  walLost() {},
  walRecovered() {},
  messageRefused() {},
  roleChanged() {},
  snapshotSaved() {},
  snapshotInstalled() {},
  quotaExceeded() {},
  leaseExpired() {},
};
