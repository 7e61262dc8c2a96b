/** What a replica needs from its owner, and the events that it reports. */

import type { ClusterId, Index, MemberId, Term } from '../base/types.ts';
import type { Entry, Message } from '../raft/messages.ts';
import type { Peers } from '../raft/peers.ts';
import type { GiveWayReason, Role } from '../raft/raft.ts';
import type { WalObserver } from '../wal/wal.ts';
import type { CompactionObserver } from './apply/compaction-runner.ts';
import type { Member } from './apply/members.ts';
import type { Applied } from './apply/state-machine.ts';
import type { BootstrapOptions, Bootstrapped } from './bootstrap/bootstrap.ts';
import type { DurabilityObserver } from './durability.ts';
import type { ReadObserver } from './read-barriers.ts';

/** Events for logs and metrics. Other values are read from the replica on demand. */
export interface ReplicaObserver extends ReadObserver, DurabilityObserver {
  readonly wal: WalObserver;
  readonly compactions: CompactionObserver;
  /** Recovery or bootstrap has finished, so the member and cluster IDs are known. */
  bootstrapped(started: Bootstrapped): void;
  entryApplied(applied: Applied, seconds: number, entry: Entry): void;
  /** A local proposal was applied, `seconds` after it was made. */
  requestCompleted(kind: string, seconds: number): void;
  proposalFailed(): void;
  /** Raft did not start an election, for the given reason. */
  campaignRefused(reason: string, term: Term): void;
  /** This leader has stepped down, because the others can do better without it. */
  gaveWay(successor: MemberId, reason: GiveWayReason): void;
  /** This follower does not wait for the election timeout, because its leader seems dead. */
  leaderForgotten(leader: MemberId): void;
  /** Raft dropped an invalid message from a peer. */
  messageRefused(message: Message, reason: string): void;
  /** The peer `witness` has shown that this member has run before, so it has lost its WAL. */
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

export interface ReplicaOptions extends BootstrapOptions {
  readonly observer: ReplicaObserver;
  /** Creates the peer transport, which calls `onRemote` when an unknown member dials this one. */
  readonly connect: (
    ids: Pick<Bootstrapped, 'memberId' | 'clusterId'>,
    onRemote: (id: MemberId, peerUrls: readonly string[]) => void,
  ) => Peers;
  /** Gets the member list at a peer URL (`wal-guard.ts`). Without it, no peer is asked. */
  readonly membersAt?: (
    url: string,
    timeoutMs: number,
  ) => Promise<{ readonly clusterId: ClusterId; readonly members: readonly Member[] }>;
  /** Called when a disk error, a lost WAL or a bug stops the replica. The owner must close it. */
  readonly onFatal: (error: unknown) => void;
  /** Called when this member was permanently removed from the cluster and must stop. */
  readonly onRemoved: () => void;
  /** If set, a gap between turns is a stall: it does not count against leases, and writes outlast it. */
  readonly toleratesStalls?: boolean | undefined;
  /** If set, this member replaces a dead leader early, and lets others do so with it. */
  readonly failsOverFast?: boolean | undefined;
  /** Called with the encoded state digest (`state-digest.ts`) at startup and after each flush. */
  readonly recordDigest?: ((digest: Uint8Array) => void) | undefined;
}
