/** What a replica needs from its owner, and the events that it reports. */

import type { Index, MemberId, Term } from '../base/types.ts';
import type { Entry, Message } from '../raft/messages.ts';
import type { Peers } from '../raft/peers.ts';
import type { GiveWayReason, Role } from '../raft/raft.ts';
import type { WalObserver } from '../wal/wal.ts';
import type { CompactionObserver } from './apply/compaction-runner.ts';
import type { Applied } from './apply/state-machine.ts';
import type { BootstrapOptions, Bootstrapped } from './bootstrap/bootstrap.ts';
import type { DurabilityObserver } from './durability.ts';
import type { ReadObserver } from './read-barriers.ts';

/**
 * The events that a replica reports for logs and metrics. Values that can be read at any time, such
 * as the term or the applied index, are not reported here but read from the replica.
 */
export interface ReplicaObserver extends ReadObserver, DurabilityObserver {
  readonly wal: WalObserver;
  readonly compactions: CompactionObserver;
  /** The WAL has been read or created, so the member ID and the cluster ID are now known. */
  bootstrapped(started: Bootstrapped): void;
  entryApplied(applied: Applied, seconds: number, entry: Entry): void;
  /** A proposal of this member has been applied, `seconds` after it was made. */
  requestCompleted(kind: string, seconds: number): void;
  proposalFailed(): void;
  /** Raft wanted to start an election but was not allowed to, for the given reason. */
  campaignRefused(reason: string, term: Term): void;
  /**
   * This leader has stepped down and asked `successor` to campaign, because its own disk is much
   * slower than the followers', or because its WAL write or a commit has hung.
   */
  gaveWay(successor: MemberId, reason: GiveWayReason): void;
  /**
   * This follower's leader refuses connections and seems dead, so the follower has started a
   * pre-vote without waiting for the election timeout.
   */
  leaderForgotten(leader: MemberId): void;
  /** Raft dropped an invalid message from a peer. */
  messageRefused(message: Message, reason: string): void;
  /**
   * This member has found out that it has lost its WAL: its log has no entry from any leader, yet a
   * peer's member list shows that it has run before. `witness` is the peer whose message prompted
   * the check.
   */
  walLost(witness: MemberId): void;
  /** This member has caught up after losing its WAL, and counts for quorums again. */
  walRecovered(): void;
  roleChanged(role: Role, self: MemberId): void;
  /** A received snapshot at `index` has replaced the state machine. */
  snapshotInstalled(index: Index): void;
  leaseExpired(): void;
  /** An applied request exceeded the quota, and this member is raising its NOSPACE alarm. */
  quotaExceeded(): void;
}

export interface ReplicaOptions extends Omit<BootstrapOptions, 'rows'> {
  readonly observer: ReplicaObserver;
  /**
   * Creates the peer transport. The transport must call `onRemote` when it is dialed by a member of
   * this cluster that this member does not know.
   */
  readonly connect: (
    ids: Pick<Bootstrapped, 'memberId' | 'clusterId'>,
    onRemote: (id: MemberId, peerUrls: readonly string[]) => void,
  ) => Peers;
  /**
   * Called when a disk error, a lost WAL or a bug stops the replica. The code that opened the
   * replica must then close it.
   */
  readonly onFatal: (error: unknown) => void;
  /** Called when this member was permanently removed from the cluster and must stop. */
  readonly onRemoved: () => void;
  /**
   * If set, a long gap between two passes of the replica's loop is taken for a stall of the
   * process. The stalled time then does not count against the TTL of leases. After a stall of
   * seconds, a follower also waits briefly before it forwards proposals, because its connection may
   * be dead.
   */
  readonly toleratesStalls?: boolean | undefined;
  /**
   * If set, this member, as a follower, starts an election as soon as its leader refuses
   * connections, without waiting for the election timeout. As a leader, it could be replaced early
   * in the same way, so it acknowledges lease renewals only while a quorum has recently responded
   * to its heartbeats.
   */
  readonly failsOverFast?: boolean | undefined;
  /**
   * If set, even a member that behaves as etcd applies committed entries without a random lag, and
   * its streams do not stall. The simulator sets it, because its network and disks do both already.
   */
  readonly appliesPromptly?: boolean | undefined;
  /**
   * Stores the state digest, against which a rebuilt backend is later verified (`state-digest.ts`).
   * Called at startup and after each write to the backend.
   */
  readonly recordDigest?: ((digest: Uint8Array) => void) | undefined;
}
