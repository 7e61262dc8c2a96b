/**
 * Asks the peers, before `--force-new-cluster` changes anything, whether the cluster still runs.
 * The forced member would tell them that they are removed, so they would exit, and the writes that
 * only they have would be lost.
 */

import type { Disk } from '../../base/ports.ts';
import type { ClusterId } from '../../base/types.ts';
import type { WalMetadata } from '../../codec/walpb.ts';
import type { Settings } from '../../config/flags.ts';
import { listedPeerUrls } from '../../config/start.ts';
import type { Member } from '../apply/members.ts';
import { type Marker, setMarker } from '../data-loss/markers.ts';
import { type ListedCluster, verdictOn } from '../data-loss/policy.ts';

const TIMEOUT_MS = 3000;

interface PeerList {
  readonly clusterId: ClusterId;
  readonly members: readonly Member[];
}

export interface ForceCheckOptions {
  readonly disk: Disk;
  readonly config: Settings;
  /**
   * Fetches the member list from the peer at `url`. A forced start and a member with an empty log
   * (`wal-guard.ts`) use it to protect the cluster. If omitted, those checks are skipped.
   */
  readonly membersAt?: (url: string, timeoutMs: number) => Promise<PeerList>;
  /** In memory, only the test kit's forks are forced, and they must not contact their origin. */
  readonly isInMemory?: boolean;
}

/**
 * Throws if the forced start must not happen. `members` is this member's own list. Returns the peer
 * URLs of the members that it leaves, at which another forced member may appear (`split-check.ts`).
 */
export async function checkBeforeForce(
  options: ForceCheckOptions,
  { memberId, clusterId }: WalMetadata,
  members: readonly Member[],
  markers: readonly Marker[],
): Promise<readonly string[]> {
  const { config, membersAt, isInMemory } = options;
  const urlsOf = (list: readonly Member[]): string[] =>
    list.flatMap(({ id, peerUrls }) => (id === memberId ? [] : peerUrls));
  const isRepeated = urlsOf(members).length === 0 && markers.includes('forced');
  if (membersAt === undefined || isInMemory || isRepeated) return [];
  const ask = async (urls: readonly string[]): Promise<ListedCluster[]> => {
    const lists = await memberListsAt(urls, (url) => membersAt(url, TIMEOUT_MS));
    return lists.filter((list) => list.clusterId === clusterId);
  };
  const known = [...urlsOf(members), ...listedPeerUrls(config)];
  const lists = await ask(known);
  // The peers may have moved this member, or gained others, while it was down.
  const listed = lists.flatMap((list) => list.members);
  const records = [...members, ...listed].filter(({ id }) => id === memberId);
  // The peers never reach a copy of the data directory that runs at another address.
  if (records.length > 0 && !records.some((self) => isAtAddressOf(self, config))) return [];
  lists.push(...(await ask(urlsOf(listed).filter((url) => !known.includes(url)))));
  const verdict = verdictOn.listsBeforeForce(config, markers, lists, memberId);
  if (verdict.action === 'continue') return known;
  if (verdict.marker !== undefined) await setMarker(options, verdict.marker);
  throw verdict.error;
}

/** A restart needs no `--initial-advertise-peer-urls`, so the other URLs are compared too. */
function isAtAddressOf({ peerUrls, clientUrls }: Member, config: Settings): boolean {
  const own = [...config.initialAdvertisePeerUrls, ...config.listenPeerUrls];
  const hasSameClientUrls =
    clientUrls.length > 0 &&
    clientUrls.toSorted().join() === config.advertiseClientUrls.toSorted().join();
  return hasSameClientUrls || peerUrls.some((url) => own.includes(url));
}

/** Asks all `urls` at once, and returns the responses of those that respond. */
export async function memberListsAt(
  urls: readonly string[],
  ask: (url: string) => Promise<PeerList>,
): Promise<(PeerList & ListedCluster)[]> {
  const asked = [...new Set(urls)].map(async (url) => ({ url, ...(await ask(url)) }));
  const results = await Promise.allSettled(asked);
  return results.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []));
}
