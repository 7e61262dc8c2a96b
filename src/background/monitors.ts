/**
 * Runs a member's periodic background checks of the cluster version, downgrades, corruption across
 * members, the peers' permission rules, file descriptors and certificates.
 */

import type { Boundary } from '../base/boundary.ts';
import { EtcdError, expectEtcdError } from '../base/errors.ts';
import { orAborted } from '../base/signals.ts';
import { hexId } from '../base/types.ts';
import { type ClusterVersion, finishDowngrade } from '../cluster/cluster-version.ts';
import { CorruptionCheck } from '../cluster/corruption-check.ts';
import { authRulesCheck } from '../cluster/peer-versions.ts';
import { type BackgroundTasks, Periodic } from '../cluster/periodic.ts';
import { AlarmAction, AlarmType } from '../codec/gen/etcdserverpb.ts';
import type { Settings } from '../config/flags.ts';
import { gateEnabled } from '../config/kinds.ts';
import { goDuration } from '../go-forms/duration.ts';
import type { Log } from '../log/log.ts';
import { openFiles, openFilesLimit } from '../metrics/process-families.ts';
import type { RepairMetrics } from '../metrics/repair-families.ts';
import type { PeerClient } from '../peer/client.ts';
import { reasonOf } from '../peer/exchange.ts';
import type { ReplicaPeers, ReplicaReads, ReplicaWrites } from '../replica/roles.ts';
import { checkFileDescriptors, FD_CHECK_INTERVAL_MS } from './file-descriptors.ts';

interface MonitorsDeps {
  readonly config: Settings;
  readonly log: Log;
  readonly replica: ReplicaReads & ReplicaWrites & ReplicaPeers;
  readonly peers: Pick<PeerClient, 'hashKv' | 'version'>;
  readonly metrics: Pick<RepairMetrics, 'olderAuthPeers'>;
  readonly checkCertificates: () => void;
  readonly requestTimeoutMs: number;
  readonly clusterVersion: ClusterVersion;
  readonly boundary: Boundary;
}

export interface Monitors {
  /** Runs the startup checks. Rejects with `BootstrapError` if the member must not serve. */
  begin(isRestarted: boolean): Promise<void>;
  readonly backgroundTasks: BackgroundTasks;
  /** Stops the checks, and waits until none is using the member's data. */
  close(): Promise<void>;
}

const AUTH_RULES_CHECK_MS = 500;

export function createMonitors(deps: MonitorsDeps): Monitors {
  const { config, log, replica, clusterVersion } = deps;
  const stop = new AbortController();
  const check = corruptionCheck(deps, stop.signal);
  const asLeader = (run: () => Promise<void>) => async (): Promise<void> => {
    if (!replica.isLeader) return;
    try {
      await run();
    } catch (error) {
      if (!(error instanceof EtcdError)) throw error;
      log.warn('failed to check hash KV', { error: error.message });
    }
  };
  const checksCompactions = gateEnabled(config.featureGates, 'CompactHashCheck');
  const files = (): void => {
    checkFileDescriptors({ used: openFiles, limit: openFilesLimit }, log);
    deps.checkCertificates();
  };
  const countOlderPeers = authRulesCheck(replica, deps.peers, log);
  let olderPeers = 0;
  const tasks = {
    'permission rules': new Periodic({
      intervalMs: AUTH_RULES_CHECK_MS,
      run: async (signal) => {
        if (olderPeers === 0 && !replica.view().auth.enabled) return;
        olderPeers = await orAborted(countOlderPeers(), signal);
        deps.metrics.olderAuthPeers.set(olderPeers);
      },
    }),
    files: new Periodic({
      intervalMs: FD_CHECK_INTERVAL_MS,
      run: async () => files(),
    }),
    downgrade: new Periodic({
      intervalMs: config.downgradeCheckTime,
      run: (signal) => finishDowngrade(replica, () => clusterVersion.memberVersions(), log, signal),
    }),
    'corruption check': new Periodic({
      intervalMs: config.corruptCheckTime,
      run: asLeader(() => check.periodic()),
    }),
    'compaction hashes': new Periodic({
      intervalMs: checksCompactions ? config.compactHashCheckTime : 0,
      run: asLeader(() => check.compactions()),
    }),
  };
  return {
    async begin(isRestarted) {
      if (isRestarted && gateEnabled(config.featureGates, 'InitialCorruptCheck')) {
        await check.initial().catch((error: unknown) => {
          log.error('checkInitialHashKV failed', { error: reasonOf(error) });
          throw error;
        });
      }
      if (log.enabled('warn')) files();
      if (config.corruptCheckTime === 0) return;
      log.info('enabled corruption checking', {
        'local-member-id': hexId(replica.memberId),
        interval: goDuration(config.corruptCheckTime),
      });
    },

    backgroundTasks: {
      'cluster version': (nowMs) => clusterVersion.tick(nowMs),
      ...Object.fromEntries(
        Object.entries(tasks).map(([name, work]) => [name, work.backgroundTask]),
      ),
    },

    async close() {
      stop.abort();
      await Promise.all(Object.values(tasks).map((work) => work.close()));
    },
  };
}

function corruptionCheck(
  { replica, peers, requestTimeoutMs, log, boundary }: MonitorsDeps,
  signal: AbortSignal,
): CorruptionCheck {
  const { memberId, clusterId } = replica;
  return new CorruptionCheck({
    memberId,
    others: () =>
      replica
        .view()
        .members.list()
        .filter(({ id }) => id !== memberId),
    hash: (revision) => replica.hashKv(revision, signal),
    compactionHashes: () => replica.view().store.compactionHashes(),
    fetchHash: (url, revision) => peers.hashKv(url, revision, clusterId, requestTimeoutMs, signal),
    readBarrier: () => replica.readBarrier(),
    raiseAlarm(id) {
      const alarm = { action: AlarmAction.ACTIVATE, memberId: id, alarm: AlarmType.CORRUPT };
      // etcd: a failed proposal is ignored, since the next check raises the alarm again.
      void boundary.run('corruption alarm', () =>
        replica.propose('alarm', alarm).catch(expectEtcdError),
      );
    },
    requestTimeout: goDuration(requestTimeoutMs),
    log,
  });
}
