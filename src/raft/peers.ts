/** The port through which a member exchanges Raft messages and snapshots with the others. */

import type { StateImage } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import type { Message } from './messages.ts';

export type SnapMessage = Extract<Message, { readonly type: 'snap' }>;

/** What reaches this member from the others. */
export interface PeerEvents {
  message(message: Message): void;
  /** Messages to this member were lost, or may have been. */
  unreachable(id: MemberId): void;
  /**
   * A whole state arrives: the message, and the bytes of a bbolt file. Resolves once Raft has had
   * the message. Rejects, with nothing changed, when the state cannot be used.
   */
  snapshot(message: SnapMessage, body: AsyncIterable<Uint8Array>): Promise<void>;
  /** Another member says that this one was removed from the cluster for good. */
  removed(): void;
}

export interface PeerAddress {
  readonly id: MemberId;
  readonly peerUrls: readonly string[];
  readonly isLearner?: boolean;
}

/**
 * The other members. Sending may drop, delay, repeat or reorder, and never waits. Only `prop` is
 * not repeated: what is proposed twice is carried out twice.
 */
export interface Peers {
  /** Called once, before anything is sent. */
  start(events: PeerEvents): void;
  /** Anything but `snap`; messages to members that are not known are dropped. */
  send(messages: readonly Message[]): void;
  /** True when the member has taken the state. Closes the image. */
  sendSnapshot(message: SnapMessage, image: StateImage, signal: AbortSignal): Promise<boolean>;
  /**
   * Who is there, and who was removed for good. Members named in neither stay as they are: a
   * joiner learns the others' addresses before it has applied the entries that added them.
   */
  setMembers(members: readonly PeerAddress[], removed: ReadonlySet<MemberId>): void;
  /** Monotonic milliseconds since when messages have been getting through; `null`: they do not. */
  activeSinceMs(id: MemberId): number | null;
  /**
   * Whether a proposal that is sent to this member now can only reach a process that drops it if it
   * is bound to another term (`proposals.ts`).
   */
  checksProposalTerms(id: MemberId): boolean;
  close(): Promise<void>;
}
