/**
 * A whole member, put together in a straight line: listeners, folder, log and state, services. It
 * keeps only what it must close.
 */

import type { Socket } from 'node:net';
import { availableParallelism } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import { must } from '../base/assert.ts';
import type { Boundary } from '../base/boundary.ts';
import { EtcdError, errors } from '../base/errors.ts';
import type { Clock, Disk, Engine } from '../base/ports.ts';
import { type ClusterId, hexId, type MemberId } from '../base/types.ts';
import { ClusterVersion } from '../cluster/cluster-version.ts';
import { chooseStart } from '../cluster/join.ts';
import type { LeaderTransfer } from '../cluster/leader.ts';
import type { ChangeMembers } from '../cluster/member-changes.ts';
import type { Periodic, Upkeep } from '../cluster/periodic.ts';
import { clusterFromSrv, type SrvResolver } from '../cluster/srv-records.ts';
import type { Settings } from '../config/flags.ts';
import { inertSettings } from '../config/flags.ts';
import {
  closingFields,
  effective,
  localAddress,
  logLocalAddress,
  startFields,
} from '../config/start.ts';
import { freeze, initialClusterFromName } from '../config/validate.ts';
import type { Log } from '../log/log.ts';
import type { Registry } from '../metrics/prom-registry.ts';
import { type AroundRequest, PeerClient } from '../peer/client.ts';
import { Dialer } from '../peer/exchange.ts';
import { createPeerServer } from '../peer/server.ts';
import { Transport } from '../peer/transport.ts';
import { breathe, systemClock } from '../platform/clock.ts';
import { systemDisk } from '../platform/disk.ts';
import { resolveHost, serviceResolver } from '../platform/hosts.ts';
import { systemRandom } from '../platform/random.ts';
import type { Peers } from '../raft/peers.ts';
import { Mending } from '../repair/mend.ts';
import { pageOfEngine } from '../repair/pages.ts';
import { type Donors, RowExchange } from '../repair/row-exchange.ts';
import type { Start } from '../replica/bootstrap.ts';
import type { Replica } from '../replica/replica.ts';
import type { RpcGate } from '../server/calls/rpc-gate.ts';
import { LevelEngine } from '../storage/level-engine.ts';
import type { Unlock } from '../storage/lock.ts';
import { Backups } from '../upkeep/backups.ts';
import { createMonitors, type Monitors } from '../upkeep/monitors.ts';
import { createScrub } from '../upkeep/scrub.ts';
import { v2Backend } from '../v2/backend.ts';
import { Traffic } from '../v2/traffic.ts';
import { Wal } from '../wal/wal.ts';
import { DamageBoundary } from './damage-boundary.ts';
import { type Frontend, openFrontend } from './frontend.ts';
import { debugVars, Observation } from './observation.ts';
import { publish, whenPeersKnown } from './publish.ts';
import { type RebuildOptions, rebuildBackend } from './rebuild.ts';
import { createRepairStatus } from './repair-status.ts';
import { openSecurity, type Security } from './security.ts';
import { createServices, type Served } from './services.ts';
import {
  type AuthParts,
  diskOf,
  lockDataDir,
  type MemoryFolder,
  openAuth,
  openDataFolder,
  openStorage,
  type Storage,
} from './storage.ts';
import { type Ending, type Run, type RunHooks, Supervisor } from './supervisor.ts';
import { createV2, type V2Parts } from './v2.ts';

export interface MemberOptions {
  readonly config: Settings;
  readonly log: Log;
  /** The member's time. Connections of clients live in the time of the process. */
  readonly clock: Clock;
  /** Where a member in memory keeps its state; `null`: in its data folder. */
  readonly memory: MemoryFolder | null;
  /** What stands between this member and the way to the others; mostly nothing. */
  readonly between: (peers: Peers) => Peers;
  /** The same above its disk. */
  readonly over?: (disk: Disk) => Disk;
  /** The same between its clients and this member. */
  readonly before?: (gate: RpcGate) => RpcGate;
  /** The same around its requests to other members, which do not go through Raft. */
  readonly aroundRequest?: AroundRequest | undefined;
  /** Called with each client connection, after any TLS handshake and before it is served. */
  readonly onClient?: (socket: Socket) => void;
  /** Called during `start`, when the member serves its peers and begins to wait for a quorum. */
  readonly onRunning?: (member: Member) => void;
  /** See `CommitNews`. Not where time may stand still. */
  readonly holdsCommits?: boolean;
  /** See `chooseStart`. */
  readonly foundsTogether?: boolean;
  /** Hears that the replica has ended, by a broken disk or a bug: the member should end too. */
  readonly onFatal: (error: unknown) => void;
  /** The cluster has removed this member for good: it should be closed. */
  readonly onRemoved: () => void;
}

/** A member that listens, and has not looked at its data folder yet. */
export interface OpenedMember {
  /** As listened on, with the ports that were chosen for port 0. */
  readonly clientUrls: readonly string[];
  readonly peerUrls: readonly string[];
  /**
   * Resolves when the member has published itself, so that the next linearizable write succeeds;
   * a cluster of several must have a quorum for that. Closes the listeners when it fails.
   */
  start(config: Settings): Promise<Member>;
  close(): Promise<void>;
}

export interface Member {
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  /** As listened on, with the ports that were chosen for port 0. */
  readonly clientUrls: readonly string[];
  readonly peerUrls: readonly string[];
  /** A repair replaces this, `engine` and `served`: do not keep them. */
  readonly replica: Replica;
  readonly engine: Engine;
  readonly served: Pick<Served, 'services' | 'methods'>;
  readonly changeMembers: ChangeMembers;
  readonly metricsRegistry: () => Promise<Registry>;
  /** From now on it does not keep Node alive. */
  unref(): void;
  /** Clients, and nobody else, find the network down, or up again. */
  severClients(isSevered: boolean): void;
  close(ending?: Ending): Promise<void>;
}

export type { Ending };

export async function openMember(options: MemberOptions): Promise<OpenedMember> {
  const { log } = options;
  const boundary = new DamageBoundary(log);
  const inMemory = options.memory !== null;
  const security = openSecurity(options.config, { log, boundary, inMemory });
  const frontend = await openListeners(options, security, boundary);
  const stopping = new AbortController();
  return {
    clientUrls: frontend.clientUrls,
    peerUrls: frontend.peerUrls,
    async start(config) {
      const found = await foundSettings(options, config, stopping).catch(async (error: unknown) => {
        await closing({ config, log }, () => frontend.close());
        throw error;
      });
      const observation = new Observation(found, log, boundary);
      return supervise(
        frontend,
        { ...options, config: found, security, boundary, observation },
        stopping,
      );
    },
    close() {
      stopping.abort();
      return frontend.close();
    },
  };
}

async function openListeners(
  { config, log }: MemberOptions,
  security: Security,
  boundary: Boundary,
): Promise<Frontend> {
  const { socketReuseAddress, socketReusePort } = config;
  if (socketReuseAddress || socketReusePort) {
    log.info('configuring socket options', {
      'reuse-address': socketReuseAddress,
      'reuse-port': socketReusePort,
    });
  }
  try {
    return await openFrontend(config, log, security, boundary);
  } catch (error) {
    await closing({ config, log }, async () => {});
    throw error;
  }
}

/** etcd: these lines are also around the end of a start that has failed. */
async function closing(
  { config, log }: Pick<MemberOptions, 'config' | 'log'>,
  close: () => Promise<void>,
): Promise<void> {
  const fields = closingFields(config);
  log.info('closing etcd server', fields);
  await close();
  log.info('closed etcd server', fields);
}

export async function startMember(options: MemberOptions): Promise<Member> {
  const opened = await openMember(options);
  return opened.start(options.config);
}

interface SecuredOptions extends MemberOptions {
  readonly security: Security;
  readonly boundary: Boundary;
  readonly observation: Observation;
}

interface Parts {
  readonly storage: Storage;
  readonly auth: AuthParts;
  readonly transport: Transport;
  readonly peerClient: PeerClient;
  readonly observation: Observation;
  readonly served: Served;
  readonly clusterVersion: ClusterVersion;
  readonly monitors: Monitors;
  readonly backups: Backups;
  readonly v2: V2Parts;
  readonly donors: Donors;
  /** `null` in memory. */
  readonly scrub: Periodic | null;
}

interface RunOptions extends SecuredOptions, RunHooks {
  readonly auth: AuthParts;
}

interface MemberRun extends Run {
  readonly parts: Parts;
}

/** Owns what outlives a repair: the listeners, the directory lock and the metrics. */
async function supervise(
  frontend: Frontend,
  options: SecuredOptions,
  stopping: AbortController,
): Promise<Member> {
  const { config, log, memory, observation } = options;
  let firstAuth: AuthParts | null = null;
  let unlock: Unlock | null = null;
  let member: Member | null = null;
  let closed: Promise<void> | null = null;
  const supervisor = new Supervisor({
    ...options,
    stopping,
    metrics: observation.repair,
    open(hooks) {
      const auth = firstAuth ?? openAuth(config, options.clock, log);
      firstAuth = null;
      return openRun(frontend, { ...options, ...hooks, auth }, stopping.signal);
    },
    rebuild:
      memory === null ? (damage) => rebuild(frontend, options, damage, stopping.signal) : null,
  });
  const close = (ending: Ending = 'alone'): Promise<void> => {
    closed ??= closing(options, async () => {
      try {
        await supervisor.close(ending);
      } finally {
        await observation.close();
        await frontend.close();
        await unlock?.();
      }
    });
    return closed;
  };
  try {
    // An invalid --auth-token must fail before anything is created on disk.
    firstAuth = openAuth(config, options.clock, log);
    if (memory === null) unlock = await lockDataDir(config, log);
    await supervisor.start(() => {
      member = memberOf(() => supervisor.run.parts, frontend, close);
      options.onRunning?.(member);
    });
    return must<Member>(member, 'the member is running');
  } catch (error) {
    const reason = error instanceof Error ? error.message : `${error}`;
    if (member === null) log.error('bootstrap failed', { error: reason });
    await close();
    throw error;
  }
}

function memberOf(parts: () => Parts, frontend: Frontend, close: Member['close']): Member {
  const { memberId, clusterId } = parts().storage.replica;
  return {
    memberId,
    clusterId,
    clientUrls: frontend.clientUrls,
    peerUrls: frontend.peerUrls,
    get replica() {
      return parts().storage.replica;
    },
    get engine() {
      return parts().storage.engine;
    },
    get served() {
      return parts().served;
    },
    changeMembers: (...args) => parts().served.changeMembers(...args),
    metricsRegistry: () => parts().observation.metricsRegistry(),
    unref: () => frontend.unref(),
    severClients: (isSevered) => frontend.severClients(isSevered),
    close,
  };
}

async function rebuild(
  frontend: Frontend,
  options: SecuredOptions,
  damage: Error,
  signal: AbortSignal,
) {
  const { config, clock, log, observation } = options;
  frontend.suspendClients(createRepairStatus(() => observation.renderMetrics()));
  const peerClient = newPeerClient(options);
  const connect: RebuildOptions['connect'] = (ids, onRemote) => {
    frontend.suspendPeers();
    const transport = newTransport(options, ids, observation, onRemote);
    frontend.servePeers(createPeerServer(transport, null));
    return options.between(transport);
  };
  const world = { clock, random: systemRandom, breathe, disk: diskOf(config) };
  try {
    return await rebuildBackend({ ...world, config, log, peerClient, connect, signal }, damage);
  } finally {
    frontend.suspendPeers();
    peerClient.close();
  }
}

function newPeerClient(options: SecuredOptions): PeerClient {
  const { clock, aroundRequest: around } = options;
  return new PeerClient({ clock, dialer: dialerOf(options), around });
}

async function openParts(options: RunOptions, signal: AbortSignal): Promise<Parts> {
  const { config, log, clock, boundary, observation } = options;
  const { requestTimeoutMs } = effective(config);
  const world = { clock, random: systemRandom, breathe };
  const peerClient = newPeerClient(options);
  const { auth } = options;
  const traffic = new Traffic(clock);
  let transport: Transport | null = null;
  let donors: Donors | null = null;
  const { over = (disk) => disk } = options;
  const folder = await openDataFolder(config, options.memory, log, options.onDamage);
  const storage: Storage = await openStorage({
    ...world,
    config,
    folder: { ...folder, disk: over(folder.disk) },
    heapBytes: getHeapStatistics().heap_size_limit,
    log,
    observation,
    auth,
    v2: v2Backend,
    start: () => startOf(options, peerClient, signal),
    connect(ids) {
      transport = newTransport(options, ids, observation);
      const exchange = new RowExchange(options.between(transport), {
        self: ids.memberId,
        clock,
        log,
        members: () =>
          storage.replica
            .view()
            .members.list()
            .map(({ id }) => id),
        read: (range) => pageOfEngine(folder.engine, `${effective(config).snapDir}/db`, range),
      });
      donors = exchange;
      return config.enableV2 ? traffic.observe(exchange.peers) : exchange.peers;
    },
    onFatal: options.onFatal,
    onRemoved: options.onRemoved,
  });
  const { replica, size } = storage;
  const services = { ...world, config, log, storage, auth, observation, peers: peerClient };
  const served = createServices({ ...services, isDamaged: options.isDamaged });
  observation.observe({ replica, size, watch: served.services.watch });
  const clusterVersion = new ClusterVersion({
    replica,
    peers: peerClient,
    remotes: replica.remotes,
    requestTimeoutMs,
    monotonic: clock.monotonic,
    log,
  });
  const monitors = createMonitors({
    config,
    log,
    replica,
    peers: peerClient,
    requestTimeoutMs,
    clusterVersion,
    boundary,
  });
  const { disk, engine } = folder;
  const scrub =
    engine instanceof LevelEngine
      ? createScrub({ config, clock, disk, engine, replica, log, metrics: observation.repair })
      : null;
  const backups = new Backups({
    ...{ config, clock, log, disk, engine, replica, metrics: observation.backup },
    ...{ inMemory: options.memory !== null, isDamaged: options.isDamaged },
  });
  const v3 = { replica, passwords: auth.passwords, methods: served.methods };
  const v2 = createV2({ ...world, ...v3, config, log, boundary, traffic }, peerClient);
  const rest = { v2, scrub, backups, peerClient, observation, served, clusterVersion, monitors };
  const parts = {
    storage,
    auth,
    transport: must<Transport>(transport, 'the replica was connected'),
    donors: must<Donors>(donors, 'the replica was connected'),
    ...rest,
  };
  try {
    await monitors.begin(storage.replica.restarted);
  } catch (error) {
    await closeParts(parts);
    throw error;
  }
  return parts;
}

/** How a member begins that has no log. `signal` ends the search for the founders of a cluster. */
function startOf(
  { config, clock, log, foundsTogether = false }: MemberOptions,
  peers: PeerClient,
  signal: AbortSignal,
): Promise<Start> {
  return chooseStart({
    config,
    requestTimeoutMs: effective(config).requestTimeoutMs,
    peers,
    resolve: resolveHost,
    clock,
    log,
    foundsTogether,
    signal,
  });
}

/** etcd: beside an election timeout, how long a connection to another member may take. */
const DIAL_BASE_MS = 1000;

function newTransport(
  options: SecuredOptions,
  { memberId, clusterId }: Pick<Replica, 'memberId' | 'clusterId'>,
  observation: Observation,
  onRemote?: (id: MemberId, urls: readonly string[]) => void,
): Transport {
  const { config, clock, log, boundary } = options;
  return new Transport({
    memberId,
    clusterId,
    peerUrls: config.initialAdvertisePeerUrls,
    heartbeatMs: config.heartbeatInterval,
    holdsCommits: options.holdsCommits ?? false,
    dialTimeoutMs: DIAL_BASE_MS + config.electionTimeout,
    clock,
    log,
    observer: observation.peersOf(memberId),
    dialer: dialerOf(options),
    boundary,
    onRemote,
  });
}

function dialerOf({ config, security }: SecuredOptions): Dialer {
  return new Dialer({ tls: security.toPeers(), localAddress: localAddress(config) });
}

/** Who still waits for an answer is told that the server stops, before the connections end. */
async function closeParts(parts: Parts): Promise<void> {
  const { storage, auth, peerClient, monitors, scrub } = parts;
  const scrubbed = scrub?.close();
  const backedUp = parts.backups.close();
  await monitors.close();
  await auth.passwords.close();
  try {
    await storage.replica.close();
  } finally {
    await scrubbed;
    await backedUp;
    await storage.engine.close();
    peerClient.close();
  }
}

async function openRun(
  frontend: Frontend,
  options: RunOptions,
  signal: AbortSignal,
): Promise<MemberRun> {
  const { config, clock, log, boundary } = options;
  const parts = await openParts(options, signal);
  const { storage, transport, observation, served, monitors } = parts;
  const { replica } = storage;
  frontend.servePeers(createPeerServer(transport, { ...served.peerApi, v2Store: parts.v2.status }));
  replica.start();
  const upkeep: Upkeep = {
    ...served.upkeep,
    connections: () => frontend.tick(systemClock.monotonic()),
    traces: (nowMs) => observation.tracer?.tick(nowMs),
    'v2 expiry': parts.v2.expire,
    ...monitors.upkeep,
    backups: (nowMs) => parts.backups.tick(nowMs),
    scrub: (nowMs) => (options.isDamaged() ? undefined : parts.scrub?.tick(nowMs)),
  };
  const tick = (): void => {
    const nowMs = clock.monotonic();
    for (const [name, work] of Object.entries(upkeep)) boundary.run(name, () => work(nowMs));
  };
  const stopTicking = clock.every(config.heartbeatInterval, tick);
  const stop = async (ending: Ending | 'repair'): Promise<void> => {
    if (ending === 'repair') {
      frontend.suspendClients(createRepairStatus(() => observation.renderMetrics()));
      // Damage is reported from inside a read, perhaps in the middle of the replica's turn.
      await breathe();
      if (!replica.stopping.aborted) await handOver(served.leaderTransfer, log);
      replica.abandon();
      frontend.suspendPeers();
      observation.replica.roleChanged(
        { state: 'follower', lead: null, term: replica.term },
        replica.memberId,
      );
    } else if (ending === 'killed') {
      replica.abandon();
      await frontend.close();
    } else {
      await frontend.drain();
      if (ending === 'alone') await handOver(served.leaderTransfer, log);
    }
    stopTicking();
    await closeParts(parts);
  };
  let stopped: Promise<void> | null = null;
  const stopOnce = (ending: Ending | 'repair'): Promise<void> => {
    stopped ??= stop(ending);
    return stopped;
  };
  logServing(options, frontend, replica);
  const serve = async (): Promise<void> => {
    await whenPeersKnown(replica, clock);
    await publish({ replica, clock }, parts.clusterVersion, config, frontend.advertisedUrls);
    if (stopped !== null) throw errors.stopped;
    logPublished(options, frontend, replica);
    frontend.serve({
      methods: served.methods,
      nameOf: served.nameOf,
      kv: served.services.kv,
      replica,
      observation,
      v2: parts.v2.api,
      debugVars: () => debugVars(replica),
      monotonic: () => systemClock.monotonic(),
      before: options.before ?? ((gate) => gate),
      onClient: options.onClient,
      isDamaged: options.isDamaged,
    });
    // The first leader decides the version of its cluster, for which others may be waiting.
    tick();
  };
  const mending = (damage: Error): Mending | null =>
    storage.engine instanceof LevelEngine
      ? new Mending(storage.engine, parts.donors, damage)
      : null;
  return { parts, replica, serve, mending, stop: stopOnce };
}

/** The settings that the member starts with, told in the log. */
async function foundSettings(
  { log, memory }: MemberOptions,
  given: Settings,
  { signal }: AbortController,
): Promise<Settings> {
  const memberInitialized = await Wal.exists(memory?.disk ?? systemDisk, effective(given).walDir);
  const config = memberInitialized
    ? given
    : await withInitialCluster(given, serviceResolver(signal), log);
  logLocalAddress(config, log);
  const fields = startFields(config, {
    memberInitialized,
    cpus: availableParallelism(),
    runtime: process.version,
    platform: process.platform,
    arch: process.arch,
  });
  log.info('starting an etcd server', fields);
  for (const flag of inertSettings(config)) {
    log.warn('setting has no effect in this server', { setting: flag });
  }
  if (memberInitialized && config.discoveryEndpoints.length > 0) {
    const ignored =
      'discovery token is ignored since cluster already initialized; valid logs are found';
    log.warn(ignored, { 'wal-dir': effective(config).walDir });
  }
  if (config.unsafeNoFsync) {
    log.warn('fsync is disabled; acknowledged writes can be lost when the machine fails');
  }
  return config;
}

function logServing({ config, log }: MemberOptions, frontend: Frontend, replica: Replica): void {
  log.info('now serving peer/client/metrics', {
    'local-member-id': hexId(replica.memberId),
    'initial-advertise-peer-urls': config.initialAdvertisePeerUrls,
    'listen-peer-urls': config.listenPeerUrls,
    'advertise-client-urls': frontend.advertisedUrls,
    'listen-client-urls': frontend.clientUrls,
    'listen-metrics-urls': config.listenMetricsUrls,
  });
}

function logPublished({ config, log }: MemberOptions, frontend: Frontend, replica: Replica): void {
  const clientUrls = frontend.advertisedUrls.join(' ');
  log.info('published local member to cluster through raft', {
    'local-member-id': hexId(replica.memberId),
    'local-member-attributes': `{Name:${config.name} ClientURLs:[${clientUrls}]}`,
    'cluster-id': hexId(replica.clusterId),
    'publish-timeout': `${effective(config).requestTimeoutMs / 1000}s`,
  });
}

/** So that the others need not wait for an election timeout. */
async function handOver(leaderTransfer: LeaderTransfer, log: Log): Promise<void> {
  try {
    await leaderTransfer.handOver();
  } catch (error) {
    if (!(error instanceof EtcdError)) throw error;
    log.warn('leadership transfer failed', { error: error.message });
  }
}

/**
 * Who founds the cluster, where the settings do not list them but say how to find out: the same
 * settings with --initial-cluster, and the token that goes into ids, filled in. For a member
 * without a log. Rejects with `BootstrapError`.
 */
async function withInitialCluster(
  config: Settings,
  resolver: SrvResolver,
  log: Log,
): Promise<Settings> {
  if (config.discoveryEndpoints.length > 0) {
    // etcd: a cluster of this member alone, until the discovery service names the others.
    const initialCluster = initialClusterFromName(config.name, config.initialAdvertisePeerUrls);
    return freeze({ ...config, initialCluster, initialClusterToken: config.discoveryToken });
  }
  if (config.discoverySrv === '') return config;
  return freeze({ ...config, initialCluster: await clusterFromSrv(config, resolver, log) });
}
