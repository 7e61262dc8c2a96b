/** The Cluster service: lists and changes the membership. */

import { EtcdError, errors } from '../../base/errors.ts';
import { pause, workClock } from '../../base/ports.ts';
import type { MemberId } from '../../base/types.ts';
import type { CallLeader } from '../../cluster/leader-calls.ts';
import { type MemberChanges, normalUrls } from '../../cluster/member-changes.ts';
import type { Member as ClusterMember } from '../../codec/gen/etcdserverpb.ts';
import type { Cluster } from '../../codec/gen/methods.ts';
import type { Member } from '../../replica/apply/members.ts';
import { type Caller, tokenOf } from '../calls/access.ts';
import type { Service } from '../calls/rpc.ts';
import { headerAt, type ServiceContext } from './context.ts';
import { oldPatroniLacksLogin } from './old-patroni.ts';

/** Forwards a promotion to the leader, since only the leader knows a learner's progress. */
export interface PromotePeers {
  /**
   * Returns the members after the promotion. Rejects with the leader's `memberNotFound`,
   * `memberNotLearner` or `learnerNotReady` error.
   */
  promote(
    url: string,
    id: MemberId,
    token: string | null,
    signal: AbortSignal,
  ): Promise<readonly Member[]>;
}

export type ClusterService = Service<typeof Cluster>;

/** A removed member exits after a second, so its response must leave before then. */
const SURVIVOR_FLUSH_MS = 500;

const UNNAMED = { id: 0n as MemberId, name: '', peerUrls: [], isLearner: false };

export function createCluster(
  context: ServiceContext,
  changes: MemberChanges,
  callLeader: CallLeader,
  peers: PromotePeers,
): ClusterService {
  const { config, clock, replica, access, observation } = context;
  const list = (): readonly Member[] => replica.view().members.list();
  const responseOf = (members: readonly ClusterMember[] = list()) => ({
    // As in etcd, the response headers of this service carry no revision.
    header: headerAt(context, 0),
    members,
  });
  const promote = async (id: MemberId, caller?: Caller): Promise<readonly Member[]> => {
    try {
      await changes.promote(id, caller);
    } catch (error) {
      if (error instanceof EtcdError) observation.promoted(error);
      throw error;
    }
    observation.promoted(null);
    return list();
  };
  return {
    async memberAdd({ peerUrls, isLearner }, caller) {
      if (access.enabled) {
        // As in etcd, validate the URLs before checking permissions.
        normalUrls(peerUrls);
        await access.requireAdmin(caller);
      }
      const member = await changes.add(peerUrls, isLearner, caller);
      return { ...responseOf(), member };
    },

    async memberRemove({ id }, caller) {
      await changes.remove(id, caller);
      // A sole survivor that forgot this member's removal would wait for its vote for ever. This
      // member cannot learn when the survivor has flushed, so it can only allow time for that.
      if (id === replica.memberId && list().filter(({ isLearner }) => !isLearner).length === 1) {
        await pause(workClock(clock), SURVIVOR_FLUSH_MS, replica.stopping);
      }
      return responseOf();
    },

    async memberUpdate({ id, peerUrls }, caller) {
      await changes.update(id, peerUrls, caller);
      return responseOf();
    },

    async memberList({ linearizable }, caller) {
      if (linearizable) await replica.readBarrier(caller);
      try {
        await access.requireUser(caller);
      } catch (error) {
        if (!oldPatroniLacksLogin(config, caller, error)) throw error;
        return responseOf(list().map(({ clientUrls }) => ({ ...UNNAMED, clientUrls })));
      }
      return responseOf();
    },

    async memberPromote({ id }, caller) {
      // As in etcd, only a token can be forwarded to the leader, not a certificate's identity.
      const token = caller === undefined ? null : tokenOf(caller);
      const wasLearner = replica.view().members.get(id)?.isLearner === true;
      let forwarded = 0;
      // On a retry, "not a learner" counts as success: an earlier attempt may have promoted the
      // member at a leader that was lost before it responded.
      const unlessDone = (isRetry: boolean) => async (error: unknown) => {
        if (error !== errors.memberNotLearner || !wasLearner || !isRetry) throw error;
        await replica.readBarrier();
        return list();
      };
      const members = await callLeader({
        runLocal: () => promote(id, caller).catch(unlessDone(forwarded > 0)),
        notLeaderError: errors.notLeader,
        forward: (url, signal) =>
          peers.promote(url, id, token, signal).catch(unlessDone(forwarded++ > 0)),
        finalErrors: [errors.memberNotFound, errors.memberNotLearner, errors.learnerNotReady],
        caller,
      });
      return responseOf(members);
    },
  };
}
