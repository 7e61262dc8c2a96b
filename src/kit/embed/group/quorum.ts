/** Finds the leader and the members that can reach a quorum, given the injected faults. */

import type { MemberId } from '../../../base/types.ts';
import type { ReplicaStatus } from '../../../replica/roles.ts';
import type { PeerNetwork } from '../faults/peers.ts';
import type { Host } from './host.ts';

interface Topology {
  readonly hosts: readonly Host[];
  readonly network: PeerNetwork;
}

/**
 * Returns the leader that a connected majority follows. A partitioned leader may still consider
 * itself the leader, and so may its former followers.
 */
export function leaderOf(topology: Topology): Host | undefined {
  return topology.hosts.find(
    (host) =>
      host.running?.replica.isLeader === true &&
      hasMajority(topology, host, ({ running }) => running?.replica.lead === host.memberId),
  );
}

/** Whether `host` is connected to the leader, or to a member that can become one. */
export function hasQuorum(topology: Topology, host: Host): boolean {
  const leader = leaderOf(topology);
  const reaches = (other: Host): boolean =>
    topology.network.connects(host, other) && hasMajority(topology, other, () => true);
  return host.isActive && (leader === undefined ? topology.hosts : [leader]).some(reaches);
}

/**
 * Whether `host` is still rejoining: no fault separates it from `leader`, but it does not yet serve
 * under that leader or has not reached the index `commit`.
 */
export function isRejoining(
  { network }: Topology,
  host: Host,
  leader: Host,
  commit: number,
): boolean {
  const own = host.running?.replica;
  const leading = leader.running?.replica;
  if (own === undefined || leading === undefined || !host.isActive) return false;
  const isDisturbed = network.faults.has(
    ({ covers }) => covers(host.name, leader.name) || covers(leader.name, host.name),
  );
  if (isDisturbed || leading.view().members.isRemoved(own.memberId)) return false;
  return (
    !host.isReady ||
    own.lead !== leading.memberId ||
    own.term !== leading.term ||
    own.commit < commit
  );
}

/**
 * Whether a majority of voters is connected to `candidate` and satisfies `supports`. A voter that
 * was started outside this group is assumed to be up and to support the candidate.
 */
function hasMajority(
  { hosts, network }: Topology,
  candidate: Host,
  supports: (voter: Host) => boolean,
): boolean {
  const voters = votersOf(hosts).map((id) => hosts.find(({ memberId }) => memberId === id));
  const supporters = voters.filter(
    (voter) =>
      network.connects(candidate, voter) &&
      (voter === undefined || (voter.isActive && supports(voter))),
  );
  return candidate.isActive && 2 * supporters.length > voters.length;
}

/** Returns the voters' IDs, or those of all hosts if none has replayed its log yet. */
function votersOf(hosts: readonly Host[]): readonly MemberId[] {
  const voters = newestReplica(hosts)?.confState.voters ?? [];
  return voters.length > 0 ? voters : hosts.flatMap(({ memberId }) => memberId ?? []);
}

/** Returns the replica with the highest applied index, whether or not it is running. */
export function newestReplica(hosts: readonly Host[]): ReplicaStatus | undefined {
  const replicas = hosts.flatMap(({ latest }) => latest?.replica ?? []);
  return replicas.sort((a, b) => b.applied - a.applied)[0];
}
