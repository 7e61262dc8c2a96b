/**
 * The cluster version, which the leader sets to the lowest server version of all members. It only
 * increases, except during a downgrade. This file also publishes the member's name and client URLs,
 * because both proposals have a v2 and a v3 form, and the members' versions decide which to use.
 *
 * etcd 3.4 crashes on the v3 form and etcd 3.7 on the v2 form, so the v2 form is used only while a
 * member may run 3.4. If the choice depends on a member that has not responded, we wait briefly and
 * then use the v3 form, so that a member that is down cannot keep the others from starting.
 */

import { must } from '../base/assert.ts';
import { EtcdError } from '../base/errors.ts';
import { orAborted } from '../base/signals.ts';
import { hexId, type MemberId } from '../base/types.ts';
import {
  clusterVersionText,
  compareMinor,
  MIN_CLUSTER_VERSION,
  oneMinorBelow,
  parseVersion,
  SERVER_VERSION,
  type Version,
} from '../base/version.ts';
import type { Log } from '../log/log.ts';
import type { PeerRequests, PeerVersions } from '../peer/client.ts';
import type { PeerAddress } from '../raft/peers.ts';
import {
  type CommandOf,
  encodeV2Attributes,
  encodeV2ClusterVersion,
} from '../replica/apply/entry.ts';
import type { Replica } from '../replica/replica.ts';
import { fetchVersions } from './peer-versions.ts';

interface ClusterVersionDeps {
  readonly replica: Pick<
    Replica,
    | 'memberId'
    | 'isLeader'
    | 'term'
    | 'view'
    | 'propose'
    | 'proposeEncoded'
    | 'commit'
    | 'whenApplied'
  >;
  readonly peers: Pick<PeerRequests, 'version'>;
  /** The peers that a joining member knows before it has applied their membership entries. */
  readonly remotes: readonly PeerAddress[];
  readonly requestTimeoutMs: number;
  readonly monotonic: () => number;
  readonly log: Log;
}

type RequestForm = 'v2' | 'v3';

/** How often the leader polls the members' versions, as in etcd. */
const MONITOR_MS = 4000;
/** The delay before the leader polls again when it could not choose a request form. */
const RETRY_MS = 200;
/** How long to wait for a member that might run etcd 3.4, both per request and since startup. */
const VERSION_WAIT_MS = 1000;
const LOCAL_VERSION = must(parseVersion(SERVER_VERSION), 'the local version is valid');
/** The first version that understands the v3 request form. */
const V3_SINCE: Version = { major: 3, minor: 5, patch: 0 };

/** The first etcd version that records a storage version in its database. */
const STORAGE_SINCE: Version = { major: 3, minor: 6, patch: 0 };

export interface ReportedVersions {
  /** Each member's server version (`null` if unknown), plus `cluster` if v2 data pins it. */
  readonly servers: readonly (Version | null)[];
  /** The local cluster version, else the highest that a peer reports; `null` if undecided. */
  readonly cluster: Version | null;
}

/** Returns the request form, or `null` if it depends on members that did not respond. */
export function formFor({ servers, cluster }: ReportedVersions): RequestForm | null {
  if (cluster !== null && compareMinor(cluster, V3_SINCE) >= 0) return 'v3';
  if (servers.some((server) => server !== null && compareMinor(server, V3_SINCE) < 0)) return 'v2';
  if (!servers.includes(null)) return 'v3';
  const isUndecided = cluster === null || clusterVersionText(cluster) === MIN_CLUSTER_VERSION;
  return isUndecided ? null : 'v2';
}

/** Returns the cluster version to set, or `null` to keep the current one. */
export function versionFor({ servers, cluster }: ReportedVersions): Version | null {
  const lowest = lowestOf(servers);
  if (cluster === null) return lowest ?? parseVersion(MIN_CLUSTER_VERSION);
  if (lowest === null || lowest.major !== cluster.major) return null;
  return compareMinor(cluster, lowest) < 0 ? lowest : null;
}

/**
 * Replaces `versionFor` during a downgrade. The target must be one minor version below both the
 * cluster version and the lowest server version. If not, returns the one that conflicts.
 */
export function downgradedVersionFor(
  { servers, cluster }: ReportedVersions,
  target: string,
): Downgraded {
  const lowest = lowestOf(servers);
  if (cluster === null || lowest === null) return { version: null };
  if (target === clusterVersionText(cluster)) return { version: null };
  for (const [name, from] of [
    ['cluster-version', cluster],
    ['minimal-server-version', lowest],
  ] as const) {
    if (target !== clusterVersionText(oneMinorBelow(from))) return { name, from };
  }
  return { version: parseVersion(target) };
}

type Downgraded =
  | { readonly version: Version | null }
  | { readonly name: 'cluster-version' | 'minimal-server-version'; readonly from: Version };

function lowestOf(servers: readonly (Version | null)[]): Version | null {
  let lowest = LOCAL_VERSION;
  for (const server of servers) {
    if (server === null) return null;
    if (compareMinor(server, lowest) < 0) lowest = server;
  }
  return lowest;
}

function highestOf(versions: readonly (Version | null)[]): Version | null {
  return versions.reduce((highest, version) => {
    if (highest === null || version === null) return highest ?? version;
    return compareMinor(highest, version) < 0 ? version : highest;
  }, null);
}

export class ClusterVersion {
  readonly #deps: ClusterVersionDeps;
  readonly #startedMs: number;
  /** The term of the last poll. `#polledMs` is its time. */
  #polledTerm = -1;
  #polledMs = 0;
  #deciding: Promise<void> | null = null;
  /** The cluster version that `#logChange` last saw. */
  #applied = '';

  constructor(deps: ClusterVersionDeps) {
    this.#deps = deps;
    this.#startedMs = deps.monotonic();
  }

  /**
   * Called on every tick. The leader runs `decide` once it has applied an entry of its term, and
   * then every four seconds. An `EtcdError` is logged; any other error rejects.
   */
  async tick(now: number): Promise<void> {
    const { replica, log } = this.#deps;
    this.#logChange();
    const { term } = replica;
    if (this.#deciding !== null || !replica.isLeader || replica.view().appliedTerm !== term) return;
    if (term === this.#polledTerm && now - this.#polledMs < MONITOR_MS) return;
    this.#polledTerm = term;
    this.#polledMs = now;
    try {
      await this.decide();
    } catch (error) {
      if (!(error instanceof EtcdError)) throw error;
      log.warn('failed to update cluster version', { error: error.message });
    }
  }

  /** Logs a version change as etcd does. Test tools for 3.4 wait for "enabled capabilities". */
  #logChange(): void {
    const { replica, log } = this.#deps;
    const applied = replica.view().clusterVersion;
    if (applied === this.#applied) return;
    const before = parseVersion(this.#applied);
    const version = parseVersion(applied);
    const storage = this.#applied;
    this.#applied = applied;
    if (version === null) return;
    const to = { 'cluster-version': minorText(version) };
    if (before === null) this.#logDowngrade();
    if (before === null) log.info('set initial cluster version', to);
    else log.info('updated cluster version', { from: minorText(before), to: minorText(version) });
    log.info('enabled capabilities for version', to);
    const isVersioned = before !== null && compareMinor(before, STORAGE_SINCE) >= 0;
    if (isVersioned && compareMinor(version, STORAGE_SINCE) >= 0)
      this.#logStorage(storage, applied);
  }

  #logDowngrade(): void {
    const { enabled, targetVersion } = this.#deps.replica.view().downgradeInfo;
    if (!enabled) return;
    this.#deps.log.info('cluster is downgrading to target version', {
      'target-cluster-version': targetVersion,
      'current-server-version': SERVER_VERSION,
    });
  }

  /** Logs the change of the storage version, which follows the cluster version. */
  #logStorage(from: string, to: string): void {
    const { replica, log } = this.#deps;
    log.info('cluster version differs from storage version.', {
      'cluster-version': to,
      'storage-version': from,
    });
    log.info('updated storage version', { 'new-storage-version': to });
    const { enabled, targetVersion } = replica.view().downgradeInfo;
    if (!enabled) return;
    log.info('The server is ready to downgrade', {
      'target-version': targetVersion,
      'server-version': SERVER_VERSION,
    });
  }

  /**
   * Proposes a new cluster version if one is due. Rejects as `propose` does. Concurrent callers
   * share one attempt, because a sole member calls this at startup as well as from `tick`.
   */
  decide(): Promise<void> {
    this.#deciding ??= this.#decide().finally(() => {
      this.#deciding = null;
    });
    return this.#deciding;
  }

  async #decide(): Promise<void> {
    const { replica, log } = this.#deps;
    const isUndecided = replica.view().clusterVersion === '';
    const timeoutMs = isUndecided ? VERSION_WAIT_MS : this.#deps.requestTimeoutMs;
    const reported = await this.#pollVersions(timeoutMs);
    const version = this.#nextVersion(reported);
    if (version === null || !replica.isLeader) return;
    const form = this.#formNow(reported);
    if (form === null) {
      this.#polledMs -= MONITOR_MS - RETRY_MS;
      return;
    }
    const ver = clusterVersionText(version);
    const to = minorText(version);
    const api = `using ${form} API`;
    if (reported.cluster === null) {
      log.info(`setting up initial cluster version ${api}`, { 'cluster-version': to });
    } else {
      const from = minorText(reported.cluster);
      log.info(`updating cluster version ${api}`, { from, to });
    }
    if (form === 'v3') await replica.propose('clusterVersionSet', { ver });
    else await replica.proposeEncoded('normal', (id) => encodeV2ClusterVersion(id, ver));
    log.info('cluster version is updated', { 'cluster-version': to });
  }

  #nextVersion(reported: ReportedVersions): Version | null {
    const { replica, log } = this.#deps;
    const { enabled, targetVersion } = replica.view().downgradeInfo;
    if (!enabled || reported.cluster === null) return versionFor(reported);
    const due = downgradedVersionFor(reported, targetVersion);
    if ('version' in due) return due.version;
    log.error(`Cannot downgrade from ${due.name} to downgrade-target`, {
      'downgrade-target': targetVersion,
      [due.name]: versionText(due.from),
    });
    log.error('Failed to monitor cluster version', { error: 'invalid downgrade target' });
    return null;
  }

  /**
   * Returns the request form for `publish`, or `null` if it is not known yet. Waits up to a second
   * for each URL of an unresponsive member.
   */
  async publishForm(): Promise<RequestForm | null> {
    const { replica } = this.#deps;
    // A cluster version of 3.5 or later settles the form, so no peer needs to be polled.
    const known = { servers: [], cluster: parseVersion(replica.view().clusterVersion) };
    const isKnown = known.cluster !== null && compareMinor(known.cluster, V3_SINCE) >= 0;
    // Until the WAL is replayed, the member table may be empty and so hide a 3.4 member.
    if (!isKnown) await replica.whenApplied(replica.commit);
    return this.#formNow(isKnown ? known : await this.#pollVersions(VERSION_WAIT_MS));
  }

  /** Proposes this member's name and client URLs. Rejects as `propose` does. */
  async publish(
    form: RequestForm,
    memberAttributes: CommandOf<'clusterMemberAttrSet'>['memberAttributes'],
  ): Promise<void> {
    const { replica } = this.#deps;
    const value = { memberId: replica.memberId, memberAttributes };
    if (form === 'v3') await replica.propose('clusterMemberAttrSet', value);
    else await replica.proposeEncoded('normal', (id) => encodeV2Attributes(id, value));
  }

  #formNow(reported: ReportedVersions): RequestForm | null {
    const keepsWaiting = this.#deps.monotonic() - this.#startedMs < VERSION_WAIT_MS;
    return formFor(reported) ?? (keepsWaiting ? null : 'v3');
  }

  async memberVersions(): Promise<readonly MemberVersion[]> {
    const { replica, requestTimeoutMs } = this.#deps;
    const fetchVersion = async (member: PeerAddress): Promise<MemberVersion> => {
      const response = await this.#fetchVersions(member, requestTimeoutMs);
      return { id: member.id, server: response?.server ?? null };
    };
    const others = await Promise.all(this.#others().map(fetchVersion));
    return [{ id: replica.memberId, server: SERVER_VERSION }, ...others];
  }

  async #pollVersions(timeoutMs: number): Promise<ReportedVersions> {
    const { replica, log } = this.#deps;
    const own = parseVersion(replica.view().clusterVersion);
    const responses = await Promise.all(
      this.#others().map((member) => this.#fetchVersions(member, timeoutMs)),
    );
    const servers = responses.map((response) =>
      response === null ? null : parseVersion(response.server),
    );
    // A joining member has not applied a cluster version yet, so it takes the highest reported.
    const cluster =
      own ?? highestOf(responses.map((response) => parseVersion(response?.cluster ?? '')));
    const higher = servers.find(
      (server) => server !== null && compareMinor(LOCAL_VERSION, server) < 0,
    );
    if (higher !== undefined && replica.isLeader) {
      log.warn('leader found higher-versioned member', { 'local-member-version': SERVER_VERSION });
    }
    if (cluster !== null && this.#isPinnedByV2Data(cluster, responses)) servers.push(cluster);
    return { servers: [LOCAL_VERSION, ...servers], cluster };
  }

  /**
   * Whether the cluster version must stay at 3.4 or 3.5 because there is v2 data. etcd 3.6 and
   * later cannot read that data, and 3.4 and 3.5 refuse a cluster version above their own. False if
   * a Go member already runs 3.6 or later.
   */
  #isPinnedByV2Data(cluster: Version, responses: readonly (PeerVersions | null)[]): boolean {
    const { replica } = this.#deps;
    const servesV2 = (version: string): boolean => /^3\.[45]\./.test(version);
    const known = responses.filter((response) => response !== null);
    const hasNewerGo = known.some((one) => one.jointChanges !== true && !servesV2(one.server));
    if (!servesV2(clusterVersionText(cluster)) || hasNewerGo) return false;
    if (replica.view().v2?.hasData === true) return true;
    // A starting member may not have applied the v2 entries yet, so it trusts its peers' reports.
    return !replica.isLeader && known.some(({ v2Store }) => v2Store === 'data');
  }

  #others(): readonly PeerAddress[] {
    const { replica, remotes } = this.#deps;
    const { members } = replica.view();
    const known = members.list();
    const ids = new Set(known.map(({ id }) => id));
    const unknown = remotes.filter(({ id }) => !ids.has(id) && !members.isRemoved(id));
    return [...known, ...unknown].filter(({ id }) => id !== replica.memberId);
  }

  async #fetchVersions(peer: PeerAddress, timeoutMs: number): Promise<PeerVersions | null> {
    const { peers, log } = this.#deps;
    const response = await fetchVersions(peers, peer, timeoutMs);
    if (typeof response !== 'string') return response;
    log.warn('failed to get version', { 'remote-member-id': hexId(peer.id), error: response });
    return null;
  }
}

function versionText({ major, minor, patch }: Version): string {
  return `${major}.${minor}.${patch}`;
}

function minorText({ major, minor }: Version): string {
  return `${major}.${minor}`;
}

interface MemberVersion {
  readonly id: MemberId;
  /** The server version that the member reported; `null` if it did not respond. */
  readonly server: string | null;
}

/**
 * Finishes a downgrade once `versions` shows that all members run the target version. Does nothing
 * unless this member is the leader and a downgrade is enabled. Rejects as soon as `signal` aborts.
 */
export async function finishDowngrade(
  replica: Pick<Replica, 'isLeader' | 'propose' | 'view'>,
  versions: () => Promise<readonly MemberVersion[]>,
  log: Log,
  signal: AbortSignal,
): Promise<void> {
  const { downgradeInfo } = replica.view();
  const { enabled, targetVersion } = downgradeInfo;
  if (!replica.isLeader || !enabled) return;
  const target = parseVersion(targetVersion);
  const reported = await orAborted(versions(), signal);
  // The downgrade may have been cancelled meanwhile, and another one enabled.
  if (!replica.isLeader || replica.view().downgradeInfo !== downgradeInfo) return;
  for (const { id, server } of reported) {
    const version = server === null ? null : parseVersion(server);
    if (target === null || version === null) return;
    if (compareMinor(version, target) === 0) continue;
    log.warn('remotes server has mismatching etcd version', {
      'remote-member-id': hexId(id),
      'current-server-version': clusterVersionText(version),
      'target-version': clusterVersionText(target),
    });
    return;
  }
  log.info('the cluster has been downgraded', { 'cluster-version': targetVersion });
  try {
    await orAborted(replica.propose('downgradeInfoSet', { enabled: false, ver: '' }), signal);
  } catch (error) {
    if (!(error instanceof EtcdError)) throw error;
    log.warn('failed to cancel downgrade', { error: error.message });
  }
}
