/**
 * Starts a member for the server program or the test kit, by calling `assembleMember` with the
 * operating system's network and, unless the member is in memory, its disk.
 */

import { availableParallelism } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import type { Boundary } from '../base/boundary.ts';
import type { Disk, StartupObserver } from '../base/ports.ts';
import type { ClientRuntime } from '../client/runtime.ts';
import { clusterFromSrv, type SrvResolver } from '../cluster/srv-records.ts';
import type { Settings } from '../config/flags.ts';
import { inertSettings } from '../config/flags.ts';
import { effective, logLocalAddress, startFields } from '../config/start.ts';
import { freeze, initialClusterFromName } from '../config/validate.ts';
import type { Log } from '../log/log.ts';
import { systemClock, yieldToLoop } from '../platform/clock.ts';
import { systemDisk } from '../platform/disk.ts';
import { serviceResolver } from '../platform/hosts.ts';
import { systemRandom } from '../platform/random.ts';
import { Wal } from '../wal/wal.ts';
import { type AssembledMember, assembleMember } from './assembly.ts';
import { openAuth } from './auth-providers.ts';
import { DamageBoundary } from './damage-boundary.ts';
import { diskDirectory, memoryDirectory } from './directory.ts';
import { type Frontend, openFrontend } from './frontend.ts';
import type { MemoryDataDir } from './memory-data-dir.ts';
import { type NetworkOptions, systemNetwork } from './network.ts';
import { Observation } from './observation/observation.ts';
import type { DataDirectory, MemberPorts } from './ports.ts';
import { MemberResources } from './resources.ts';
import { openSecurity, type Security } from './security.ts';
import type { StopMode } from './supervisor.ts';

interface MemberOptions extends NetworkOptions {
  /** The storage of an in-memory member; `null` to use the data directory. */
  readonly memory: MemoryDataDir | null;
  /**
   * Opens the client connections with which `--ext-join` changes the cluster's membership. By
   * default they use grpc-js.
   */
  readonly openChannel?: ClientRuntime['openChannel'];
  /** Wraps the replica's disk, so that tests can inject faults. */
  readonly wrapDisk?: (disk: Disk) => Disk;
  readonly startup?: StartupObserver;
  /** Called during `start`, when the member serves its peers and begins to wait for a quorum. */
  readonly onRunning?: (member: Member) => void;
  /**
   * Lets the member delay the events of busy watches briefly under load, so that several are sent
   * in one response. Must be off if a test can pause the clock, because delayed events would then
   * never be sent.
   */
  readonly pacesWatches?: boolean;
  /**
   * If set, time during which the process did not run does not count against leases. Must be off if
   * a test pauses the member or skips time, which would look like such a stall.
   */
  readonly toleratesStalls?: boolean;
  /**
   * Lets the member seek a new leader before the election timeout when the current one refuses
   * connections. Even if this is set, `--ext-disable-fast-failover`, `--pre-vote=false` and
   * `--ext-behave-as 3.7` each turn that off.
   */
  readonly failsOverFast?: boolean;
  /**
   * Set when all initial members of a new cluster start together with empty storage. The member
   * then neither asks its peers whether it was bootstrapped before, nor compares its data with
   * theirs.
   */
  readonly bootstrapsTogether?: boolean;
  /**
   * Called when a disk failure or a bug has stopped the replica. The caller that started the member
   * should then close it.
   */
  readonly onFatal: (error: unknown) => void;
  /**
   * Called when this member was removed from the cluster. The caller that started the member should
   * then close it.
   */
  readonly onRemoved: () => void;
}

/** A member that has bound its listeners, but has not opened its backend or WAL yet. */
export interface OpenedMember {
  /** The listen URLs, with port 0 replaced by the assigned port. */
  readonly clientUrls: readonly string[];
  readonly peerUrls: readonly string[];
  /**
   * Resolves when the member has published its client URLs and can serve writes, which requires a
   * quorum. If the start fails, the listeners are closed.
   */
  start(config: Settings): Promise<Member>;
  close(): Promise<void>;
}

export interface Member extends AssembledMember {
  /** The listen URLs, with port 0 replaced by the assigned port. */
  readonly clientUrls: readonly string[];
  readonly peerUrls: readonly string[];
  /** Stops the listeners from keeping the process alive. */
  unref(): void;
  /** Simulates a network outage for clients, or ends it. Peers are not affected. */
  severClients(isSevered: boolean): void;
  /** Stops accepting client connections and calls. Open streams continue. */
  refuseClients(): void;
}

export type { StopMode };

export async function openMember(options: MemberOptions): Promise<OpenedMember> {
  const { config, log } = options;
  const boundary = new DamageBoundary(log);
  const security = openSecurity(config, { log, boundary, inMemory: options.memory !== null });
  const frontend = await openListeners(options, security, boundary);
  const stopping = new AbortController();
  return {
    clientUrls: frontend.clientUrls,
    peerUrls: frontend.peerUrls,
    start: (final) =>
      start({ ...options, config: final }, { frontend, security, boundary, stopping }),
    close() {
      stopping.abort();
      return frontend.close();
    },
  };
}

/** What a member has before it starts. */
interface Bound {
  readonly frontend: Frontend;
  readonly security: Security;
  readonly boundary: Boundary;
  readonly stopping: AbortController;
}

async function start(options: MemberOptions, bound: Bound): Promise<Member> {
  const { log, bootstrapsTogether = false, onFatal, onRemoved } = options;
  const { frontend, stopping } = bound;
  const { config, ports } = await systemPorts(options, bound).catch(async (error: unknown) => {
    // `assembleMember` has not taken the listeners over yet.
    const resources = new MemberResources(options.config, log);
    resources.stack.defer(() => frontend.close());
    await resources.closeAfterFailure();
    throw error;
  });
  const { clientUrls, peerUrls, unref, severClients, refuseClients } = frontend;
  const listening = (member: AssembledMember): Member =>
    Object.assign(member, { clientUrls, peerUrls, unref, severClients, refuseClients });
  const member = await assembleMember({
    config: bootstrapsTogether ? { ...config, extSkipDataCheck: true } : config,
    ports,
    bootstrapsTogether,
    stopping,
    onRunning: (running) => options.onRunning?.(listening(running)),
    onFatal,
    onRemoved,
  });
  return listening(member);
}

/** Completes the settings by discovery, and creates the ports for them. */
async function systemPorts(
  given: MemberOptions,
  { frontend, security, boundary, stopping }: Bound,
): Promise<{ config: Settings; ports: MemberPorts }> {
  const config = await resolveSettings(given, stopping.signal);
  const options = { ...given, config };
  const { clock, log, openChannel } = options;
  // The code for `--ext-join` is imported only when needed, because it uses the etcd client, which
  // is slow to load.
  const join = config.extJoin.length > 0 ? await import('./join/open-joiner.ts') : undefined;
  const observation = new Observation(config, log, boundary, security.certificateFiles());
  const ports: MemberPorts = {
    clock,
    random: systemRandom,
    yieldToLoop,
    directory: directoryOf(options),
    network: systemNetwork(options, { frontend, security, boundary, observation }),
    openAuth: () => openAuth(config, clock, log),
    heapBytes: getHeapStatistics().heap_size_limit,
    log,
    boundary,
    observation,
    socketClock: systemClock,
    pacesWatches: options.pacesWatches ?? false,
    toleratesStalls: options.toleratesStalls,
    failsOverFast: options.failsOverFast,
    openJoiner: join && ((parts) => join.systemJoiner(parts, frontend, security, openChannel)),
    startup: options.startup,
  };
  return { config, ports };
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
    // `openFrontend` has closed its listeners, so this only logs the shutdown.
    await new MemberResources(config, log).close();
    throw error;
  }
}

export async function startMember(options: MemberOptions): Promise<Member> {
  const opened = await openMember(options);
  return opened.start(options.config);
}

function directoryOf({
  config,
  log,
  memory,
  startup,
  wrapDisk = (disk) => disk,
}: MemberOptions): DataDirectory {
  const directory =
    memory === null ? diskDirectory(config, log, startup) : memoryDirectory(config, memory);
  return {
    ...directory,
    async open(onDamage) {
      const disk = wrapDisk(directory.disk);
      return { ...(await directory.open(onDamage)), disk };
    },
  };
}

async function resolveSettings(
  { config: given, log, memory }: MemberOptions,
  signal: AbortSignal,
): Promise<Settings> {
  const memberInitialized = await Wal.exists(memory?.disk ?? systemDisk, effective(given).walDir);
  const config =
    memberInitialized || given.extJoin.length > 0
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

/**
 * Fills in `--initial-cluster` for a member that has no WAL and uses DNS or v3 discovery. With v3
 * discovery it also sets the cluster token, from which the member and cluster IDs are derived.
 * Rejects with a `BootstrapError` if the DNS discovery fails.
 */
async function withInitialCluster(
  config: Settings,
  resolver: SrvResolver,
  log: Log,
): Promise<Settings> {
  if (config.discoveryEndpoints.length > 0) {
    // As in etcd, the cluster lists only this member until discovery finds the others.
    const initialCluster = initialClusterFromName(config.name, config.initialAdvertisePeerUrls);
    return freeze({ ...config, initialCluster, initialClusterToken: config.discoveryToken });
  }
  if (config.discoverySrv === '') return config;
  return freeze({ ...config, initialCluster: await clusterFromSrv(config, resolver, log) });
}
