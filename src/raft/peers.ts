/** The port through which a member exchanges Raft messages and snapshots with the others. */

import type { SnapshotImage } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import type { Message } from './messages.ts';

export type SnapMessage = Extract<Message, { readonly type: 'snap' }>;

/**
 * Whether messages get to a peer. `closed`: its stream to take them has ended, and no request has
 * reached it since. `refused`: it also turns new connections away, as the host of a dead process does.
 */
export type LinkState = 'open' | 'closed' | 'refused';

/** Callbacks through which the transport delivers input from peers. */
export interface PeerEvents {
  message(message: Message): void;
  /** A message of this cluster has arrived for another member ID. Raft must not see it. */
  misaddressed?(message: Message): void;
  /** Messages to peer `id` may have been lost. */
  unreachable(id: MemberId): void;
  /** A peer has turned a connection away, so `linkTo` may have a new result. */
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
   * Whether the connections with peer `id` are known to work, so that they need no link heartbeats
   * or probes. Only the test kit knows that. Both ends must get the same result. Default: false.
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
  /**
   * Whether peer `id` is known to drop a forwarded proposal that is bound to a term other than its
   * own (see `proposals.ts`). The result holds only for a proposal that is sent now. If it is false
   * because a stream has closed, `unreachable` has been called by the time this returns.
   */
  checksProposalTerms(id: MemberId): boolean;
  /** `open` for an unknown peer. */
  linkTo(id: MemberId): LinkState;
  close(): Promise<void>;
}
