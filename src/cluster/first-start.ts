/**
 * Decides how a member without a WAL starts: by bootstrapping a new cluster, or by joining an
 * existing cluster to which it was added with `member add`. The member first queries the other
 * members, so that it neither bootstraps a cluster in which it has already run nor joins a cluster
 * with an incompatible version.
 *
 * Failures are `BootstrapError`s with etcd's messages. Nothing here touches the data directory.
 */

import { isIP } from 'node:net';
import { must } from '../base/assert.ts';
import { errorMessage } from '../base/errors.ts';
import { type Clock, pause } from '../base/ports.ts';
import { type ClusterId, hexId, type MemberId } from '../base/types.ts';
import {
  clusterVersionText,
  compareMinor,
  MIN_CLUSTER_VERSION,
  parseVersion,
  SERVER_VERSION,
  type Version,
} from '../base/version.ts';
import type { Settings } from '../config/flags.ts';
import { goList, goQuote } from '../config/go-text.ts';
import {
  bootstrapProblem,
  duplicateProblem,
  initialClusterUrls,
  joinProblem,
} from '../config/start.ts';
import { checkUrl, splitUrl } from '../config/url.ts';
import type { Log } from '../log/log.ts';
import type { PeerMembers, PeerRequests, PeerVersions } from '../peer/client.ts';
import type { Member } from '../replica/apply/members.ts';
import { isQuorum } from '../replica/apply/quorum.ts';
import {
  BootstrapError,
  bootstrapMembers,
  type NamedMember,
  type NewCluster,
  type Start,
} from '../replica/bootstrap/bootstrap.ts';
import { hasListedName, type ListedCluster, verdictOn } from '../replica/data-loss/policy.ts';

interface JoinDeps {
  readonly config: Settings;
  /** The timeout of each request for a peer's version or downgrade status. */
  readonly requestTimeoutMs: number;
  readonly peers: PeerRequests;
  readonly resolve: Resolve;
  readonly clock: Pick<Clock, 'every'>;
  readonly log: Log;
  /**
   * Set by the test kit and the simulator when they start all initial members together. The member
   * then does not ask its peers whether it "has already been bootstrapped".
   */
  readonly bootstrapsTogether?: boolean;
  /** Aborts the wait for the other members in v3 discovery (`--discovery-endpoints`). */
  readonly signal: AbortSignal;
}

export class DiscoveryError extends BootstrapError {
  constructor(reason: string) {
    super(`failed to join discovery cluster (${reason})`);
  }
}

/**
 * The timeout for asking another initial member whether this member has already been bootstrapped.
 * It is short, as in etcd, because a member that is slow to respond has probably not started yet.
 */
const BOOTSTRAPPED_TIMEOUT_MS = 1000;
const MEMBERS_TIMEOUT_MS = 10_000;
/**
 * The timeout for a peer's downgrade status when the voters that have responded so far are not a
 * quorum. The request needs a quorum and will probably fail, so it should not delay the start long.
 */
const UNLIKELY_QUORUM_TIMEOUT_MS = 1000;

/** Chooses how to start from a data directory without a WAL. Rejects with `BootstrapError`. */
export function chooseStart(deps: JoinDeps): Promise<Start> {
  const urls = new PeerUrls(deps.resolve, deps.clock);
  return deps.config.initialClusterState === 'existing'
    ? joinExisting(deps, urls)
    : bootstrapNew(deps, urls);
}

async function bootstrapNew(deps: JoinDeps, urls: PeerUrls): Promise<Start> {
  const { config } = deps;
  const problem = await initialClusterProblem(config, urls);
  if (problem !== null) throw new BootstrapError(problem);
  const bootstrap = bootstrapOf(config);
  const initialMembers = bootstrapMembers(bootstrap);
  const self = localMember(initialMembers, config);
  if (deps.bootstrapsTogether !== true) {
    const list = await firstList(deps, otherUrls(initialMembers, self), self.id);
    const verdict = verdictOn.listBeforeBootstrap(config, list, self.id);
    if (verdict.action === 'stop') throw verdict.error;
  }
  checkLearners(config, []);
  if (config.discoveryEndpoints.length === 0) return { kind: 'new', ...bootstrap };
  deps.log.info('Bootstrapping cluster using v3 discovery.');
  const initialCluster = await discovered(deps, self.id);
  const duplicate = duplicateProblem(initialClusterUrls(initialCluster), 'discovery');
  if (duplicate !== null) throw new BootstrapError(duplicate);
  return { kind: 'new', ...bootstrapOf({ ...config, initialCluster }) };
}

/** Gets the initial members from the discovery service, formatted as `--initial-cluster`. */
async function discovered(deps: JoinDeps, self: MemberId): Promise<string> {
  // Imported lazily: few members use discovery, and the client that it needs is slow to load.
  const { discoverCluster } = await import('./discovery.ts');
  try {
    return await discoverCluster(deps, self, deps.config.initialCluster);
  } catch (error) {
    throw new DiscoveryError(errorMessage(error));
  }
}

export type InitialClusterSettings = Pick<
  Settings,
  'name' | 'initialCluster' | 'initialClusterToken' | 'initialAdvertisePeerUrls'
>;

/**
 * Returns why the `--initial-cluster` settings cannot bootstrap a cluster, or `null` if they can.
 * This member's advertised peer URLs need not have the same text as its entry in
 * `--initial-cluster`, as long as they resolve to the same addresses.
 */
export async function initialClusterProblem(
  config: InitialClusterSettings,
  urls: PeerUrls,
): Promise<string | null> {
  const problem = bootstrapProblem(config);
  const listed = initialClusterUrls(config.initialCluster).get(config.name);
  if (problem === null || listed === undefined) return problem;
  const different = await urls.difference(config.initialAdvertisePeerUrls, listed);
  return different === null
    ? bootstrapProblem({ ...config, initialAdvertisePeerUrls: [...listed] })
    : problem;
}

export function bootstrapOf(config: InitialClusterSettings): NewCluster {
  const members = initialClusterUrls(config.initialCluster);
  return {
    name: config.name,
    clusterToken: config.initialClusterToken,
    initialCluster: [...members].map(([name, peerUrls]) => ({ name, peerUrls })),
  };
}

function localMember(members: readonly NamedMember[], { name }: Settings): NamedMember {
  return must(
    members.find((member) => member.name === name),
    'the local name was looked for before',
  );
}

function otherUrls(members: readonly NamedMember[], self: NamedMember): readonly string[] {
  return members
    .filter(({ id }) => id !== self.id)
    .flatMap(({ peerUrls }) => peerUrls)
    .sort();
}

/**
 * Asks all `urls` at once, and returns the first member list that arrives, other than that of an
 * unrelated etcd. Returns an empty list if no peer has one.
 */
function firstList(
  { config, peers }: JoinDeps,
  urls: readonly string[],
  self: MemberId,
): Promise<ListedCluster> {
  const requests = urls.map(async (url) => {
    const { members } = await peers.members(url, BOOTSTRAPPED_TIMEOUT_MS);
    const list = { url, members };
    if (members.some(({ id }) => id === self) || hasListedName(config, list)) return list;
    throw new Error('it has no members, or unrelated ones');
  });
  return Promise.any(requests).catch(() => ({ url: '', members: [] }));
}

async function joinExisting(deps: JoinDeps, urls: PeerUrls): Promise<Start> {
  const { config } = deps;
  const problem = joinProblem(config);
  if (problem !== null) throw new BootstrapError(problem);
  const local = bootstrapMembers(bootstrapOf(config));
  const self = localMember(local, config);
  const existing = await fetchMembers(deps, otherUrls(local, self));
  const memberId = await assignedId(existing, local, self, urls);
  if (!(await isCompatible(deps, existing.members, memberId))) {
    throw new BootstrapError('incompatible with current running cluster');
  }
  checkLearners(config, existing.members);
  const remotes = existing.members.map(({ id, peerUrls }) => ({ id, peerUrls }));
  const start = { kind: 'existing', clusterId: existing.clusterId, memberId, remotes } as const;
  if (verdictOn.listWhileBlank(existing.members, memberId).action === 'continue') return start;
  deps.log.warn('the member has run before but has no WAL; it will not vote until it catches up');
  return { ...start, hasLostWal: true };
}

/**
 * Throws if `members` has more learners than `--max-learners` allows. As in etcd, this also runs
 * for a new cluster, which has no learners, so a negative `--max-learners` prevents a bootstrap.
 */
function checkLearners({ maxLearners }: Settings, members: readonly { isLearner: boolean }[]) {
  if (members.filter(({ isLearner }) => isLearner).length <= maxLearners) return;
  throw new BootstrapError('membership: too many learner members in cluster');
}

/**
 * Asks the `urls` in order, and returns the first non-empty member list. etcd gives up when a peer
 * returns an empty list; this function tries the next URL instead. An empty list comes from another
 * new member that has not received the log yet. If the cluster needs this member for its quorum,
 * that list stays empty until this member has started, so giving up would block both.
 */
async function fetchMembers(
  { peers, log }: JoinDeps,
  urls: readonly string[],
): Promise<PeerMembers> {
  let why = 'could not retrieve cluster information';
  for (const url of urls) {
    try {
      const response = await peers.members(url, MEMBERS_TIMEOUT_MS);
      if (response.members.length > 0) return { ...response, members: byId(response.members) };
      why = 'failed to get raft cluster member(s)';
    } catch (error) {
      log.warn('failed to get cluster response', {
        address: `${url}/members`,
        error: errorMessage(error),
      });
    }
  }
  throw new BootstrapError(`cannot fetch cluster info from peer urls: ${why} from the given URLs`);
}

function byId(members: readonly Member[]): readonly Member[] {
  return members.toSorted((a, b) => (a.id < b.id ? -1 : a.id > b.id ? 1 : 0));
}

/**
 * Returns the ID that the running cluster assigned to this member. Every member of that cluster
 * must match an entry of `--initial-cluster` by its peer URLs.
 */
async function assignedId(
  existing: PeerMembers,
  local: readonly NamedMember[],
  self: NamedMember,
  urls: PeerUrls,
): Promise<MemberId> {
  const refuse = (reason: string): never => {
    throw new BootstrapError(`error validating peerURLs ${goCluster(existing)}: ${reason}`);
  };
  if (existing.members.length !== local.length) refuse('member count is unequal');
  let assigned: MemberId | null = null;
  for (const { id, peerUrls } of existing.members) {
    let different: string | null = 'none';
    for (const candidate of local) {
      different = await urls.difference(peerUrls, candidate.peerUrls);
      if (different !== null) continue;
      if (candidate === self) assigned = id;
      break;
    }
    if (different === null) continue;
    const who = `(${hexId(id)}, [${peerUrls.join(' ')}])`;
    const why = `last resolver error (${different})`;
    refuse(`PeerURLs: no match found for existing member ${who}, ${why}`);
  }
  return assigned ?? refuse('the local member is not in the member list');
}

/**
 * Whether this server's version may join the cluster. As in etcd, at least one peer must report a
 * cluster version, and every reported cluster version must be one that this server supports. During
 * a downgrade, the only supported cluster version is the minor version just above this server's.
 * `check` is called with each peer's versions, and may throw to refuse the join.
 */
export async function isCompatible(
  deps: JoinDeps,
  members: readonly Member[],
  self: MemberId,
  check?: (reported: PeerVersions) => void,
): Promise<boolean> {
  const { peers, log, requestTimeoutMs } = deps;
  const others = members.filter(({ id }) => id !== self);
  const versions = await Promise.all(
    others.map((member) =>
      firstResponse(deps, member, (url) => peers.version(url, requestTimeoutMs)),
    ),
  );
  for (const reported of versions) if (reported !== null) check?.(reported);
  const own = must(parseVersion(SERVER_VERSION), 'the local version is valid');
  let low = must(parseVersion(MIN_CLUSTER_VERSION), 'a version');
  let high = own;
  // Only the members that responded to the version request are asked for the downgrade status.
  // Each unresponsive member would cost another timeout.
  const reachable = others.filter((_, at) => versions[at] !== null);
  const needsDowngrade = versions.some((reported) => {
    const version = parseVersion(reported?.cluster ?? '');
    return version !== null && sideOf(version, low, high) === 'high';
  });
  // Choose how long to wait for the peers' downgrade status. A peer serves it with a linearizable
  // read, which needs a quorum, and the cluster may have no quorum until this member has started.
  // As in etcd, getting no response counts as "no downgrade". So wait only briefly if the reachable
  // members are not a quorum, and do not ask at all if every quorum needs this member. The full
  // timeout applies, though, if the cluster version is so high that this member may join only
  // during a downgrade, because giving up early would make the join fail.
  const isWorthWaiting = needsDowngrade || isQuorum(reachable, members);
  const timeoutMs = isWorthWaiting ? requestTimeoutMs : UNLIKELY_QUORUM_TIMEOUT_MS;
  const asked = isWorthWaiting || isQuorum(others, members) ? reachable : [];
  if (await isDowngrading(deps, asked, timeoutMs)) low = high = { ...own, minor: own.minor + 1 };
  let isKnown = false;
  for (const [at, { id }] of others.entries()) {
    const cluster = versions[at]?.cluster;
    if (cluster === undefined) continue;
    const fields = {
      'remote-member-id': hexId(id),
      'remote-member-cluster-version': cluster,
    };
    const version = parseVersion(cluster);
    if (version === null) {
      log.warn('failed to parse cluster version of remote member', {
        ...fields,
        error: `${cluster} is not in dotted-tri format`,
      });
      continue;
    }
    const side = sideOf(version, low, high);
    if (side !== null) {
      const limit = side === 'low' ? 'minimum' : 'maximum';
      log.warn(`cluster version of remote member is not compatible; too ${side}`, {
        ...fields,
        [`${limit}-cluster-version-supported`]: clusterVersionText(side === 'low' ? low : high),
      });
      return false;
    }
    isKnown = true;
  }
  return isKnown;
}

function sideOf(version: Version, low: Version, high: Version): 'low' | 'high' | null {
  if (compareMinor(version, low) < 0) return 'low';
  return compareMinor(high, version) < 0 ? 'high' : null;
}

/** Returns the downgrade status from the first member that responds; false if none does. */
async function isDowngrading(
  deps: JoinDeps,
  others: readonly Member[],
  timeoutMs: number,
): Promise<boolean> {
  const { peers, log } = deps;
  for (const member of others) {
    const enabled = await firstResponse(deps, member, (url) =>
      peers.downgradeEnabled(url, timeoutMs),
    );
    if (enabled !== null) return enabled;
    log.warn('failed to get downgrade enabled status', { 'remote-member-id': hexId(member.id) });
  }
  return false;
}

async function firstResponse<T>(
  { log }: Pick<JoinDeps, 'log'>,
  member: Pick<Member, 'id' | 'peerUrls'>,
  send: (url: string) => Promise<T>,
): Promise<T | null> {
  for (const url of member.peerUrls) {
    try {
      return await send(url);
    } catch (error) {
      log.warn('failed to reach the peer URL', {
        address: url,
        'remote-member-id': hexId(member.id),
        error: errorMessage(error),
      });
    }
  }
  return null;
}

/** Formats a cluster as etcd does in error messages. */
function goCluster({ clusterId, members }: { clusterId: ClusterId; members: readonly Member[] }) {
  const each = members.map(({ id, peerUrls, isLearner, name, clientUrls }) => {
    const raft = `RaftAttributes:{PeerURLs:[${peerUrls.join(' ')}] IsLearner:${isLearner}}`;
    const rest = `Attributes:{Name:${name} ClientURLs:[${clientUrls.join(' ')}]}`;
    return `&{ID:${hexId(id)} ${raft} ${rest}}`;
  });
  return `{ClusterID:${hexId(clusterId)} Members:[${each.join(' ')}] RemovedMemberIDs:[]}`;
}

/** Resolves a host name to one address, preferring IPv4. */
type Resolve = (host: string) => Promise<string>;

/** As in etcd, failed DNS lookups are retried every `RETRY_MS` for this long in total. */
const RESOLVE_MS_MAX = 30_000;
const RETRY_MS = 1000;

/**
 * A signal that is never aborted, for the pauses between DNS retries. `RESOLVE_MS_MAX` bounds those
 * retries, so they need no cancellation.
 */
const NEVER = new AbortController().signal;

/**
 * Compares lists of peer URLs as etcd does: first as text and, if they differ, with host names
 * resolved. All lookups of one instance share the retry budget `RESOLVE_MS_MAX`.
 */
export class PeerUrls {
  readonly #resolve: Resolve;
  readonly #clock: Pick<Clock, 'every'>;
  #msLeft = RESOLVE_MS_MAX;

  constructor(resolve: Resolve, clock: Pick<Clock, 'every'>) {
    this.#resolve = resolve;
    this.#clock = clock;
  }

  /** Returns etcd's message for how the lists differ, or `null` if they are equivalent. */
  async difference(a: readonly string[], b: readonly string[]): Promise<string | null> {
    if (a.length !== b.length) return `len(${goList(a)}) != len(${goList(b)})`;
    const left = a.toSorted();
    const right = b.toSorted();
    if (left.every((url, at) => url === right[at])) return null;
    try {
      const resolvedLeft = await this.#resolveAll(left);
      const resolvedRight = await this.#resolveAll(right);
      const at = resolvedLeft.findIndex((url, position) => url !== resolvedRight[position]);
      if (at < 0) return null;
      const texts = [resolvedLeft[at] ?? '', resolvedRight[at] ?? ''].map(goQuote);
      return `resolved urls: ${texts.join(' != ')}`;
    } catch (error) {
      return errorMessage(error);
    }
  }

  async #resolveAll(urls: readonly string[]): Promise<readonly string[]> {
    const resolved: string[] = [];
    for (const url of urls) resolved.push(await this.#resolveUrl(url));
    return resolved.sort();
  }

  async #resolveUrl(text: string): Promise<string> {
    const { scheme, host, port } = splitUrl(checkUrl(text));
    if (scheme === 'unix' || scheme === 'unixs' || host === 'localhost') return text;
    const address = await this.#address(text, host);
    return `${scheme}://${isIP(address) === 6 ? `[${address}]` : address}:${port}`;
  }

  async #address(url: string, host: string): Promise<string> {
    if (isIP(host) !== 0) return normalAddress(host);
    for (;;) {
      try {
        return await this.#resolve(host);
      } catch (error) {
        if (this.#msLeft > 0) {
          this.#msLeft -= RETRY_MS;
          await pause(this.#clock, RETRY_MS, NEVER);
          continue;
        }
        const reason = errorMessage(error);
        throw new Error(`failed to resolve ${goQuote(url)} (${reason})`, { cause: error });
      }
    }
  }
}

/** Returns an IPv6 address in canonical form, and any other host unchanged. */
function normalAddress(host: string): string {
  return isIP(host) === 6 ? new URL(`http://[${host}]`).hostname.slice(1, -1) : host;
}
