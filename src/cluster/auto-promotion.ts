/**
 * `--ext-auto-promote-learners`: the leader promotes learners that have caught up. It proposes the
 * same entry as `member promote`, after the same checks, so Go members can take part.
 */

import { EtcdError } from '../base/errors.ts';
import { hexId, type MemberId } from '../base/types.ts';
import type { Log } from '../log/log.ts';
import type { Replica } from '../replica/replica.ts';
import { HEALTHY_MS, type MemberChanges } from './member-changes.ts';

/**
 * Under load a learner may always trail the commit index. It only has to reach a sample of that
 * index, which is refreshed at this interval.
 */
const LAG_MS_MAX = 1000;
const RETRY_MS = 5000;

type Leader = Pick<Replica, 'isLeader' | 'commit' | 'raftStatus' | 'view' | 'peers'>;

/** Returns the function to call on each tick. One promotion is in flight at a time. */
export function createAutoPromotion(
  replica: Leader,
  changes: Pick<MemberChanges, 'promote'>,
  log: Pick<Log, 'info' | 'warn'>,
): (nowMs: number) => Promise<void> {
  let target = { index: 0, sampledMs: Number.NEGATIVE_INFINITY };
  let isPromoting = false;
  let retryAtMs = Number.NEGATIVE_INFINITY;

  /** The learner must be caught up and also healthy: promoting a dead one can lose quorum. */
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
    // A member has a name once it has started and, with `--ext-join`, most voters have dialed it.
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
