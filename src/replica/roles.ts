/**
 * The interfaces through which the rest of the server uses a replica (`replica.ts`), one for each
 * role in which a caller needs it. Every role includes `ReplicaStatus`. A caller names the roles
 * that it uses, and only the code that opens and closes a replica needs the class itself.
 *
 * A request that is still waiting for Raft when the replica stops is rejected with `stopped`.
 */

import type { Identity } from '../auth/identity.ts';
import type { EtcdError } from '../base/errors.ts';
import type { Cancellable, Clock } from '../base/ports.ts';
import type { ClusterId, Index, LeaseId, MemberId, Revision, Term } from '../base/types.ts';
import type { HashResult } from '../mvcc/hash.ts';
import type { ConfChange, ConfState } from '../raft/messages.ts';
import type { PeerAddress, Peers } from '../raft/peers.ts';
import type { RaftStatus } from '../raft/raft.ts';
import type { Wal } from '../wal/wal.ts';
import type { CommandOf, Outcomes, ProposalKind, Result } from './apply/entry.ts';
import type { View } from './apply/state-machine.ts';
import type { WaitExplanation, WalGuard } from './data-loss/wal-guard.ts';
import type { RenewalWindow } from './lease/renewal-window.ts';
import type { Conditions, QueuedProposal } from './proposals.ts';
import type { RequestIds } from './waiting.ts';

/** What this member knows right now, without waiting. Other members may be further ahead. */
export interface ReplicaStatus {
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  readonly term: Term;
  readonly lead: MemberId | null;
  readonly isLeader: boolean;
  readonly isLearner: boolean;
  /**
   * Whether an older etcd may have applied a transaction that this member refused, and no quorum
   * has been found to have this member's keys since. The member serves no keys meanwhile.
   */
  readonly isInDoubt: boolean;
  readonly commit: Index;
  readonly applied: Index;
  /** Raft's configuration (the voters and learners) as of the last applied entry. */
  readonly confState: ConfState;
  /** Aborted when the replica stops, whether it is closed or has failed. */
  readonly stopping: AbortSignal;
  /**
   * Returns read access to the state machine: keys, leases, users, members and alarms. Call it
   * again after each `await`, because installing a snapshot replaces the state machine.
   */
  view(): View;
}

/** For callers that read the state machine, and first have to wait until it is recent enough. */
export interface ReplicaReads extends ReplicaStatus {
  /**
   * Resolves once every write that any member acknowledged before this call has been applied on
   * this member, so that a read of `view()` is then linearizable. It uses Raft's ReadIndex.
   */
  readBarrier(caller?: Cancellable): Promise<void>;
  /** Resolves once this member has applied entry `index`. Rejects if that takes over a second. */
  whenApplied(index: Index): Promise<void>;
  /**
   * Computes etcd's HashKV at `revision`, or at the current revision if that is 0. Rejects when
   * `signal` is aborted. The default signal is `stopping`. With `isForClient`, the result at a
   * compacted revision may be one that a client got before the compaction.
   */
  hashKv(
    revision: Revision,
    signal?: AbortSignal,
    isForClient?: boolean,
  ): Promise<HashResult | EtcdError>;
  /** Resolves once the scheduled MVCC compactions have deleted their records from the backend. */
  whenCompacted(): Promise<void>;
}

/** For callers that change the replicated state, which is possible only through Raft's log. */
export interface ReplicaWrites extends ReplicaStatus {
  /** The generator of request IDs, and of the lease IDs that the server chooses for clients. */
  readonly requestIds: RequestIds;
  /**
   * Proposes a command, and resolves to its result once this member has applied it. `identity` is
   * the user whose permissions are checked when the entry is applied. `conditions` can restrict the
   * proposal to one term of this member's leadership, or tie it to a client call that may be
   * cancelled. Rejects if the command itself fails, if a condition is not met, on a timeout, or
   * with `tooManyRequests` or `requestTooLarge`.
   */
  propose<C extends ProposalKind>(
    kind: C,
    value: CommandOf<C>,
    identity?: Identity,
    conditions?: Conditions,
  ): Promise<Outcomes[C]>;
  /**
   * Proposes an entry that the caller encodes, and resolves to its result once this member has
   * applied it. Unlike `propose`, this does not refuse an entry for its size or because too many
   * others are waiting. `encode` must put the given request ID into the entry, because the result
   * is found by that ID.
   */
  proposeEncoded<R extends Result>(
    kind: QueuedProposal['kind'],
    encode: (requestId: bigint) => Uint8Array,
    caller?: Cancellable,
  ): Promise<R>;
  /**
   * Proposes a conf change, and resolves once this member has applied it. Rejects with a validation
   * error or a timeout. It also times out if the leader discards the change because another conf
   * change is pending.
   */
  changeMembership(change: Omit<ConfChange, 'id'>, caller?: Cancellable): Promise<void>;
  /**
   * Resolves once no change by joint consensus is in progress: the joint configuration has been
   * left, and the voters that the change removed are no longer needed. Rejects with `timeout` after
   * the request timeout.
   */
  whenMembersSettled(): Promise<void>;
  /**
   * Proposes to activate this member's NOSPACE alarm. Concurrent callers share one proposal. The
   * promise never rejects: as in etcd, the client whose write exceeded the quota gets `noSpace`
   * whether or not the alarm could be raised.
   */
  raiseNoSpace(): Promise<void>;
}

/** For callers that follow or move the leadership, or do the leader's work of timing leases. */
export interface ReplicaLeadership extends ReplicaStatus {
  /**
   * Asks Raft to transfer the leadership, and resolves once `to` is the leader. Rejects with
   * `timeoutLeaderTransfer` after `timeoutMs`, which is the request timeout by default.
   */
  transferLeadership(to: MemberId, timeoutMs?: number): Promise<void>;
  /**
   * Calls `listener` when this member learns of a new leader, and again when it has applied the
   * first entry of that leader's term.
   */
  onLeaderChange(listener: () => void): void;
  /**
   * Whether a slow WAL write has kept this leader from checking that it still has a quorum. Another
   * leader may have been elected meanwhile, so leases must not be renewed while this is true.
   */
  readonly isQuorumOverdue: boolean;
  /**
   * The clock by which leases expire. It stands still while the leader cannot process renewals, so
   * every time that is passed to the lessor must come from it, and not from the member's clock.
   */
  readonly leaseClock: Pick<Clock, 'monotonic'>;
  /**
   * Decides whether a lease renewal may be acknowledged. That is allowed only if any later leader
   * would also keep the lease for its renewed TTL.
   */
  readonly renewalWindow: RenewalWindow;
  /** A hook for the test kit, called when the revocation of an expired lease has been proposed. */
  onLeaseExpiry?: (id: LeaseId, revoked: Promise<Outcomes['leaseRevoke']>) => void;
}

/**
 * For callers that copy or check the member's files, such as backups and the background task that
 * verifies their checksums.
 */
export interface ReplicaStorage extends ReplicaStatus {
  /** Whether the WAL already existed when this replica was opened. */
  readonly restarted: boolean;
  readonly wal: Pick<Wal, 'snapshotIndex' | 'extents' | 'endSegment'>;
  /** Resolves once the effects of all entries applied so far are durable in the backend. */
  flush(): Promise<void>;
  /**
   * Writes the effects of all entries applied so far to the backend, and then writes a snapshot
   * record to the WAL. The next start reads the log from that record on, so the older WAL segments
   * are no longer needed.
   */
  saveSnapshotRecord(): Promise<void>;
}

/** For callers that deal with the other members directly, and not through Raft. */
export interface ReplicaPeers extends ReplicaStatus {
  /** The transport to the other members. */
  readonly peers: Peers;
  /** The peer addresses that a joining member uses until it has applied the membership entries. */
  readonly remotes: readonly PeerAddress[];
  /** The peer URLs of the members that this start has left behind, if it was forced. */
  readonly formerPeerUrls: readonly string[];
  /**
   * The part of the replica that protects the cluster from a member whose data is lost, or comes
   * from another cluster with the same IDs. The code that compares this member with its peers reads
   * here whether there is a reason to doubt the data, and reports its result here: `compared` if a
   * quorum agrees, or `stop` to stop the member.
   */
  readonly walGuard: Pick<
    WalGuard,
    | 'isUncompared'
    | 'isContradicted'
    | 'doubts'
    | 'mayHaveOlderPeers'
    | 'strangers'
    | 'compared'
    | 'stop'
  >;
}

/** For metrics, and for the log lines that explain why a member does not serve requests. */
export interface ReplicaDiagnostics extends ReplicaStatus {
  raftStatus(): RaftStatus;
  readonly peers: Pick<Peers, 'activeSinceMs' | 'failureOf'>;
  /** The number of this member's proposals whose callers are still waiting for a result. */
  readonly pendingProposals: number;
  /** The monotonic time at which the oldest waiting proposal or read began, or else infinity. */
  readonly waitingSinceMs: number;
  /** Whether the WAL write in flight has already taken longer than an election timeout. */
  readonly isDiskStalled: boolean;
  /** Whether this start ignored `--force-new-cluster`, because it is left from an earlier one. */
  readonly isForceLeftOn: boolean;
  /**
   * What this member is waiting for, as text for the log, in two situations: while it recovers from
   * the loss of its WAL, and while it has an empty log and no peer has told it yet whether it has
   * run before. It is `null` at all other times.
   */
  readonly awaited: WaitExplanation | null;
}
