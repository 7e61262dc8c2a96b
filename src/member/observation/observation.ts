/**
 * A member's metrics and log lines, with etcd's names and messages. Counters are updated as events
 * occur. Most gauges are read from the member's components on each scrape.
 */

import type { DefragmentationObserver } from '../../background/defragmentation.ts';
import type { DatabaseSize } from '../../background/space.ts';
import type { Boundary } from '../../base/boundary.ts';
import type { EtcdError } from '../../base/errors.ts';
import type { ResetReason } from '../../base/flow/response-memory.ts';
import { hexId, type MemberId } from '../../base/types.ts';
import { SERVER_VERSION } from '../../base/version.ts';
import type { Settings } from '../../config/flags.ts';
import { featureGateNames, featureGateSpecs, gateEnabled } from '../../config/kinds.ts';
import { effective, shownQuota } from '../../config/start.ts';
import type { Log, LogFields } from '../../log/log.ts';
import { droppedLines } from '../../log/streams.ts';
import { createMetrics, type Metrics } from '../../metrics/metrics.ts';
import type { Registry } from '../../metrics/prom-registry.ts';
import type { PeerObserver } from '../../peer/context.ts';
import { systemClock } from '../../platform/clock.ts';
import type { CompactionObserver } from '../../replica/apply/compaction-runner.ts';
import type { Bootstrapped } from '../../replica/bootstrap/bootstrap.ts';
import type { ReplicaObserver } from '../../replica/options.ts';
import type { CallObserver } from '../../server/calls/calls.ts';
import { RequestStats, SlowRequests } from '../../server/calls/slow-requests.ts';
import { openTracer, type Tracer } from '../../server/calls/tracing.ts';
import type { HealthObserver } from '../../server/http/health.ts';
import type {
  KvObserver,
  MaintenanceObserver,
  WatchObserver,
} from '../../server/services/context.ts';
import {
  compactionObserver,
  defragmentationObserver,
  logQuota,
  showSpaceWarning,
} from './backend.ts';
import { callObserver, grpcMethods } from './calls.ts';
import { observeCertificates } from './certificates.ts';
import { type Observed, readGauges } from './gauges.ts';
import { peerObserver } from './peers.ts';
import { replicaObserver } from './replica.ts';
import {
  countPromotion,
  healthObserver,
  kvObserver,
  maintenanceObserver,
  watchObserver,
} from './services.ts';
import { walObserver } from './wal.ts';

export class Observation {
  readonly replica: Omit<ReplicaObserver, 'compactions'>;
  readonly kv: KvObserver;
  readonly calls: CallObserver;
  readonly health: HealthObserver;
  readonly maintenance: MaintenanceObserver;
  readonly watch: WatchObserver;
  readonly defragmentation: DefragmentationObserver;
  /** `null` unless tracing is enabled. */
  readonly tracer: Tracer | null;
  readonly checkCertificates: () => void;
  readonly #metrics: Metrics;
  #rendering: Promise<string> | null = null;
  #stopObserving: (() => void) | null = null;
  readonly #config: Settings;
  readonly #log: Log;
  readonly #slow: SlowRequests;
  readonly #boundary: Boundary;

  constructor(
    config: Settings,
    log: Log,
    boundary: Boundary,
    certificateFiles: readonly string[] = [],
  ) {
    const metrics = createMetrics({
      serverVersion: SERVER_VERSION,
      features: featureGateNames.map((name) => ({
        name,
        stage: featureGateSpecs[name].stage,
        enabled: gateEnabled(config.featureGates, name),
      })),
      grpcMethods: grpcMethods(),
      extensive: config.metrics === 'extensive',
    });
    this.#metrics = metrics;
    this.#config = config;
    this.#log = log;
    this.#boundary = boundary;
    const guard = <T extends object>(observer: T): T => boundary.observer('observation', observer);
    this.#slow = new SlowRequests(log, config.warningApplyDuration, () =>
      metrics.server.slowApplyTotal.inc(),
    );
    const stats = new RequestStats(log, config.warningUnaryRequestDuration, systemClock.now);
    this.replica = guard({
      ...replicaObserver(metrics, log, this.#slow, config),
      wal: guard(walObserver(metrics, log)),
      bootstrapped: (started: Bootstrapped) => this.#bootstrapped(started),
    });
    this.kv = guard(kvObserver(metrics, this.#slow));
    this.calls = guard(callObserver(metrics, stats));
    this.health = guard(healthObserver(metrics));
    this.maintenance = guard(maintenanceObserver(metrics));
    this.watch = guard(watchObserver(metrics));
    this.tracer = openTracer(config, log, boundary);
    const certificates = observeCertificates(log, certificateFiles);
    this.checkCertificates = certificates.check;
    metrics.onScrape(() => certificates.setGauge(metrics.server.certificateExpiry));
    const path = `${effective(config).memberDir}/snap/db`;
    this.defragmentation = guard(defragmentationObserver(metrics, log, path));
    metrics.server.quotaBackendBytes.set(shownQuota(config));
    for (const reason of ['stalled', 'overflow']) metrics.server.responseResets.with({ reason });
    metrics.onScrape(() => {
      for (const [where, count] of boundary.counts) {
        metrics.server.unexpectedErrors.with({ where }).value = count;
      }
      for (const [log, count] of Object.entries(droppedLines)) {
        if (count > 0) metrics.server.droppedLogLines.with({ log }).value = count;
      }
    });
  }

  /** Counts a client that was reset because it did not read its responses. */
  readonly responseReset = (reason: ResetReason): void => {
    this.#metrics.server.responseResets.with({ reason }).inc();
  };

  compactions(size: DatabaseSize): CompactionObserver {
    const observer = compactionObserver(this.#metrics, this.#log, size, () => systemClock.now());
    return this.#boundary.observer('observation', observer);
  }

  #bootstrapped(started: Bootstrapped): void {
    const { memberId, clusterId, repaired } = started;
    const ids = { 'cluster-id': hexId(clusterId), 'local-member-id': hexId(memberId) };
    if (repaired !== null) {
      this.#log.warn('repaired WAL file', {
        path: repaired.file,
        offset: repaired.offset,
        'removed-bytes': repaired.bytes,
        reason: repaired.reason,
      });
    }
    this.#logStart(started, ids);
    logQuota(this.#config, this.#log);
    this.#metrics.server.id.with({ server_id: hexId(memberId) }).set(1);
  }

  /** Whether a snapshot is arriving, or is being loaded. A transfer that stalls fails. */
  get isReceivingSnapshot(): boolean {
    return this.#metrics.server.snapshotApplyInProgressTotal.value > 0;
  }

  peersOf(memberId: MemberId): PeerObserver {
    return this.#boundary.observer('observation', peerObserver(this.#metrics, memberId));
  }

  #logStart({ forced, restarted, raft }: Bootstrapped, ids: LogFields): void {
    const commit = { 'commit-index': raft.commit };
    if (forced === null) {
      if (restarted) this.#log.info('restarting local member', { ...ids, ...commit });
      else this.#log.info('starting local member', ids);
      return;
    }
    if (forced.uncertain > 0) {
      this.#log.warn('keeping WAL entries that are not known to be committed', {
        'commit-index-from-wal': forced.foundCommit,
        'number-of-kept-entries': forced.uncertain,
      });
    }
    if (forced.skipped.length > 0) {
      this.#log.warn('skipping WAL entries that cannot be read', { indexes: forced.skipped });
    }
    if (forced.wasMissing) {
      this.#log.warn('this member was not in its cluster; its data may be outdated', ids);
    }
    this.#log.info('forcing restart member', {
      ...ids,
      'wal-commit-index': forced.foundCommit,
      'removed-member-ids': forced.removed.map(hexId),
      ...commit,
    });
  }

  /** Counts the outcome of a learner promotion. */
  promoted(error: EtcdError | null): void {
    countPromotion(this.#metrics, error);
  }

  spaceWarning(isActive: boolean): void {
    showSpaceWarning(this.#metrics, isActive);
  }

  /**
   * Sets the components from which the gauges are read on each scrape. Called again with the new
   * components after the backend has been rebuilt.
   */
  observe(parts: Observed): void {
    this.#stopObserving?.();
    this.#stopObserving = this.#metrics.onScrape(() => readGauges(this.#metrics, parts));
    const { replica } = parts;
    this.#slow.header = () => ({
      clusterId: replica.clusterId,
      memberId: replica.memberId,
      revision: replica.view().store.revision,
      raftTerm: replica.term,
    });
  }

  get backup(): Metrics['backup'] {
    return this.#metrics.backup;
  }

  get repair(): Metrics['repair'] {
    return this.#metrics.repair;
  }

  metricsRegistry(): Promise<Registry> {
    return this.#metrics.registry();
  }

  /** Renders the metrics. Concurrent scrapes share one rendering. */
  renderMetrics(): Promise<string> {
    this.#rendering ??= this.#metrics.render().finally(() => {
      this.#rendering = null;
    });
    return this.#rendering;
  }

  /** Waits for pending traces to be exported, up to the export timeout. */
  async close(): Promise<void> {
    await this.tracer?.close();
    this.#metrics.close();
  }
}
