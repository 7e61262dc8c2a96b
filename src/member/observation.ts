/**
 * A member's metrics and log lines, with etcd's names and messages. Counters are updated as events
 * occur. Most gauges are read from the member's components on each scrape.
 */

import type { DefragmentationObserver } from '../background/defragmentation.ts';
import type { DatabaseSize } from '../background/space.ts';
import type { Boundary } from '../base/boundary.ts';
import { Code, EtcdError, errors } from '../base/errors.ts';
import type { ResetReason, ResponseMemory } from '../base/flow/response-memory.ts';
import { hexId, type MemberId } from '../base/types.ts';
import { SERVER_VERSION } from '../base/version.ts';
import { AlarmType } from '../codec/gen/etcdserverpb.ts';
import { methodSchemas } from '../codec/gen/methods.ts';
import type { Settings } from '../config/flags.ts';
import { featureGateNames, featureGateSpecs, gateEnabled } from '../config/kinds.ts';
import { redactedArguments } from '../config/note.ts';
import { DEFAULT_QUOTA_BYTES, effective, shownQuota } from '../config/start.ts';
import { goDuration } from '../go-forms/duration.ts';
import { humanBytes } from '../go-forms/human-bytes.ts';
import type { Log, LogFields } from '../log/log.ts';
import { droppedLines } from '../log/streams.ts';
import type { GrpcMethod, GrpcMethodMetrics, GrpcType } from '../metrics/grpc-families.ts';
import { createMetrics, type LeaseMetrics, type Metrics } from '../metrics/metrics.ts';
import { openFilesLimit } from '../metrics/process-families.ts';
import type { Registry } from '../metrics/prom-registry.ts';
import type { PeerObserver } from '../peer/context.ts';
import { systemClock } from '../platform/clock.ts';
import type { Role } from '../raft/raft.ts';
import type { CompactionObserver } from '../replica/apply/compaction-runner.ts';
import type { Result } from '../replica/apply/entry.ts';
import type { View } from '../replica/apply/state-machine.ts';
import type { Bootstrapped } from '../replica/bootstrap/bootstrap.ts';
import type { ReplicaObserver } from '../replica/options.ts';
import type { ReplicaDiagnostics } from '../replica/roles.ts';
import type { CallObserver } from '../server/calls/calls.ts';
import type { Method } from '../server/calls/rpc.ts';
import { RequestStats, SlowRequests } from '../server/calls/slow-requests.ts';
import { openTracer, type Tracer } from '../server/calls/tracing.ts';
import type { HealthObserver } from '../server/http/health.ts';
import type { KvObserver, MaintenanceObserver, WatchObserver } from '../server/services/context.ts';
import type { WatchService } from '../server/services/watch.ts';
import type { WalObserver } from '../wal/wal.ts';

interface Observed {
  readonly replica: ReplicaDiagnostics;
  readonly size: DatabaseSize;
  readonly watch: WatchService;
  readonly responses: ResponseMemory;
}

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
  readonly #metrics: Metrics;
  #rendering: Promise<string> | null = null;
  #stopObserving: (() => void) | null = null;
  readonly #config: Settings;
  readonly #log: Log;
  readonly #slow: SlowRequests;
  readonly #boundary: Boundary;

  constructor(config: Settings, log: Log, boundary: Boundary) {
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

const GRPC_TYPES = {
  unary: 'unary',
  'server-stream': 'server_stream',
  bidi: 'bidi_stream',
} as const satisfies Readonly<Record<Method['kind'], GrpcType>>;

function grpcMethods(): readonly GrpcMethod[] {
  return methodSchemas.map(({ service, name, kind }) => {
    // The metrics of most methods are exported from the start, with the value 0. As in etcd, those
    // of the lock and election services appear only on first use. So do those of our extensions.
    const preset = !/^(v3|extpb)/.test(service);
    return { service, method: name, type: GRPC_TYPES[kind], preset };
  });
}

/** An fsync that takes longer than this logs a warning, as in etcd. */
const SLOW_SYNC_SECONDS = 1;

function walObserver({ disk, snap }: Metrics, log: Log): WalObserver {
  return {
    snapshotSaved(seconds) {
      // In etcd, these metrics time the writing of a snapshot file. This server writes no such
      // file, so they time the write and fsync of the WAL's snapshot record.
      snap.saveTotalDurationSeconds.observe(seconds);
      snap.fsyncDurationSeconds.observe(seconds);
    },
    wrote(bytes, seconds) {
      disk.walWriteBytesTotal.inc(bytes);
      disk.walWriteDurationSeconds.observe(seconds);
    },
    synced(seconds) {
      disk.walFsyncDurationSeconds.observe(seconds);
      if (seconds > SLOW_SYNC_SECONDS) {
        log.warn('slow fdatasync', {
          took: goDuration(seconds * 1000),
          'expected-duration': goDuration(SLOW_SYNC_SECONDS * 1000),
        });
      }
    },
  };
}

/** Caches one series per request kind and outcome, with etcd's labels. */
function perKind<I>(make: (label: string, success: string) => I): (kind: string, ok: boolean) => I {
  const made = (ok: boolean) => {
    const known = new Map<string, I>();
    return (kind: string): I => {
      let item = known.get(kind);
      if (item === undefined) {
        item = make(kind.slice(0, 1).toUpperCase() + kind.slice(1), String(ok));
        known.set(kind, item);
      }
      return item;
    };
  };
  const succeeded = made(true);
  const failed = made(false);
  return (kind, ok) => (ok ? succeeded : failed)(kind);
}

/**
 * Whether an applied entry of this kind counts as a request in the metrics. No-op entries and
 * configuration changes do not.
 */
function isRequest(kind: string): boolean {
  return kind !== 'noop' && kind !== 'confChange';
}

function kvObserver({ server }: Metrics, slow: SlowRequests): KvObserver {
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

function replicaObserver(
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

function countLease(lease: LeaseMetrics, kind: string, result: Result): void {
  if (kind === 'leaseRevoke') lease.revokedTotal.inc();
  if (kind !== 'leaseGrant' || result === null || !('ttlSeconds' in result)) return;
  lease.grantedTotal.inc();
  lease.ttlTotal.observe(result.ttlSeconds);
}

function callObserver({ grpc, network, server }: Metrics, stats: RequestStats): CallObserver {
  const counts = new Map<Method, GrpcMethodMetrics>();
  const of = (method: Method): GrpcMethodMetrics => {
    let known = counts.get(method);
    if (known === undefined) {
      known = grpc.method(method.service, method.name);
      counts.set(method, known);
    }
    return known;
  };
  /**
   * Returns a lookup of the request counter for a client API version. It remembers the last
   * counter, because nearly all clients report the same version.
   */
  const requestsOf = (type: 'unary' | 'stream') => {
    let version = 'unknown';
    let counter = server.clientRequestsTotal.with({ type, client_api_version: version });
    return (wanted: string) => {
      if (wanted === version) return counter;
      version = wanted;
      counter = server.clientRequestsTotal.with({ type, client_api_version: version });
      return counter;
    };
  };
  const unary = requestsOf('unary');
  const stream = requestsOf('stream');
  const failure = (method: Method, Type: 'receive' | 'send'): void => {
    if (method.kind !== 'bidi') return;
    const API = method.name === 'Watch' ? 'watch' : 'lease-keepalive';
    network.serverStreamFailuresTotal.with({ Type, API }).inc();
  };
  return {
    answered: (call) => stats.answered(call),
    started(method, clientApiVersion) {
      of(method).started++;
      (method.kind === 'unary' ? unary : stream)(clientApiVersion ?? 'unknown').value++;
    },
    received(method, bytes) {
      of(method).received++;
      network.clientGrpcReceivedBytesTotal.value += bytes;
    },
    sent(method, bytes) {
      of(method).sent++;
      network.clientGrpcSentBytesTotal.value += bytes;
    },
    handled(method, code: Code, seconds) {
      // etcd's message counters count attempts to send and receive, even if no message results. So
      // a failed unary call counts as one sent message, and the read that finds the end of a
      // request stream counts as one received message.
      if (method.kind === 'unary' && code !== Code.OK) of(method).sent++;
      if (method.kind === 'bidi') of(method).received++;
      of(method).handled(code, seconds);
    },
    receiveFailed(method) {
      failure(method, 'receive');
    },
  };
}

function healthObserver({ server }: Metrics): HealthObserver {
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

function readGauges(metrics: Metrics, { replica, size, watch, responses }: Observed): void {
  metrics.server.unreadResponseBytes.set(responses.bytes);
  metrics.server.waitingResponses.set(responses.waiting);
  const { server, mvcc, network, lease, auth } = metrics;
  const { store, hub, counts, clusterVersion, members, lessor } = replica.view();
  const Local = hexId(replica.memberId);
  for (const { id } of members.list()) network.knownPeers.with({ Local, Remote: hexId(id) }).set(1);
  for (const id of members.removed()) network.knownPeers.with({ Local, Remote: hexId(id) }).set(0);
  // A partition of the test kit leaves the connections open, so the transport reports no change.
  for (const [labels, gauge] of network.activePeers.entries()) {
    const peer = members.list().find(({ id }) => hexId(id) === labels['Remote']);
    if (peer !== undefined) gauge.set(replica.peers.activeSinceMs(peer.id) === null ? 0 : 1);
  }
  server.hasLeader.set(replica.lead === null ? 0 : 1);
  server.isLeader.set(replica.isLeader ? 1 : 0);
  server.isLearner.set(members.get(replica.memberId)?.isLearner === true ? 1 : 0);
  server.proposalsAppliedTotal.set(replica.applied);
  server.proposalsCommittedTotal.set(replica.commit);
  server.proposalsPending.set(replica.pendingProposals);
  showAlarms(metrics, replica.view().alarms);
  if (clusterVersion !== '') {
    const shown = clusterVersion.split('.').slice(0, 2).join('.');
    // As in etcd, the gauge keeps a series for each earlier cluster version, with the value 0.
    for (const [, version] of server.clusterVersion.entries()) version.set(0);
    server.clusterVersion.with({ cluster_version: shown }).set(1);
  }
  lease.renewedTotal.value = lessor.renewals;
  mvcc.putTotal.value = counts.puts;
  mvcc.deleteTotal.value = counts.deletes;
  mvcc.txnTotal.value = counts.txns;
  mvcc.rangeTotal.value = counts.ranges;
  mvcc.totalPutSizeInBytes.set(counts.putBytes);
  auth.revision.set(replica.view().auth.revision);
  mvcc.currentRevision.set(store.revision);
  mvcc.compactRevision.set(store.compactRevision);
  mvcc.keysTotal.set(store.keyCount);
  mvcc.eventsTotal.value = hub.eventsSent;
  mvcc.watcherTotal.set(hub.watcherCount);
  mvcc.slowWatcherTotal.set(hub.laggingCount);
  mvcc.watchStreamTotal.set(watch.streamCount());
  mvcc.dbTotalSizeInBytes.set(size.total);
  mvcc.dbTotalSizeInUseInBytes.set(size.inUse);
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

/** Caches one series per member, because bytes are counted for every message. */
function perMember<I>(make: (id: string) => I): (id: MemberId) => I {
  const known = new Map<MemberId, I>();
  return (id) => {
    let item = known.get(id);
    if (item === undefined) {
      item = make(hexId(id));
      known.set(id, item);
    }
    return item;
  };
}

/** Records peer traffic in etcd's `etcd_network_*` metrics. */
function peerObserver(metrics: Metrics, local: MemberId): PeerObserver {
  const { network, server, snap } = metrics;
  const sentBytes = perMember((To) => network.peerSentBytesTotal.with({ To }));
  const receivedBytes = perMember((From) => network.peerReceivedBytesTotal.with({ From }));
  const pair = (peer: MemberId) => ({ Local: hexId(local), Remote: hexId(peer) });
  return {
    sent: (to, bytes) => sentBytes(to).inc(bytes),
    sendFailed: (to) => network.peerSentFailuresTotal.with({ To: hexId(to) }).inc(),
    received: (from, bytes) => receivedBytes(from).inc(bytes),
    receiveFailed: (From) => network.peerReceivedFailuresTotal.with({ From }).inc(),
    heartbeatLate: () => server.heartbeatSendFailuresTotal.inc(),
    roundTrip: (to, seconds) =>
      network.peerRoundTripTimeSeconds.with({ To: hexId(to) }).observe(seconds),
    activeChanged(peer, isActive) {
      const labels = pair(peer);
      network.activePeers.with(labels).set(isActive ? 1 : 0);
      if (!isActive) network.disconnectedPeersTotal.with(labels).inc();
    },
    snapshotSendStarted: (to) => network.snapshotSendInflightsTotal.with({ To: hexId(to) }).inc(),
    snapshotSent(to, ok, seconds) {
      const labels = { To: hexId(to) };
      network.snapshotSendInflightsTotal.with(labels).inc(-1);
      if (!ok) return network.snapshotSendFailures.with(labels).inc();
      network.snapshotSendSuccess.with(labels).inc();
      network.snapshotSendTotalDurationSeconds.with(labels).observe(seconds);
    },
    snapshotReceiveStarted(from) {
      network.snapshotReceiveInflightsTotal.with({ From: hexId(from) }).inc();
      // A snapshot is loaded as it arrives, so receiving it counts as applying it.
      server.snapshotApplyInProgressTotal.set(1);
    },
    snapshotReceived(from, ok, seconds) {
      const labels = { From: hexId(from) };
      server.snapshotApplyInProgressTotal.set(0);
      if (ok) snap.dbSaveTotalDurationSeconds.observe(seconds);
      network.snapshotReceiveInflightsTotal.with(labels).inc(-1);
      if (!ok) return network.snapshotReceiveFailures.with(labels).inc();
      network.snapshotReceiveSuccess.with(labels).inc();
      network.snapshotReceiveTotalDurationSeconds.with(labels).observe(seconds);
    },
    snapshotRefused: (From) => network.snapshotReceiveFailures.with({ From }).inc(),
  };
}

function maintenanceObserver({ disk, mvcc }: Metrics): MaintenanceObserver {
  return {
    hashed: (seconds) => mvcc.hashDurationSeconds.observe(seconds),
    revisionHashed: (seconds) => mvcc.hashRevDurationSeconds.observe(seconds),
    snapshotSent: (seconds) => disk.backendSnapshotDurationSeconds.observe(seconds),
  };
}

function watchObserver({ server }: Metrics): WatchObserver {
  return {
    controlSent: (seconds) => server.watchSendLoopControlStreamDurationSeconds.observe(seconds),
    eventsSent(seconds, events) {
      server.watchSendLoopWatchStreamDurationSeconds.observe(seconds);
      server.watchSendLoopWatchStreamDurationPerEventSeconds.observe(seconds / events);
    },
    progressSent: (seconds) => server.watchSendLoopProgressDurationSeconds.observe(seconds),
  };
}

/** Sets the gauge that shows whether the database has reached the space warning level. */
function showSpaceWarning({ disk }: Metrics, isActive: boolean): void {
  disk.spaceWarning.with({}).set(Number(isActive));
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
function countPromotion({ server }: Metrics, error: EtcdError | null): void {
  if (error === null) server.learnerPromoteSuccesses.inc();
  else if (error !== errors.notLeader) {
    server.learnerPromoteFailures.with({ Reason: REASONS.get(error) ?? error.message }).inc();
  }
}

/**
 * The largest recommended `--quota-backend-bytes`. A larger quota is allowed but logs a warning, as
 * in etcd.
 */
const QUOTA_BYTES_MAX = 8 * 1024 * 1024 * 1024;

function logQuota({ quotaBackendBytes: bytes }: Settings, log: Log): void {
  const name = { 'quota-name': 'v3-applier' };
  if (bytes < 0) {
    log.info('disabled backend quota', { ...name, 'quota-size-bytes': bytes });
    return;
  }
  const fields = { ...name, ...sized('quota-size', bytes || DEFAULT_QUOTA_BYTES) };
  if (bytes === 0) {
    log.info('enabled backend quota with default value', fields);
    return;
  }
  if (bytes > QUOTA_BYTES_MAX) {
    const maximum = sized('quota-maximum-size', QUOTA_BYTES_MAX);
    log.warn('quota exceeds the maximum value', { ...fields, ...maximum });
  }
  log.info('enabled backend quota', fields);
}

/**
 * Logs that a request exceeded the quota. As in etcd, the line shows the flag's value (0 for the
 * default quota), and an internal error text that differs from the one that the client gets.
 */
export function logQuotaExceeded(quotaBackendBytes: number, log: Log): void {
  log.warn('message exceeded backend quota; raising alarm', {
    ...sized('quota-size', quotaBackendBytes),
    error: 'etcdserver: no space',
  });
}

export function showAlarms({ server }: Metrics, alarms: View['alarms']): void {
  for (const [, shown] of server.alarms.entries()) shown.set(0);
  for (const { memberId, alarm } of alarms.list()) {
    const alarm_type = alarm === AlarmType.NOSPACE ? 'NOSPACE' : 'CORRUPT';
    server.alarms.with({ alarm_type, server_id: hexId(memberId) }).set(1);
  }
}

function compactionObserver(
  { mvcc }: Metrics,
  log: Log,
  size: DatabaseSize,
  now: () => number,
): CompactionObserver {
  return {
    began(revision) {
      log.info('compact tree index', { revision });
    },
    indexTrimmed(milliseconds) {
      mvcc.indexCompactionPauseDurationMilliseconds.observe(Math.floor(milliseconds));
    },
    batchCompacted(milliseconds) {
      mvcc.dbCompactionPauseDurationMilliseconds.observe(Math.floor(milliseconds));
    },
    finished({ revision, rowsDeleted, hash, hashKept }, milliseconds) {
      mvcc.dbCompactionTotalDurationMilliseconds.observe(Math.floor(milliseconds));
      mvcc.dbCompactionKeysTotal.inc(rowsDeleted);
      mvcc.dbCompactionLast.set(Math.floor(now() / 1000));
      log.info('finished scheduled compaction', {
        'compact-revision': revision,
        took: goDuration(milliseconds),
        'number-of-keys-compacted': rowsDeleted,
        hash: hash ?? 'unavailable',
        ...sized('current-db-size', size.total),
        ...sized('current-db-size-in-use', size.inUse),
      });
      if (hashKept) return;
      log.info('previous compaction was interrupted, skip storing compaction hash value');
    },
  };
}

function defragmentationObserver(
  { disk }: Metrics,
  log: Log,
  path: string,
): DefragmentationObserver {
  return {
    began({ total, inUse }) {
      disk.defragInflight.set(1);
      log.info('defragmenting', {
        path,
        ...sized('current-db-size', total),
        ...sized('current-db-size-in-use', inUse),
      });
    },
    ended(before, after, milliseconds) {
      disk.defragInflight.set(0);
      if (after === null) return;
      disk.backendDefragDurationSeconds.observe(milliseconds / 1000);
      log.info('finished defragmenting directory', {
        path,
        'current-db-size-bytes-diff': after.total - before.total,
        ...sized('current-db-size', after.total),
        'current-db-size-in-use-bytes-diff': after.inUse - before.inUse,
        ...sized('current-db-size-in-use', after.inUse),
        took: goDuration(milliseconds),
      });
    },
    skipped({ total, inUse }, thresholdBytes) {
      log.info('Skipping defragmentation', {
        ...sized('current-db-size', total),
        ...sized('current-db-size-in-use', inUse),
        ...sized('bootstrap-defrag-threshold', thresholdBytes),
      });
    },
  };
}

/** Returns two log fields for a size: in bytes, and in human-readable form. */
function sized(name: string, bytes: number): LogFields {
  return { [`${name}-bytes`]: bytes, [name]: humanBytes(bytes) };
}

/** `/debug/vars`: etcd's expvar page, one entry per line. */
export function debugVars(replica: ReplicaDiagnostics): string {
  const status = replica.raftStatus();
  const entries: Record<string, unknown> = {
    cmdline: redactedArguments(process.argv),
    // As in etcd, 0 means that the limit is unknown.
    file_descriptor_limit: openFilesLimit() ?? 0,
    'raft.status': {
      id: hexId(replica.memberId),
      term: replica.term,
      vote: status.vote === null ? '0' : hexId(status.vote),
      commit: replica.commit,
      lead: replica.lead === null ? '0' : hexId(replica.lead),
      raftState: STATE_NAMES[status.state],
      applied: replica.applied,
      progress: {},
      leadtransferee: '0',
    },
    memstats: process.memoryUsage(),
  };
  const lines = Object.entries(entries).map(
    ([name, value]) => `${JSON.stringify(name)}: ${JSON.stringify(value)}`,
  );
  return `{\n${lines.join(',\n')}\n}\n`;
}

const STATE_NAMES = {
  follower: 'StateFollower',
  'pre-candidate': 'StatePreCandidate',
  candidate: 'StateCandidate',
  leader: 'StateLeader',
} as const;
