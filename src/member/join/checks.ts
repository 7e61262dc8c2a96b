/**
 * The checks that `--ext-join` runs on a member whose data is intact: whether a later replacement
 * would work, whether the member has bootstrapped a second cluster by mistake, and whether another
 * member has taken its place. A check may log a warning or stop the member, but never deletes data.
 */

import { pause } from '../../base/ports.ts';
import { hexId, type MemberId } from '../../base/types.ts';
import { ClientError } from '../../client/errors.ts';
import type { Settings } from '../../config/flags.ts';
import { initialClusterUrls } from '../../config/start.ts';
import type { PeerRequests } from '../../peer/client.ts';
import type { Member } from '../../replica/apply/members.ts';
import { isQuorum } from '../../replica/apply/quorum.ts';
import { BootstrapError } from '../../replica/bootstrap/bootstrap.ts';
import { verdictOn } from '../../replica/data-loss/policy.ts';
import type { ReplicaPeers, ReplicaStatus } from '../../replica/roles.ts';
import type { Callers } from './callers.ts';
import { type Endpoint, isDenied, type JoinEndpoints } from './endpoints.ts';
import { CREDENTIALS_ADVICE, describe, otherCluster, type RoundDeps, textOf } from './rounds.ts';
import { listAt, sharesUrl } from './unstarted-member.ts';

/**
 * The delay before the first check of the `--ext-join` endpoints. Members that start together need
 * a moment before they serve clients, and an earlier check would fail for that reason alone.
 */
const FIRST_CHECK_MS = 5000;
const FAILED_CHECK_MS = 60_000;
/**
 * A running member regularly checks that it could rejoin its cluster through the `--ext-join`
 * endpoints. This is the interval while the checks succeed. It is long because each check adds
 * entries to the Raft log: one login and one request for each endpoint.
 */
const CHECK_MS = 3_600_000;

const CALLERS_CHECK_MS = 500;

export const COULD_NOT_REPLACE = '--ext-join could not replace this member';

/**
 * Checks periodically, until the signal is aborted, that this member could remove its old ID and
 * rejoin the cluster through `--ext-join` if it lost its disk. Logs a warning if the credentials
 * are unusable, if an endpoint belongs to another cluster, or if no endpoint responds, so that the
 * operator can correct the settings before they are needed.
 */
export async function keepCheckingEndpoints(
  { config, clock, log, signal }: RoundDeps,
  endpoints: JoinEndpoints,
  replica: Pick<ReplicaStatus, 'clusterId' | 'lead' | 'view'>,
): Promise<void> {
  const warn = (error: string): void => {
    if (!signal.aborted) log.warn(COULD_NOT_REPLACE, { error });
  };
  /**
   * Returns true if the endpoint belongs to this cluster and accepts the credentials, and false
   * after logging a warning if it does not. If the endpoint does not respond, returns a string with
   * the reason.
   */
  const check = async (endpoint: Endpoint): Promise<boolean | string> => {
    try {
      const { clusterId } = await endpoints.identity(endpoint, signal);
      if (clusterId === replica.clusterId)
        return await endpoints.checkRoot(endpoint).then(() => true);
      warn(otherCluster(endpoint.url, clusterId, replica.clusterId));
    } catch (error) {
      if (!(error instanceof ClientError)) warn(textOf(error));
      else if (isDenied(error)) warn(`${endpoint.url}: ${error.text}; ${CREDENTIALS_ADVICE}`);
      else return `${endpoint.url}: ${error.text}`;
    }
    return false;
  };
  await pause(clock, FIRST_CHECK_MS, signal);
  while (!signal.aborted) {
    if (couldBootstrapBeside(config, replica.view().members.list())) {
      log.warn('the founders could found a second cluster if they lose their disks', {
        advice: 'list at least half of the voters in --initial-cluster, on all members',
      });
    }
    const hadLeader = replica.lead !== null;
    const all = await endpoints.all(await endpoints.others());
    const results = await Promise.all(all.map(check));
    // Close the connections, so that the next check reads the credential files again and logs in
    // again, as this member would if it really had to rejoin the cluster.
    endpoints.close();
    const isSilent = all.length > 0 && results.every((result) => typeof result === 'string');
    // Warn about unresponsive endpoints only if this member had a leader before and after the
    // check. Without a leader, the other members are probably down, and their silence does not mean
    // that `--ext-join` is wrong.
    if (isSilent && hadLeader && replica.lead !== null) {
      warn(`no endpoint responds: ${results.join('; ')}`);
    }
    await pause(clock, isSilent || results.includes(false) ? FAILED_CHECK_MS : CHECK_MS, signal);
  }
}

/**
 * Stops this member if it turns out to have bootstrapped a second cluster by mistake. That can
 * happen when an initial member loses its disk while all other members are down, because it then
 * sees no sign of the existing cluster.
 *
 * When the members of that earlier cluster come back, they dial this member's peer URL and ask for
 * a Raft stream to the member that had this member's name and peer URL in their cluster. If the
 * members that do so are a quorum of their cluster, this member stops. Fewer members only cause a
 * warning, because they may be leftovers of a cluster that the operator has given up on purpose.
 *
 * Safety: the name alone proves nothing, because clusters from one manifest share their names, and
 * a stale DNS record can lead one to the other. For that reason, URLs are compared unresolved.
 */
export async function stopBesideEarlierCluster(
  deps: RoundDeps & { readonly callers: Callers; readonly peers: PeerRequests },
  replica: Pick<ReplicaPeers, 'clusterId' | 'memberId' | 'view' | 'walGuard'>,
): Promise<void> {
  const { config, clock, log, signal, callers, peers } = deps;
  for (let hasWarned = false; !signal.aborted; await pause(clock, CALLERS_CHECK_MS, signal)) {
    const calls = callers.recent().filter(({ clusterId }) => clusterId !== replica.clusterId);
    const list = await Promise.any(calls.map((one) => listAt(peers, one.peerUrls))).catch(
      () => null,
    );
    const former = list?.members.find(({ name }) => name === config.name);
    const callsOfList = calls.filter(({ to }) => to === former?.id);
    if (list === null || former === undefined || callsOfList.length === 0) continue;
    const calling = list.members.filter(({ id }) => callsOfList.some(({ from }) => from === id));
    // The member list has the URLs of `--initial-cluster`, which may be spelled differently.
    const listed = replica.view().members.get(replica.memberId)?.peerUrls ?? [];
    const isMeant =
      sharesUrl(config, former) || listed.some((url) => former.peerUrls.includes(url));
    if (isMeant && isQuorum(calling, list.members))
      return replica.walGuard.stop(verdictOn.anotherCluster(list.clusterId));
    if (hasWarned) continue;
    hasWarned = true;
    log.warn('members of another cluster expect one of their members at this peer URL', {
      members: calling.map(describe),
      'expected-peer-urls': former.peerUrls,
      advice:
        'if this member has lost its disk, it now serves a second cluster. If not, check ' +
        'why those URLs lead here, or stop those members if their cluster was given up',
    });
  }
}

/**
 * Whether the initial members could bootstrap a second cluster while this one keeps serving. With
 * `--ext-join-may-found`, the members in `--initial-cluster` bootstrap again if all of them lose
 * their disks. If the voters that are not in that list are a quorum by themselves, the present
 * cluster would continue beside the new one.
 */
function couldBootstrapBeside(config: Settings, members: readonly Member[]): boolean {
  if (!config.extJoinMayFound || config.initialClusterState !== 'new') return false;
  const initialMembers = initialClusterUrls(config.initialCluster);
  return isQuorum(
    members.filter(({ name }) => !initialMembers.has(name)),
    members,
  );
}

/**
 * Called when a member learns during its startup that it has been removed from the cluster. A
 * removed member normally exits with code 0. This function throws instead if the cluster now has a
 * successor: a newer member with one of this member's peer URLs. That happens when the machine once
 * started without its disk and rejoined under a new ID, and the old disk is now back. A clean exit
 * would leave the successor down without anyone noticing.
 */
export async function checkNoSuccessor(
  config: Settings,
  peers: PeerRequests,
  replica: Pick<ReplicaPeers, 'clusterId' | 'memberId' | 'remotes' | 'view'>,
): Promise<void> {
  const { clusterId, memberId, remotes } = replica;
  const others = [...replica.view().members.list(), ...remotes].filter(({ id }) => id !== memberId);
  const lists = await Promise.all(
    others.map(({ peerUrls }) => listAt(peers, peerUrls).catch(() => null)),
  );
  // Only a member that was added after this one can have taken its place. A lagging peer may still
  // list an older member that had the same peer URL, so ignore members that this one knows to be
  // removed.
  const isNewer = (id: MemberId): boolean =>
    id !== memberId && !replica.view().members.isRemoved(id);
  const successor = lists
    .flatMap((list) => (list?.clusterId === clusterId ? list.members : []))
    .find((one) => isNewer(one.id) && sharesUrl(config, one));
  if (successor === undefined) return;
  throw new BootstrapError(
    `this data directory belongs to the removed member ${hexId(memberId)}, and the cluster now has ` +
      `${describe(successor)} in its place, as after a start without the disk. Check the mounts. ` +
      `Then move the contents of ${config.dataDir} and of any --wal-dir away, and the member joins again`,
  );
}
