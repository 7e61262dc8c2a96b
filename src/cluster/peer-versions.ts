/**
 * Fetches the server versions of the other members, and warns about members whose version of etcd
 * checks permissions differently from this server.
 *
 * Every member checks the permissions of a write again when it applies the log entry. Patch
 * releases of etcd have tightened those rules, and this server uses the newest rules. In a cluster
 * that also has an older release, the older member can therefore apply a write that this member
 * refuses, and their data then differs. The Raft log does not record which rules apply to an entry,
 * so this server cannot adapt to the older member (see `replica/apply/older-rules.ts`).
 */

import { hexId, type MemberId } from '../base/types.ts';
import { parseVersion } from '../base/version.ts';
import type { Log } from '../log/log.ts';
import type { PeerRequests, PeerVersions } from '../peer/client.ts';
import { reasonOf } from '../peer/exchange.ts';
import type { PeerAddress } from '../raft/peers.ts';
import type { ReplicaPeers } from '../replica/roles.ts';

/** For each minor version of etcd 3, the first patch release with the permission rules of 3.7. */
const SAME_RULES_SINCE: Readonly<Record<number, number>> = { 4: 44, 5: 30, 6: 11 };
const TIMEOUT_MS = 2000;

/**
 * Requests a member's versions from each of its peer URLs in turn, and returns the first response.
 * If every URL fails, returns a string that says why the last one failed.
 */
export async function fetchVersions(
  peers: Pick<PeerRequests, 'version'>,
  { peerUrls }: Pick<PeerAddress, 'peerUrls'>,
  timeoutMs: number,
): Promise<PeerVersions | string> {
  let response: PeerVersions | string = 'no peer URL';
  for (const url of peerUrls) {
    response = await peers.version(url, timeoutMs).catch(reasonOf);
    if (typeof response !== 'string') break;
  }
  return response;
}

export function hasOlderAuthRules(server: string): boolean {
  const version = parseVersion(server);
  if (version?.major !== 3 || version.minor >= 7) return false;
  return version.patch < (SAME_RULES_SINCE[version.minor] ?? Number.POSITIVE_INFINITY);
}

/**
 * Returns a background task that, while authentication is enabled, logs a warning for each peer
 * that has older permission rules, and tells the `WalGuard` whether there may be one. The task
 * resolves with the number of such peers. It asks a peer for its version only once per connection,
 * because the version can change only when the peer restarts, which closes the connection.
 */
export function authRulesCheck(
  replica: Pick<ReplicaPeers, 'memberId' | 'view' | 'peers' | 'walGuard'>,
  peers: Pick<PeerRequests, 'version'>,
  log: Pick<Log, 'warn'>,
): () => Promise<number> {
  const known = new Map<MemberId, { readonly sinceMs: number; readonly server: string }>();
  const ask = async (peer: PeerAddress): Promise<void> => {
    const sinceMs = replica.peers.activeSinceMs(peer.id);
    const before = known.get(peer.id);
    if (sinceMs === null || sinceMs === before?.sinceMs) return;
    const versions = await fetchVersions(peers, peer, TIMEOUT_MS);
    if (typeof versions === 'string') return;
    const { server } = versions;
    known.set(peer.id, { sinceMs, server });
    if (server === before?.server || !hasOlderAuthRules(server)) return;
    log.warn('a member has older permission rules, so a write may be applied on one side only', {
      'remote-member-id': hexId(peer.id),
      'remote-member-version': server,
      advice: 'upgrade it to 3.4.44, 3.5.30, 3.6.11 or later, or do not mix it with etcd-node',
    });
  };
  return async () => {
    const { auth, members } = replica.view();
    for (const id of known.keys()) if (!auth.enabled || members.get(id) === null) known.delete(id);
    if (auth.enabled) await Promise.all(members.list().map(ask));
    const older = [...known.values()].filter(({ server }) => hasOlderAuthRules(server)).length;
    const hasUnknown = members.list().some(({ id }) => id !== replica.memberId && !known.has(id));
    replica.walGuard.mayHaveOlderPeers = older > 0 || hasUnknown;
    return older;
  };
}
