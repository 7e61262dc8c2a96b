/**
 * Implements the non-Raft endpoints of the peer port: the member list, versions, leases, hashes and
 * promotions. `peer/server.ts` handles HTTP. Failures are `EtcdError`s.
 */

import { errors } from '../base/errors.ts';
import type { PrimaryLeases } from '../cluster/leases.ts';
import type { PeerApi } from '../peer/server.ts';
import type { Peers } from '../raft/peers.ts';
import { type Member, memberJson } from '../replica/apply/members.ts';
import type { DowngradeInfo } from '../replica/apply/position.ts';
import { isQuorum } from '../replica/apply/quorum.ts';
import type { ReplicaReads } from '../replica/roles.ts';
import { type Access, LOCAL_CALLER } from '../server/calls/access.ts';
import { versionText } from '../server/http/http.ts';
import type { ClusterService } from '../server/services/cluster.ts';
import type { Maintenance } from '../server/services/maintenance.ts';

interface PeerApiDeps {
  readonly replica: Pick<ReplicaReads, 'memberId' | 'clusterId' | 'readBarrier'> & {
    readonly peers: Pick<Peers, 'activeSinceMs'>;
    view(): {
      readonly members: { list(): readonly Member[] };
      readonly clusterVersion: string;
      readonly downgradeInfo: DowngradeInfo;
    };
  };
  readonly access: Pick<Access, 'requireAdmin'>;
  readonly cluster: Pick<ClusterService, 'memberPromote'>;
  readonly primary: PrimaryLeases;
  readonly maintenance: Pick<Maintenance, 'hashKV'>;
}

export function createPeerApi(deps: PeerApiDeps): PeerApi {
  const { replica, access, cluster, primary, maintenance } = deps;
  return {
    memberId: replica.memberId,
    clusterId: replica.clusterId,

    members: () => listText(replica.view().members.list()),

    version: () => versionText(replica.view().clusterVersion),

    async promote(id, token) {
      const caller = {
        ...LOCAL_CALLER,
        metadata: (name: string) => (name === 'token' ? token : null),
      };
      await access.requireAdmin(caller);
      const { members } = await cluster.memberPromote({ id }, caller);
      return listText(members);
    },

    async leaseKeepAlive(id) {
      primary.extend(id);
      // As in etcd, a renewal that a follower has forwarded always waits until the committed
      // entries are applied, because one of them may grant the lease.
      await primary.caughtUp();
      const ttl = await primary.renew(id);
      if (ttl === 0) throw errors.leaseNotFound;
      return ttl;
    },

    async leaseTimeToLive(id, keys) {
      const found = await primary.timeToLive(id);
      if (found === null) throw errors.leaseNotFound;
      const { ttl, grantedTtl } = found;
      return { ttl, grantedTtl, keys: keys ? found.keys : [] };
    },

    hashKv: async (revision) => maintenance.hashKV({ revision }),

    async downgradeEnabled() {
      // A new member asks its peers whether a downgrade is enabled while it starts, before it takes
      // part in Raft. If the cluster has no quorum without the new member, the linearizable read
      // below could only time out, and would delay the very start that restores the quorum. So fail
      // at once. The new member then asks the next peer, and assumes that no downgrade is in
      // progress if all of them fail.
      if (quorumNeedsJoiner(replica)) throw errors.unhealthy;
      await replica.readBarrier();
      return replica.view().downgradeInfo.enabled;
    },
  };
}

/**
 * Whether some voting member was added but has never started (it has no name and is not connected),
 * and the members that are connected do not form a quorum.
 */
function quorumNeedsJoiner(replica: PeerApiDeps['replica']): boolean {
  const members = replica.view().members.list();
  const isConnected = ({ id }: Member): boolean =>
    id === replica.memberId || replica.peers.activeSinceMs(id) !== null;
  const isJoiner = (member: Member): boolean =>
    !member.isLearner && member.name === '' && !isConnected(member);
  return members.some(isJoiner) && !isQuorum(members.filter(isConnected), members);
}

function listText(members: readonly Member[]): string {
  return `[${members.map((member) => memberJson(member)).join(',')}]\n`;
}
