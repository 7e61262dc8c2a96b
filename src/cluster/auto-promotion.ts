/**
 * Implements `--ext-auto-promote-learners`: the leader promotes learners that have caught up. The
 * leader runs the same checks and proposes the same log entry as `etcdctl member promote`, so the
 * other members, including the learner, may run Go's etcd.
 */

import { EtcdError } from '../base/errors.ts';
import { hexId, type MemberId } from '../base/types.ts';
import type { Log } from '../log/log.ts';
import type { ReplicaDiagnostics, ReplicaPeers } from '../replica/roles.ts';
import { HEALTHY_MS, type MemberChanges } from './member-changes.ts';

/**
 * A learner is promoted automatically once it has caught up. Under a constant write load, though,
 * even a healthy learner may never reach the leader's current commit index. The leader therefore
 * samples its commit index at this interval, and a learner counts as caught up once it has reached
 * the latest sample.
 */
const LAG_MS_MAX = 1000;
const RETRY_MS = 5000;

type Leader = Pick<
  ReplicaPeers & ReplicaDiagnostics,
  'isLeader' | 'commit' | 'raftStatus' | 'view' | 'peers'
>;

/**
 * Returns the background task that promotes learners that have caught up, which the caller runs
 * once per heartbeat interval. The task promotes one learner at a time, and does nothing while a
 * promotion is in flight.
 */
export function createAutoPromotion(
  replica: Leader,
  changes: Pick<MemberChanges, 'promote'>,
  log: Pick<Log, 'info' | 'warn'>,
): (nowMs: number) => Promise<void> {
  let target = { index: 0, sampledMs: Number.NEGATIVE_INFINITY };
  let isPromoting = false;
  let retryAtMs = Number.NEGATIVE_INFINITY;

  /**
   * Whether the learner has caught up, has been connected for `HEALTHY_MS` and has responded
   * recently. Promoting a learner that is down would enlarge the quorum without adding a working
   * voter, and the cluster could lose its quorum.
   */
  function isReady(id: MemberId, nowMs: number): boolean {
    const connectedMs = nowMs - (replica.peers?.activeSinceMs(id) ?? nowMs);
    if (connectedMs < HEALTHY_MS) return false;
    const progress = replica.raftStatus().progress.find((one) => one.id === id);
    return progress?.recentActive === true && progress.match >= target.index;
  }

  return async (nowMs) => {
    if (!replica.isLeader || isPromoting || nowMs < retryAtMs) return;
    if (nowMs - target.sampledMs >= LAG_MS_MAX)
      target = { index: replica.commit, sampledMs: nowMs };
    const members = replica.view().members.list();
    // Skip learners without a name. A learner publishes its name only once it has started and, if
    // it joins through `--ext-join`, once a majority of the voters have dialed its peer URL. So a
    // learner that is not running, or that has joined but cannot be reached, is not promoted.
    const learner = members.find(
      (one) => one.isLearner && one.name !== '' && isReady(one.id, nowMs),
    );
    if (learner === undefined) return;
    const fields = { 'learner-id': hexId(learner.id), 'learner-name': learner.name };
    isPromoting = true;
    try {
      await changes.promote(learner.id);
      log.info('promoted a learner that has caught up', fields);
    } catch (error) {
      retryAtMs = nowMs + RETRY_MS;
      if (!(error instanceof EtcdError)) throw error;
      log.warn('failed to promote a learner; will retry', { ...fields, error: error.message });
    } finally {
      isPromoting = false;
    }
  };
}
