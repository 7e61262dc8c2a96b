/** The Cluster service: who the members are, and changing them. */

import { EtcdError, errors } from '../../base/errors.ts';
import type { MemberId } from '../../base/types.ts';
import type { AskLeader } from '../../cluster/leader-calls.ts';
import { type MemberChanges, normalUrls } from '../../cluster/member-changes.ts';
import type { Member as ClusterMember } from '../../codec/gen/etcdserverpb.ts';
import type { Cluster } from '../../codec/gen/methods.ts';
import type { Member } from '../../replica/members.ts';
import { type Caller, tokenOf } from '../calls/access.ts';
import type { Service } from '../calls/rpc.ts';
import { type Basis, headerAt } from './basis.ts';

/** How the leader is asked, which alone knows how far a learner is. */
export interface PromotePeers {
  /**
   * The members afterwards. Rejects with `memberNotFound`, `memberNotLearner` or `learnerNotReady`
   * when the leader says so.
   */
  promote(
    url: string,
    id: MemberId,
    token: string | null,
    signal: AbortSignal,
  ): Promise<readonly Member[]>;
}

export type ClusterService = Service<typeof Cluster>;

export function createCluster(
  basis: Basis,
  changes: MemberChanges,
  askLeader: AskLeader,
  peers: PromotePeers,
): ClusterService {
  const { config, log, replica, access, observation } = basis;
  let isRefusalTold = false;
  const list = (): readonly Member[] => replica.view().members.list();
  const answer = (members: readonly ClusterMember[] = list()) => ({
    // etcd: headers of this service carry no revision.
    header: headerAt(basis, 0),
    members,
  });
  const promote = async (id: MemberId): Promise<readonly Member[]> => {
    try {
      await changes.promote(id);
    } catch (error) {
      if (error instanceof EtcdError) observation.promoted(error);
      throw error;
    }
    observation.promoted(null);
    return list();
  };
  /**
   * Patroni before 4.0.10 asks the gateway for the members before it authenticates, and after a
   * restart with the token of before, as servers of its time allowed. It asks every few seconds.
   */
  const knownOverGateway = async (caller: Caller): Promise<void> => {
    try {
      await access.known(caller);
    } catch (error) {
      if (error instanceof EtcdError && !isRefusalTold) {
        isRefusalTold = true;
        log.warn(
          'refused to list the members to a caller of the JSON API without a valid token; ' +
            'Patroni before 4.0.10 needs --ext-open-member-list',
        );
      }
      throw error;
    }
  };
  return {
    async memberAdd({ peerUrls, isLearner }, caller) {
      if (access.enabled) {
        // etcd: URLs are looked at before rights are.
        normalUrls(peerUrls);
        await access.admin(caller);
      }
      const member = await changes.add(peerUrls, isLearner);
      return { ...answer(), member };
    },

    async memberRemove({ id }) {
      await changes.remove(id);
      return answer();
    },

    async memberUpdate({ id, peerUrls }) {
      await changes.update(id, peerUrls);
      return answer();
    },

    async memberList({ linearizable }, caller) {
      if (linearizable) await replica.readBarrier();
      if (caller?.overGateway !== true) await access.known(caller);
      else if (!config.extOpenMemberList) await knownOverGateway(caller);
      return answer();
    },

    async memberPromote({ id }, caller) {
      // Who is known by a certificate cannot be told to another member; etcd cannot either.
      const token = caller === undefined ? null : tokenOf(caller);
      const wasLearner = replica.view().members.get(id)?.isLearner === true;
      let forwarded = 0;
      // An earlier attempt may have succeeded at a leader that was lost before it responded.
      const unlessDone = (isRetry: boolean) => async (error: unknown) => {
        if (error !== errors.memberNotLearner || !wasLearner || !isRetry) throw error;
        await replica.readBarrier();
        return list();
      };
      const members = await askLeader({
        here: () => promote(id).catch(unlessDone(forwarded > 0)),
        notHere: errors.notLeader,
        there: (url, signal) =>
          peers.promote(url, id, token, signal).catch(unlessDone(forwarded++ > 0)),
        answers: [errors.memberNotFound, errors.memberNotLearner, errors.learnerNotReady],
      });
      return answer(members);
    },
  };
}
