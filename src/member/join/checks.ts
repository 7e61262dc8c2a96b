/** What `--ext-join` checks for a member whose data is intact. The checks delete nothing. */

import { pause } from '../../base/ports.ts';
import { hexId, type MemberId } from '../../base/types.ts';
import { ClientError } from '../../client/errors.ts';
import { isQuorum } from '../../cluster/quorum.ts';
import type { Settings } from '../../config/flags.ts';
import { initialClusterUrls } from '../../config/start.ts';
import type { PeerRequests } from '../../peer/client.ts';
import type { Member } from '../../replica/apply/members.ts';
import { BootstrapError } from '../../replica/bootstrap/bootstrap.ts';
import { verdictOn } from '../../replica/data-loss/policy.ts';
import type { Replica } from '../../replica/replica.ts';
import type { Callers } from './callers.ts';
import { type Endpoint, isDenied, type JoinEndpoints } from './endpoints.ts';
import { CREDENTIALS_ADVICE, describe, otherCluster, type RoundDeps, textOf } from './rounds.ts';
import { listAt, sharesUrl } from './unstarted-member.ts';

/** Members that start together need a moment until they serve. */
const FIRST_CHECK_MS = 5000;
const FAILED_CHECK_MS = 60_000;
/** Long, because a check adds a login and a request for each endpoint to the Raft log. */
const CHECK_MS = 3_600_000;

const CALLERS_CHECK_MS = 500;

export const COULD_NOT_REPLACE = '--ext-join could not replace this member';

/** Warns of what would fail once the disk is lost, until the signal is aborted. */
export async function keepCheckingEndpoints(
  { config, clock, log, signal }: RoundDeps,
  endpoints: JoinEndpoints,
  replica: Pick<Replica, 'clusterId' | 'lead' | 'view'>,
): Promise<void> {
  const warn = (error: string): void => {
    if (!signal.aborted) log.warn(COULD_NOT_REPLACE, { error });
  };
  /** Returns whether the endpoint is in order, or why it gave no answer. */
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
    // The next check reads the credential files again, and logs in anew.
    endpoints.close();
    const isSilent = all.length > 0 && results.every((result) => typeof result === 'string');
    // Without a leader, the others are probably down, which is no mistake in the settings.
    if (isSilent && hadLeader && replica.lead !== null) {
      warn(`no endpoint responds: ${results.join('; ')}`);
    }
    await pause(clock, isSilent || results.includes(false) ? FAILED_CHECK_MS : CHECK_MS, signal);
  }
}

/**
 * An initial member cannot see a cluster whose members are all down, so after the loss of its disk
 * it may bootstrap a second one. It stops once a quorum of another cluster dials it for a member of
 * its name. Fewer callers may be forgotten members of a cluster that was given up, and only cause a
 * warning.
 */
export async function stopBesideEarlierCluster(
  deps: RoundDeps & { readonly callers: Callers; readonly peers: PeerRequests },
  replica: Pick<Replica, 'clusterId' | 'guard'>,
): Promise<void> {
  const { config, clock, log, signal, callers, peers } = deps;
  for (let hasWarned = false; !signal.aborted; await pause(clock, CALLERS_CHECK_MS, signal)) {
    const calls = callers.recent().filter(({ clusterId }) => clusterId !== replica.clusterId);
    const list = await Promise.any(calls.map((one) => listAt(peers, one.peerUrls))).catch(
      () => null,
    );
    const former = list?.members.find(({ name }) => name === config.name);
    const callsOfList = calls.filter(({ to }) => to === former?.id);
    if (list === null || callsOfList.length === 0) continue;
    const calling = list.members.filter(({ id }) => callsOfList.some(({ from }) => from === id));
    if (isQuorum(calling, list.members))
      return replica.guard.stop(verdictOn.anotherCluster(list.clusterId));
    if (hasWarned) continue;
    hasWarned = true;
    log.warn('members of another cluster expect one of their members at this peer URL', {
      members: calling.map(describe),
      advice: 'if this member has lost its disk, it now serves a second cluster. If not, stop them',
    });
  }
}

/**
 * Whether the voters that are not initial members would keep their quorum during another bootstrap.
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
 * For a member that learns at its start that it was removed. Throws if the cluster has a successor
 * at its peer URL, since a clean exit would leave that member down without anyone noticing.
 */
export async function checkNoSuccessor(
  config: Settings,
  peers: PeerRequests,
  replica: Pick<Replica, 'clusterId' | 'memberId' | 'remotes' | 'view'>,
): Promise<void> {
  const { clusterId, memberId, remotes } = replica;
  const others = [...replica.view().members.list(), ...remotes].filter(({ id }) => id !== memberId);
  const lists = await Promise.all(
    others.map(({ peerUrls }) => listAt(peers, peerUrls).catch(() => null)),
  );
  // A peer that lags may still list a predecessor.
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
