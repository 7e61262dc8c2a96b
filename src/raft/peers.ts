/**
 * The interface through which a member exchanges Raft messages and snapshots with the other
 * members. It corresponds to etcd's `rafthttp.Transporter`, and `peer/transport.ts` implements it
 * over HTTP.
 *
 * See `proposals.ts` for bound proposals.
 */

import type { SnapshotImage } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import type { Message } from './messages.ts';

export type SnapMessage = Extract<Message, { readonly type: 'snap' }>;

/**
 * Whether the messages that this member sends can reach a peer.
 * - `open`: the stream on which the peer receives our messages is open or, without that stream, our
 *   last HTTP request to the peer succeeded.
 * - `closed`: that stream is not open, and no request has reached the peer since it closed, or the
 *   last request failed.
 * - `refused`: the peer also refuses our new connections, or closes them without a response. This
 *   is how a running host behaves when the member's process has died.
 */
export type LinkState = 'open' | 'closed' | 'refused';

/** Callbacks through which the transport delivers input from peers. */
export interface PeerEvents {
  message(message: Message): void;
  /**
   * Reports a message that has this cluster's ID, but is addressed to a different member ID. It
   * must not be passed to Raft. It is reported because it can reveal another leader to a member
   * that believes itself to be the only voter.
   */
  misaddressed?(message: Message): void;
  /** Messages to peer `id` may have been lost. */
  unreachable(id: MemberId): void;
  /**
   * Reports that a peer has refused a connection, as the host of a dead process does. A follower
   * can then check at once whether that peer is its leader, and start an election early.
   */
  refused?(): void;
  /**
   * Delivers a snapshot, whose `body` is a bbolt file. Resolves once the file is validated and
   * offered to Raft, and does not wait for it to replace the member's state. Rejects without
   * changing anything if the snapshot is unusable or another is being received or installed.
   */
  snapshot(message: SnapMessage, body: AsyncIterable<Uint8Array>): Promise<void>;
  /** A peer reports that this member was permanently removed from the cluster. */
  removed(): void;
  /**
   * Whether the connections with peer `id` are known to work. If so, the transport skips the link
   * heartbeats and probes with which it would otherwise detect a broken connection. Only the test
   * kit can know this, because it runs both members and injects the network faults itself. Both
   * members must get the same result, or one would time out waiting for heartbeats that the other
   * does not send. Default: false.
   */
  isLinkSound?(id: MemberId): boolean;
}

export interface PeerAddress {
  readonly id: MemberId;
  readonly peerUrls: readonly string[];
  readonly isLearner?: boolean;
}

/**
 * The transport to the other members. It never blocks, and may drop, delay, duplicate or reorder
 * messages. It must not duplicate a `prop`, because the proposal would be applied twice.
 */
export interface Peers {
  /** Called once, before anything is sent. */
  start(events: PeerEvents): void;
  /** Sends messages of any type except `snap`. Messages to unknown members are dropped. */
  send(messages: readonly Message[]): void;
  /** Resolves to true if the peer accepted the snapshot. Closes `image`. */
  sendSnapshot(message: SnapMessage, image: SnapshotImage, signal: AbortSignal): Promise<boolean>;
  /**
   * Adds or updates `members`, and drops `removed`. Peers in neither list are kept, because a
   * joining member learns their addresses before it applies the entries that added them.
   */
  setMembers(members: readonly PeerAddress[], removed: ReadonlySet<MemberId>): void;
  /** Monotonic time at which the connection to the peer became active, or `null` if it is down. */
  activeSinceMs(id: MemberId): number | null;
  /** Why the connection to the peer is down, or `null` if it is not or the reason is unknown. */
  failureOf?(id: MemberId): string | null;
  /**
   * Whether peer `id` checks the term of forwarded proposals. Such a peer drops a proposal whose
   * entry names a term other than the peer's current one, which lets the proposer retry safely
   * after an election. Go's etcd makes no such check.
   *
   * A peer announces its support when it opens a stream, and it may restart as a different program.
   * The result therefore holds only for a proposal that is sent immediately. If the result is false
   * because the stream has closed, `PeerEvents.unreachable` has been called before this returns.
   */
  checksProposalTerms(id: MemberId): boolean;
  /** Whether messages can currently reach peer `id`. Returns `open` if the peer is unknown. */
  linkTo(id: MemberId): LinkState;
  close(): Promise<void>;
}
