/**
 * Hands the leadership to another voter: on request, and when this member stops, so that the others
 * need not wait for an election timeout.
 */

import { errors } from '../base/errors.ts';
import { type Clock, pause } from '../base/ports.ts';
import { hexId, type MemberId } from '../base/types.ts';
import { goDuration } from '../go-forms/duration.ts';
import type { Log } from '../log/log.ts';
import type { Peers } from '../raft/peers.ts';
import type { Member } from '../replica/apply/members.ts';
import type { Replica } from '../replica/replica.ts';

interface LeaderTransferDeps {
  readonly replica: Pick<Replica, 'memberId' | 'lead' | 'stopping' | 'transferLeadership'> & {
    view(): {
      readonly members: { get(id: MemberId): Member | null; list(): readonly Member[] };
    };
    readonly peers: Pick<Peers, 'activeSinceMs' | 'checksProposalTerms'> | null;
  };
  readonly clock: Pick<Clock, 'monotonic' | 'every'>;
  readonly log: Log;
  /** Bounds the transfer at shutdown. After this long, an election would be just as fast. */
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
   * Transfers leadership to the longest-connected voter. Does nothing on a follower or a sole
   * voter. Rejects with `unhealthy` if no other voter is connected, or as `moveLeader` does.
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

  /** Whether this peer may have sent us writes that it cannot propose again. */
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
      // Stay to pass on the writes that followers sent before they heard of the election.
      if (voters.some(sendsUnboundWrites)) await pause(clock, heartbeatMs, replica.stopping);
    },
  };
}
