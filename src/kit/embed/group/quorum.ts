/** Finds the leader and the members that can reach a quorum, given the injected faults. */

import type { MemberId } from '../../../base/types.ts';
import type { PeerFaults } from '../faults/peer-faults.ts';
import type { Host } from './host.ts';

export interface Topology<H extends Host = Host> {
  readonly hosts: readonly H[];
  readonly network: PeerFaults;
  /** The IDs of the voting members, which may include some outside `hosts`. */
  voters(): readonly MemberId[];
}

/**
 * Returns the leader that a connected majority follows. A partitioned leader may still consider
 * itself the leader, and so may its former followers.
 */
export function leaderOf<H extends Host>(topology: Topology<H>): H | undefined {
  return topology.hosts.find(
    (host) =>
      host.raft?.isLeader === true &&
      hasMajority(topology, host, ({ raft }) => raft?.lead === host.memberId),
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
  const own = host.raft;
  const leading = leader.raft;
  if (own === null || leading === null || !host.isActive) return false;
  const isDisturbed = network.faults.has(
    ({ covers }) => covers(host.name, leader.name) || covers(leader.name, host.name),
  );
  if (isDisturbed) return false;
  return (
    !host.isReady ||
    own.lead !== leader.memberId ||
    own.term !== leading.term ||
    own.commit < commit
  );
}

/**
 * Whether a majority of voters is connected to `candidate` and satisfies `supports`. A voter that
 * was started outside this group is assumed to be up and to support the candidate.
 */
function hasMajority(
  topology: Topology,
  candidate: Host,
  supports: (voter: Host) => boolean,
): boolean {
  const { hosts, network } = topology;
  const voters = topology.voters().map((id) => hosts.find(({ memberId }) => memberId === id));
  const supporters = voters.filter(
    (voter) =>
      network.connects(candidate, voter) &&
      (voter === undefined || (voter.isActive && supports(voter))),
  );
  return candidate.isActive && 2 * supporters.length > voters.length;
}
