/**
 * An unstarted member is one that was added and has never run. After `member add`, the quorum may
 * need that voter, so a joiner has to find its own unstarted member without a quorum.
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

/** The list of the member that has these peer URLs. It may be outdated. */
export function listAt(peers: PeerRequests, peerUrls: readonly string[]): Promise<PeerMembers> {
  return Promise.any(peerUrls.map((url) => peers.members(url, PEER_TIMEOUT_MS)));
}

/**
 * Returns a member list that has an unstarted voter with a peer URL of this member, or rejects. The
 * peers of `--initial-cluster` are asked beside the endpoints at `urls`, because a login needs a
 * quorum.
 */
export function listWithUnstartedSelf(
  { config, peers, endpoints }: UnstartedMemberDeps,
  urls: readonly string[],
  signal: AbortSignal,
): Promise<PeerMembers> {
  const unstartedIdIn = ({ members }: PeerMembers) =>
    members.find((one) => !one.isLearner && isUnstartedSelf(config, one))?.id;
  // Safety: a member that lags may not know that the voter has started, so all voters must agree.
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
