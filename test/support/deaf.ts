/** For members of which nobody wants to hear anything. */

import type { ReplicaObserver } from '../../src/replica/replica.ts';

export const DEAF: ReplicaObserver = {
  wal: { wrote() {}, synced() {}, snapshotSaved() {} },
  compactions: { began() {}, indexTrimmed() {}, rowsSeen() {}, finished() {} },
  bootstrapped() {},
  rowsFlushed() {},
  entryApplied() {},
  readIndexRetried() {},
  readIndexTimedOut() {},
  readIndexOutdated() {},
  readIndexFailed() {},
  requestAnswered() {},
  proposalFailed() {},
  messageRefused() {},
  roleChanged() {},
  snapshotSaved() {},
  snapshotInstalled() {},
  quotaExceeded() {},
  leaseExpired() {},
};
