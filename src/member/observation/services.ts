/** The metrics of the KV, Watch, Maintenance and Cluster services, and of the health checks. */

import { type EtcdError, errors } from '../../base/errors.ts';
import type { Metrics } from '../../metrics/metrics.ts';
import type { SlowRequests } from '../../server/calls/slow-requests.ts';
import type { HealthObserver } from '../../server/http/health.ts';
import type {
  KvObserver,
  MaintenanceObserver,
  WatchObserver,
} from '../../server/services/context.ts';
import { perKind } from './per-kind.ts';

export function kvObserver({ server }: Metrics, slow: SlowRequests): KvObserver {
  const read = server.rangeDurationSeconds.with({ success: 'true' });
  const failed = () => server.rangeDurationSeconds.with({ success: 'false' });
  const answered = perKind((type, success) =>
    server.requestDurationSeconds.with({ type, success }),
  );
  return {
    rangeRead: (seconds, ok) => (ok ? read : failed()).observe(seconds),
    readServed: (kind, seconds, ok) => answered(kind, ok).observe(seconds),
    rangeDone: (request, found, ms) => slow.rangeRead(request, found, ms),
    txnDone: (request, outcome, ms) => slow.txnRead(request, outcome, ms),
  };
}

export function watchObserver({ server }: Metrics): WatchObserver {
  return {
    controlSent: (seconds) => server.watchSendLoopControlStreamDurationSeconds.observe(seconds),
    eventsSent(seconds, events) {
      server.watchSendLoopWatchStreamDurationSeconds.observe(seconds);
      server.watchSendLoopWatchStreamDurationPerEventSeconds.observe(seconds / events);
    },
    progressSent: (seconds) => server.watchSendLoopProgressDurationSeconds.observe(seconds),
  };
}

export function maintenanceObserver({ disk, mvcc }: Metrics): MaintenanceObserver {
  return {
    hashed: (seconds) => mvcc.hashDurationSeconds.observe(seconds),
    revisionHashed: (seconds) => mvcc.hashRevDurationSeconds.observe(seconds),
    snapshotSent: (seconds) => disk.backendSnapshotDurationSeconds.observe(seconds),
  };
}

/**
 * The `Reason` labels for failed learner promotions. For these two errors etcd uses its internal
 * error message as the label, which differs from the message that the client gets.
 */
const REASONS: ReadonlyMap<EtcdError, string> = new Map([
  [errors.memberNotFound, 'membership: ID not found'],
  [errors.memberNotLearner, 'membership: can only promote a learner member'],
]);

/**
 * Counts a learner promotion as a success or a failure in the metrics. As in etcd, `notLeader`
 * counts as neither, because the request is then forwarded to the leader.
 */
export function countPromotion({ server }: Metrics, error: EtcdError | null): void {
  if (error === null) server.learnerPromoteSuccesses.inc();
  else if (error !== errors.notLeader) {
    server.learnerPromoteFailures.with({ Reason: REASONS.get(error) ?? error.message }).inc();
  }
}

export function healthObserver({ server }: Metrics): HealthObserver {
  return {
    health(ok) {
      (ok ? server.healthSuccess : server.healthFailures).inc();
    },
    check(type, name, ok) {
      server.healthcheck.with({ type, name }).set(ok ? 1 : 0);
      const status = ok ? 'success' : 'error';
      server.healthchecksTotal.with({ type, name, status }).inc();
    },
  };
}
