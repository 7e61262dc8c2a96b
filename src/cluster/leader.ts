/**
 * Transfers the leadership to another voter. This happens on a MoveLeader request, and when the
 * leader shuts down, so that the other members need not wait for an election timeout before they
 * have a new leader.
 */

import { errors } from '../base/errors.ts';
import { type Clock, pause } from '../base/ports.ts';
import { hexId, type MemberId } from '../base/types.ts';
import { goDuration } from '../go-forms/duration.ts';
import type { Log } from '../log/log.ts';
import type { Peers } from '../raft/peers.ts';
import type { Member } from '../replica/apply/members.ts';
import type { ReplicaLeadership } from '../replica/roles.ts';

interface LeaderTransferDeps {
  readonly replica: Pick<
    ReplicaLeadership,
    'memberId' | 'lead' | 'stopping' | 'transferLeadership'
  > & {
    view(): {
      readonly members: { get(id: MemberId): Member | null; list(): readonly Member[] };
    };
    readonly peers: Pick<Peers, 'activeSinceMs' | 'checksProposalTerms'> | null;
  };
  readonly clock: Pick<Clock, 'monotonic' | 'every'>;
  readonly log: Log;
  /**
   * The time limit for the leadership transfer at shutdown. Waiting longer would gain nothing,
   * because the other members can elect a new leader by themselves in that time.
   */
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
}

export interface LeaderTransfer {
  /**
   * Resolves when `to` is the leader. Rejects with `notLeader` if this member is not the leader,
   * with `badLeaderTransferee` if `to` is not a voter, or with `timeoutLeaderTransfer`.
   */
  moveLeader(to: MemberId): Promise<void>;
  /**
   * Transfers leadership to the voter that has been connected longest. Does nothing on a follower
   * or a sole voter. Rejects with `unhealthy` if no other voter is connected, or with
   * `timeoutLeaderTransfer` if that voter does not become the leader within an election timeout.
   */
  transferBeforeStop(): Promise<void>;
}

export function createLeaderTransfer({
  replica,
  clock,
  log,
  electionTimeoutMs,
  heartbeatMs,
}: LeaderTransferDeps): LeaderTransfer {
  const self = hexId(replica.memberId);

  async function transfer(to: MemberId, timeoutMs?: number): Promise<void> {
    const target = replica.view().members.get(to);
    if (target === null || target.isLearner) throw errors.badLeaderTransferee;
    const started = clock.monotonic();
    log.info('leadership transfer starting', {
      'local-member-id': self,
      'current-leader-member-id': self,
      'transferee-member-id': hexId(to),
    });
    await replica.transferLeadership(to, timeoutMs);
    log.info('leadership transfer finished', {
      'local-member-id': self,
      'old-leader-member-id': self,
      'new-leader-member-id': hexId(to),
      took: goDuration(clock.monotonic() - started),
    });
  }

  function skip(why: string): void {
    log.info(`skipped leadership transfer${why}`, {
      'local-member-id': self,
      'current-leader-member-id': hexId(replica.lead ?? 0n),
    });
  }

  /** Returns the voter with the oldest connection. The lowest ID wins a tie. */
  function longestConnected(voters: readonly Member[]): MemberId | null {
    let longest: { readonly id: MemberId; readonly since: number } | null = null;
    for (const { id } of voters) {
      const since = replica.peers?.activeSinceMs(id) ?? null;
      if (since !== null && (longest === null || since < longest.since)) longest = { id, since };
    }
    return longest === null ? null : longest.id;
  }

  /**
   * Whether this peer is connected and may have forwarded writes that it cannot retry if they are
   * lost. A follower can safely retry a forwarded proposal only if it can tell the leader to append
   * the proposal in the current term or not at all (`raft/proposals.ts`). Go's etcd does not
   * support that, so its clients would wait for the request timeout.
   */
  function sendsUnboundWrites({ id }: Member): boolean {
    const { peers } = replica;
    if (peers === null || id === replica.memberId) return false;
    return peers.activeSinceMs(id) !== null && !peers.checksProposalTerms(id);
  }

  return {
    async moveLeader(to) {
      if (replica.lead !== replica.memberId) throw errors.notLeader;
      await transfer(to);
    },

    async transferBeforeStop() {
      if (replica.lead !== replica.memberId) return skip('; local server is not leader');
      const voters = replica
        .view()
        .members.list()
        .filter(({ isLearner }) => !isLearner);
      if (voters.length <= 1) return skip(' for single voting member cluster');
      const to = longestConnected(voters.filter(({ id }) => id !== replica.memberId));
      if (to === null) throw errors.unhealthy;
      await transfer(to, electionTimeoutMs);
      // Followers keep forwarding writes to this member until they hear of the new leader. If some
      // follower cannot retry its writes, keep running for one more heartbeat interval, so that
      // Raft passes those writes on to the new leader instead of losing them in the shutdown.
      if (voters.some(sendsUnboundWrites)) await pause(clock, heartbeatMs, replica.stopping);
    },
  };
}
