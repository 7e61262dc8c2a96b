/**
 * Finds the unstarted member that an operator has added for this process. An unstarted member is an
 * entry in the member list that `member add` created and under whose ID no process has run yet, so
 * it has no name. If it is a voter, the cluster may have no quorum until it starts, as when a
 * cluster grows from one member to two. The joining member must therefore be able to find that
 * entry, and take its ID, without any request that needs a quorum.
 */

import { normalUrls } from '../../cluster/member-changes.ts';
import type { Settings } from '../../config/flags.ts';
import { initialClusterUrls } from '../../config/start.ts';
import type { PeerMembers, PeerRequests } from '../../peer/client.ts';
import type { Member } from '../../replica/apply/members.ts';
import { isStartedVoter } from './callers.ts';
import type { JoinEndpoints } from './endpoints.ts';
import { PEER_TIMEOUT_MS } from './rounds.ts';

interface UnstartedMemberDeps {
  readonly config: Settings;
  readonly peers: PeerRequests;
  readonly endpoints: JoinEndpoints;
}

export function sharesUrl(config: Settings, { peerUrls }: Member): boolean {
  return normalUrls(config.initialAdvertisePeerUrls).some((url) => peerUrls.includes(url));
}

export function isUnstartedSelf(config: Settings, member: Member): boolean {
  return member.name === '' && sharesUrl(config, member);
}

/**
 * Fetches the member list from the peer port of the member with these peer URLs. The request needs
 * no quorum, so the list may be outdated.
 */
export function listAt(peers: PeerRequests, peerUrls: readonly string[]): Promise<PeerMembers> {
  return Promise.any(peerUrls.map((url) => peers.members(url, PEER_TIMEOUT_MS)));
}

/**
 * Returns a member list in which an unstarted voter has one of this member's peer URLs. Rejects if
 * no such list is found. Two sources are asked at once: the client endpoints at `urls`, and the
 * peer ports of the members in `--initial-cluster`. The peer ports are needed when authentication
 * is enabled, because logging in at a client endpoint requires a quorum.
 */
export function listWithUnstartedSelf(
  { config, peers, endpoints }: UnstartedMemberDeps,
  urls: readonly string[],
  signal: AbortSignal,
): Promise<PeerMembers> {
  const unstartedIdIn = ({ members }: PeerMembers) =>
    members.find((one) => !one.isLearner && isUnstartedSelf(config, one))?.id;
  // Safety: if the list shows a voter with this member's peer URL that was added but has never
  // started, this member will take its ID. But the list may come from a lagging member, and the
  // voter may have run since. Taking its ID with an empty WAL would then lose its votes and
  // acknowledged entries. So every voter that has started must list it as unstarted too.
  const confirmed = async (list: PeerMembers): Promise<PeerMembers> => {
    const voters = unstartedIdIn(list) === undefined ? [] : list.members.filter(isStartedVoter);
    const lists = await Promise.all(voters.map(({ peerUrls }) => listAt(peers, peerUrls)));
    const agrees = (other: PeerMembers): boolean =>
      other.clusterId === list.clusterId && unstartedIdIn(other) === unstartedIdIn(list);
    if (lists.length > 0 && lists.every(agrees)) return list;
    throw new Error('there is no seat');
  };
  const fromPeers = async (): Promise<PeerMembers> => {
    const others = [...initialClusterUrls(config.initialCluster)].filter(
      ([name]) => name !== config.name,
    );
    return Promise.any(others.map(([, peerUrls]) => listAt(peers, peerUrls).then(confirmed)));
  };
  const fromEndpoints = urls.map((url) =>
    endpoints.any(url, (endpoint) => endpoints.localList(endpoint, signal).then(confirmed)),
  );
  return Promise.any([fromPeers(), ...fromEndpoints]);
}
