/** A member of the program or the test kit: `assembleMember` with the ports of this machine. */

import { availableParallelism } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import type { Boundary } from '../base/boundary.ts';
import type { Disk } from '../base/ports.ts';
import { clusterFromSrv, type SrvResolver } from '../cluster/srv-records.ts';
import type { Settings } from '../config/flags.ts';
import { inertSettings } from '../config/flags.ts';
import { effective, logLocalAddress, startFields } from '../config/start.ts';
import { freeze, initialClusterFromName } from '../config/validate.ts';
import type { Log } from '../log/log.ts';
import { breathe } from '../platform/clock.ts';
import { systemDisk } from '../platform/disk.ts';
import { serviceResolver } from '../platform/hosts.ts';
import { systemRandom } from '../platform/random.ts';
import { Wal } from '../wal/wal.ts';
import { type AssembledMember, assembleMember, closing } from './assembly.ts';
import { DamageBoundary } from './damage-boundary.ts';
import { diskDirectory, memoryDirectory } from './directory.ts';
import { type Frontend, openFrontend } from './frontend.ts';
import { type NetworkOptions, systemNetwork } from './network.ts';
import { Observation } from './observation.ts';
import type { DataDirectory } from './ports.ts';
import { openSecurity, type Security } from './security.ts';
import { type MemoryFolder, openAuth } from './storage.ts';
import type { Ending } from './supervisor.ts';

export interface MemberOptions extends NetworkOptions {
  /** Where a member in memory keeps its state; `null`: in its data folder. */
  readonly memory: MemoryFolder | null;
  /** What stands between this member's replica and its disk; mostly nothing. */
  readonly over?: (disk: Disk) => Disk;
  /** Called during `start`, when the member serves its peers and begins to wait for a quorum. */
  readonly onRunning?: (member: Member) => void;
  /** See `WatchPacer`. Not where the clock may be paused. */
  readonly pacesWatches?: boolean;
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

export interface Member extends AssembledMember {
  /** As listened on, with the ports that were chosen for port 0. */
  readonly clientUrls: readonly string[];
  readonly peerUrls: readonly string[];
  /** From now on it does not keep Node alive. */
  unref(): void;
  /** Clients, and nobody else, find the network down, or up again. */
  severClients(isSevered: boolean): void;
}

export type { Ending };

export async function openMember(options: MemberOptions): Promise<OpenedMember> {
  const { clock, log } = options;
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
      const given = { ...options, config: found };
      const { clientUrls, peerUrls, unref, severClients } = frontend;
      const listening = (member: AssembledMember): Member =>
        Object.assign(member, { clientUrls, peerUrls, unref, severClients });
      const member = await assembleMember({
        config: found,
        clock,
        random: systemRandom,
        breathe,
        directory: directoryOf(given),
        network: systemNetwork(given, { frontend, security, boundary, observation }),
        openAuth: () => openAuth(found, clock, log),
        heapBytes: getHeapStatistics().heap_size_limit,
        log,
        boundary,
        observation,
        foundsTogether: options.foundsTogether ?? false,
        pacesWatches: options.pacesWatches ?? false,
        stopping,
        onRunning: (running) => options.onRunning?.(listening(running)),
        onFatal: options.onFatal,
        onRemoved: options.onRemoved,
      });
      return listening(member);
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

export async function startMember(options: MemberOptions): Promise<Member> {
  const opened = await openMember(options);
  return opened.start(options.config);
}

function directoryOf({ config, log, memory, over = (disk) => disk }: MemberOptions): DataDirectory {
  const directory = memory === null ? diskDirectory(config, log) : memoryDirectory(config, memory);
  return {
    ...directory,
    async open(onDamage) {
      const folder = await directory.open(onDamage);
      return { ...folder, disk: over(folder.disk) };
    },
  };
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
