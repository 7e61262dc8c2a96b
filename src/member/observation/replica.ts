/** The replica's metrics and log lines: applied entries, reads, snapshots and leader changes. */

import { EtcdError, errors } from '../../base/errors.ts';
import { hexId, type MemberId } from '../../base/types.ts';
import type { Settings } from '../../config/flags.ts';
import { effective } from '../../config/start.ts';
import { goDuration } from '../../go-forms/duration.ts';
import type { Log } from '../../log/log.ts';
import type { LeaseMetrics, Metrics } from '../../metrics/metrics.ts';
import type { Role } from '../../raft/raft.ts';
import type { Result } from '../../replica/apply/entry.ts';
import type { ReplicaObserver } from '../../replica/options.ts';
import type { SlowRequests } from '../../server/calls/slow-requests.ts';
import { logQuotaExceeded } from './backend.ts';
import { perKind } from './per-kind.ts';

export function replicaObserver(
  { server, disk, lease }: Metrics,
  log: Log,
  slow: SlowRequests,
  config: Settings,
): Omit<ReplicaObserver, 'wal' | 'compactions' | 'bootstrapped'> {
  const { requestTimeoutMs } = effective(config);
  const applyDuration = perKind((op, success) =>
    server.applyDurationSeconds.with({ version: 'v3', op, success }),
  );
  const logRole = createRoleLog(log);
  let lead: MemberId | null = null;
  const answered = perKind((type, success) =>
    server.requestDurationSeconds.with({ type, success }),
  );
  return {
    rowsFlushed(seconds) {
      disk.backendCommitDurationSeconds.observe(seconds);
      // etcd also has metrics for the spill and rebalance phases of a commit. Those phases exist
      // only in bbolt's B+tree, so the whole commit counts as its write phase here.
      disk.backendCommitWriteDurationSeconds.observe(seconds);
    },
    entryApplied(applied, seconds, entry) {
      const { kind, result, notes } = applied;
      for (const { level, msg, fields } of notes ?? []) log[level](msg, fields);
      if (!isRequest(kind)) return;
      const ok = !(result instanceof EtcdError);
      // As in etcd, the metric of apply durations counts the `compacted` error as a success.
      applyDuration(kind, ok || result === errors.compacted).observe(seconds);
      if (ok) countLease(lease, kind, result);
      slow.applied(applied, entry, seconds);
    },
    readIndexRetried(id, retryMs) {
      log.warn('waiting for ReadIndex response took too long, retrying', {
        'sent-request-id': id,
        'retry-timeout': goDuration(retryMs),
      });
    },
    readIndexTimedOut() {
      log.warn('timed out waiting for read index response (local node might have slow network)', {
        timeout: goDuration(requestTimeoutMs),
      });
      server.slowReadIndexesTotal.inc();
    },
    readIndexOutdated(id) {
      log.warn(
        'ignored out-of-date read index response; local node read indexes queueing up ' +
          'and waiting to be in sync with leader',
        { 'received-request-id': id },
      );
      server.slowReadIndexesTotal.inc();
    },
    readIndexFailed() {
      server.readIndexesFailedTotal.inc();
    },
    requestCompleted(kind, seconds) {
      // As in etcd, the metric of request durations counts every applied request as a success, even
      // if its result was an error.
      if (isRequest(kind)) answered(kind, true).observe(seconds);
    },
    proposalFailed() {
      server.proposalsFailedTotal.inc();
    },
    campaignRefused: (reason, term) => log.info('cannot campaign', { term, reason }),
    gaveWay(successor, reason) {
      const cause =
        reason === 'slower'
          ? 'the followers sync faster than the local disk'
          : 'writes are stuck, and the other members may be a quorum';
      log.warn(`giving up leadership, because ${cause}`, { 'successor-id': hexId(successor) });
    },
    leaderForgotten(leader) {
      log.warn('seeking a new leader, because the current one refuses connections', {
        'leader-id': hexId(leader),
      });
    },
    messageRefused({ type, from }, error) {
      log.error('refused Raft message', { type, from: hexId(from), error });
    },
    walLost(witness) {
      log.warn('the member has run before but has no WAL; it will not vote until it catches up', {
        'remote-peer-id': hexId(witness),
      });
    },
    walRecovered: () => log.info('the member has caught up after losing its WAL, and votes again'),
    roleChanged(role, self) {
      logRole(role, self);
      if (role.lead === null || role.lead === lead) return;
      lead = role.lead;
      server.leaderChangesSeenTotal.inc();
    },
    snapshotSaved(index) {
      log.info('saved snapshot to disk', { 'snapshot-index': index });
    },
    snapshotInstalled(index) {
      log.info('applied snapshot', { 'incoming-leader-snapshot-index': index });
    },
    leaseExpired() {
      server.leaseExpiredTotal.inc();
    },
    quotaExceeded: () => logQuotaExceeded(config.quotaBackendBytes, log),
  };
}

/**
 * Whether an applied entry of this kind counts as a request in the metrics. No-op entries and
 * configuration changes do not.
 */
function isRequest(kind: string): boolean {
  return kind !== 'noop' && kind !== 'confChange';
}

function countLease(lease: LeaseMetrics, kind: string, result: Result): void {
  if (kind === 'leaseRevoke') lease.revokedTotal.inc();
  if (kind !== 'leaseGrant' || result === null || !('ttlSeconds' in result)) return;
  lease.grantedTotal.inc();
  lease.ttlTotal.observe(result.ttlSeconds);
}

/**
 * Logs changes of role and leader with etcd's exact messages, because test harnesses and operators'
 * scripts wait for those lines.
 */
function createRoleLog(log: Log): (role: Role, self: MemberId) => void {
  const raftLog = log.named('raft');
  let before: Role | null = null;
  return (role, self) => {
    const { state, lead, term } = role;
    const me = hexId(self);
    if (before?.state !== state || before.term !== term) {
      raftLog.info(`${me} became ${state} at term ${term}`);
    }
    const old = before?.lead ?? null;
    before = role;
    if (old === lead) return;
    if (lead === null) {
      raftLog.info(`raft.node: ${me} lost leader ${hexId(old ?? 0n)} at term ${term}`);
    } else if (old === null) {
      raftLog.info(`raft.node: ${me} elected leader ${hexId(lead)} at term ${term}`);
    } else {
      const change = `changed leader from ${hexId(old)} to ${hexId(lead)}`;
      raftLog.info(`raft.node: ${me} ${change} at term ${term}`);
    }
  };
}
