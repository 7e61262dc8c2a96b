/**
 * Maintains the cluster version, which the leader sets to the lowest server version of all members.
 * The cluster version only increases, except during a downgrade. This file also publishes the
 * member's name and client URLs, because both proposals have the same problem: each can be encoded
 * as a v2 request or as a v3 request. This encoding is called the request form here, and the
 * versions of the members decide which form to use.
 *
 * etcd 3.4 crashes when it applies the v3 form, and etcd 3.7 crashes on the v2 form, so the v2 form
 * is used only while some member may run 3.4. If the choice depends on a member that has not
 * reported its version, this member waits briefly and then uses the v3 form. Otherwise a member
 * that is down would keep the others from starting.
 */

import { must } from '../base/assert.ts';
import { EtcdError } from '../base/errors.ts';
import { orAborted } from '../base/signals.ts';
import { hexId, type MemberId } from '../base/types.ts';
import {
  clusterVersionText,
  compareMinor,
  isBefore,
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
import type { ReplicaReads, ReplicaWrites } from '../replica/roles.ts';
import { fetchVersions } from './peer-versions.ts';

interface ClusterVersionDeps {
  readonly replica: Pick<
    ReplicaReads & ReplicaWrites,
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
  /**
   * The peers that this member learned about when it joined the cluster. They are needed until it
   * has applied the log entries that add them to its own member list.
   */
  readonly remotes: readonly PeerAddress[];
  readonly requestTimeoutMs: number;
  readonly monotonic: () => number;
  readonly log: Log;
}

type RequestForm = 'v2' | 'v3';

/** How often the leader polls the members' versions, as in etcd. */
const MONITOR_MS = 4000;
/**
 * The leader proposes the cluster version as a v2 request if some member runs etcd 3.4, and
 * otherwise as a v3 request. If it cannot tell which to use because a member did not report its
 * version, it polls the members again after this time.
 */
const RETRY_MS = 200;
/**
 * How long to wait for the version of a member that might run etcd 3.4. If one does, the cluster
 * version and each member's name and client URLs must be proposed as v2 requests. The value is used
 * in two ways:
 * - It is the timeout for asking a peer for its version, before this member publishes its name and
 *   before the first cluster version is set.
 * - This long after startup, this member stops waiting for unresponsive peers, and uses v3
 *   requests.
 */
const VERSION_WAIT_MS = 1000;
const LOCAL_VERSION = must(parseVersion(SERVER_VERSION), 'the local version is valid');
/**
 * The first etcd version that can apply the v3 encoding of the proposals that set the cluster
 * version and a member's name and client URLs.
 */
const V3_SINCE: Version = { major: 3, minor: 5, patch: 0 };

/** The first etcd version that records a storage version in its database. */
const STORAGE_SINCE: Version = { major: 3, minor: 6, patch: 0 };

export interface ReportedVersions {
  /**
   * Each member's server version, or `null` for a member whose version is unknown. If the cluster
   * version must not rise because the cluster has v2 data, the current cluster version is added to
   * this list, so that the lowest version in the list does not exceed it.
   */
  readonly servers: readonly (Version | null)[];
  /**
   * The cluster version that this member has applied or, if it has applied none, the highest one
   * that a peer reports. `null` if neither this member nor a peer knows of a cluster version.
   */
  readonly cluster: Version | null;
}

/**
 * Returns whether to encode a proposal of the cluster version, or of a member's name and client
 * URLs, as a v2 request (which etcd 3.4 needs) or as a v3 request. Returns `null` if that cannot be
 * decided yet, because a member that did not report its version might run etcd 3.4.
 */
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
 * Returns the cluster version to set while a downgrade to `target` is enabled, or a `version` of
 * `null` to keep the current one. The target must be exactly one minor version below both the
 * cluster version and the lowest server version. If it is not, the result instead names the version
 * that conflicts with the target, for the error log.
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
  /**
   * The Raft term in which this member, as leader, last polled the members' versions. `#polledMs`
   * is the time of that poll.
   */
  #polledTerm = -1;
  #polledMs = 0;
  #deciding: Promise<void> | null = null;
  /**
   * The cluster version that was last logged, so that a change of the applied one can be detected.
   */
  #applied = '';

  constructor(deps: ClusterVersionDeps) {
    this.#deps = deps;
    this.#startedMs = deps.monotonic();
  }

  /**
   * Keeps the cluster version up to date, and is called on every tick. The leader polls the
   * members' versions and proposes a new cluster version if they call for one. It does so as soon
   * as it has applied an entry of its own term, and then every four seconds. An `EtcdError`, such
   * as a timeout of the proposal, is only logged. Any other error rejects the returned promise.
   */
  tick(now: number): Promise<void> | undefined {
    const { replica, log } = this.#deps;
    this.#logChange();
    const { term } = replica;
    if (this.#deciding !== null || !replica.isLeader || replica.view().appliedTerm !== term) return;
    if (term === this.#polledTerm && now - this.#polledMs < MONITOR_MS) return;
    this.#polledTerm = term;
    this.#polledMs = now;
    return this.decide().catch((error: unknown) => {
      if (!(error instanceof EtcdError)) throw error;
      log.warn('failed to update cluster version', { error: error.message });
    });
  }

  /**
   * Logs a change of the applied cluster version with etcd's messages. The wording matters: test
   * tools written for etcd 3.4 wait for the line "enabled capabilities" in the log.
   */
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

  /**
   * Writes the lines that etcd 3.6 and later log when they update their storage version (the
   * version of the database schema) to match a new cluster version.
   */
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
   * Polls the members' versions, and proposes a new cluster version if they call for one. Rejects
   * if the proposal fails, for example on a timeout. Concurrent callers share one attempt. A
   * single-member cluster calls this at startup as well as periodically, and would otherwise
   * propose the same version twice.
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
   * Returns whether `publish` must encode this member's name and client URLs as a v2 request (which
   * etcd 3.4 needs) or as a v3 request, or `null` if that is not known yet and the caller should
   * ask again. This may poll the peers for their versions, which takes up to a second for each peer
   * URL of an unresponsive member.
   */
  async publishForm(): Promise<RequestForm | null> {
    const { replica } = this.#deps;
    // Only etcd 3.4 needs the proposal to be encoded as a v2 request. With a cluster version of 3.5
    // or later, no member runs 3.4, so a v3 request is safe and no peer needs to be polled.
    const known = { servers: [], cluster: parseVersion(replica.view().clusterVersion) };
    const isKnown = known.cluster !== null && compareMinor(known.cluster, V3_SINCE) >= 0;
    // Wait until the committed entries in the WAL have been applied. Before that, the member list
    // may be empty, and the poll would miss a member that runs etcd 3.4.
    if (!isKnown) await replica.whenApplied(replica.commit);
    return this.#formNow(isKnown ? known : await this.#pollVersions(VERSION_WAIT_MS));
  }

  /**
   * Proposes this member's name and client URLs, encoded as a v2 or a v3 request according to
   * `form`. Resolves once this member has applied the entry, and rejects if the proposal fails or
   * times out.
   */
  async publish(
    form: RequestForm,
    memberAttributes: CommandOf<'clusterMemberAttrSet'>['memberAttributes'],
  ): Promise<void> {
    const { replica } = this.#deps;
    const value = { memberId: replica.memberId, memberAttributes };
    if (form === 'v3') await replica.propose('clusterMemberAttrSet', value);
    else await replica.proposeEncoded('normal', (id) => encodeV2Attributes(id, value));
  }

  /**
   * Whether entries must suit etcd 3.4, or `null` if that depends on a member that does not
   * respond. A new cluster has no meaningful version until all its members have run, so the peers
   * are asked.
   */
  async needsEtcd34Entries(): Promise<boolean | null> {
    const { clusterVersion } = this.#deps.replica.view();
    if (!isBefore(clusterVersion, 4)) return isBefore(clusterVersion, 5);
    const form = formFor(await this.#pollVersions(VERSION_WAIT_MS));
    return form === null ? null : form === 'v2';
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
    // A member that is joining has not applied a cluster version yet, so it uses the highest
    // cluster version that its peers report.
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
   * Whether the cluster version must stay at 3.4 or 3.5 because the cluster has v2 data. Only etcd
   * 3.4 and 3.5 can read that data, and they refuse a cluster version above their own, so raising
   * the version would leave no release of Go's etcd that could take over the data. Returns false if
   * some member already runs Go's etcd 3.6 or later.
   */
  #isPinnedByV2Data(cluster: Version, responses: readonly (PeerVersions | null)[]): boolean {
    const { replica } = this.#deps;
    const servesV2 = (version: string): boolean => /^3\.[45]\./.test(version);
    const known = responses.filter((response) => response !== null);
    const hasNewerGo = known.some((one) => one.jointChanges !== true && !servesV2(one.server));
    if (!servesV2(clusterVersionText(cluster)) || hasNewerGo) return false;
    if (replica.view().v2?.hasData === true) return true;
    // A follower that has just started may not have applied the entries with the v2 data yet, so it
    // also counts v2 data that its peers report in their version responses.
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
 * Finishes a downgrade: once `versions` shows that all members run the target version, proposes the
 * entry that disables the downgrade. Does nothing unless this member is the leader and a downgrade
 * is enabled. Rejects as soon as `signal` is aborted.
 */
export async function finishDowngrade(
  replica: Pick<ReplicaWrites, 'isLeader' | 'propose' | 'view'>,
  versions: () => Promise<readonly MemberVersion[]>,
  log: Log,
  signal: AbortSignal,
): Promise<void> {
  const { downgradeInfo } = replica.view();
  const { enabled, targetVersion } = downgradeInfo;
  if (!replica.isLeader || !enabled) return;
  const target = parseVersion(targetVersion);
  const reported = await orAborted(versions(), signal);
  // While the versions were being fetched, this member may have lost the leadership, or the
  // downgrade may have been cancelled and a new one enabled. A new downgrade must not be finished
  // on the basis of versions that were fetched for the old one.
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
