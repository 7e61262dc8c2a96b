/**
 * Raft's data types: entries, hard state, membership and messages. `codec/raftpb.ts` has their wire
 * format, and `wal/` has their format on disk.
 *
 * `Message` is a discriminated union, so each message type has only the fields that it uses.
 * etcd-io/raft also uses messages for local inputs, such as `MsgHup` and `MsgBeat`. Here those are
 * methods of `Raft`, so a peer cannot spoof them.
 */

import type { Index, MemberId, Term } from '../base/types.ts';

export type EntryType = 'normal' | 'conf-change' | 'conf-change-v2';

export interface Entry {
  readonly type: EntryType;
  readonly term: Term;
  readonly index: Index;
  /** Empty in a no-op entry, such as the first entry of a new leader. */
  readonly data: Uint8Array;
}

/** Persistent state. The term and vote must be durable before a vote or an ack is sent. */
export interface HardState {
  readonly term: Term;
  readonly vote: MemberId | null;
  readonly commit: Index;
}

export interface ConfState {
  readonly voters: readonly MemberId[];
  readonly learners: readonly MemberId[];
  readonly votersOutgoing: readonly MemberId[];
  readonly learnersNext: readonly MemberId[];
  readonly autoLeave: boolean;
}

export type ConfChangeType = 'add-node' | 'remove-node' | 'update-node' | 'add-learner-node';

export interface ConfChange {
  readonly id: bigint;
  readonly type: ConfChangeType;
  /** `null` (0 on the wire) makes the change a no-op. */
  readonly nodeId: MemberId | null;
  readonly context: Uint8Array;
}

export type ConfChangeTransition = 'auto' | 'joint-implicit' | 'joint-explicit';

export interface ConfChangeV2 {
  readonly transition: ConfChangeTransition;
  readonly changes: readonly { readonly type: ConfChangeType; readonly nodeId: MemberId }[];
  readonly context: Uint8Array;
}

export interface SnapshotMetadata {
  readonly index: Index;
  readonly term: Term;
  readonly confState: ConfState;
}

export interface Snapshot {
  readonly metadata: SnapshotMetadata;
  readonly data: Uint8Array;
}

interface Envelope {
  readonly from: MemberId;
  readonly to: MemberId;
}

/**
 * An extension of the vote and pre-vote messages: the index and term of the sender's last committed
 * entry. It lets a member learn that a conf change is committed while there is no leader to tell it
 * (`commit-hints.ts`). Go's etcd ignores the fields that carry it.
 */
export interface CommitHint {
  readonly committed?: { readonly index: Index; readonly term: Term };
}

/** A message between members. Field names follow raftpb. */
export type Message = Envelope &
  (
    | { readonly type: 'prop'; readonly entries: readonly Entry[] }
    | {
        readonly type: 'app';
        readonly term: Term;
        /** Index of the entry that precedes `entries`. */
        readonly index: Index;
        readonly logTerm: Term;
        readonly entries: readonly Entry[];
        readonly commit: Index;
      }
    | {
        readonly type: 'app-resp';
        readonly term: Term;
        /** The last matching index or, if `reject` is set, the `index` of the rejected append. */
        readonly index: Index;
        readonly reject: boolean;
        readonly rejectHint: Index;
        readonly logTerm: Term;
      }
    | (CommitHint & {
        readonly type: 'vote' | 'pre-vote';
        readonly term: Term;
        readonly index: Index;
        readonly logTerm: Term;
        /** `CampaignTransfer` on a leader transfer, else empty. */
        readonly context: Uint8Array;
      })
    | (CommitHint & {
        readonly type: 'vote-resp' | 'pre-vote-resp';
        readonly term: Term;
        readonly reject: boolean;
      })
    | { readonly type: 'snap'; readonly term: Term; readonly snapshot: Snapshot }
    | {
        readonly type: 'heartbeat';
        readonly term: Term;
        readonly commit: Index;
        readonly context: Uint8Array;
      }
    | { readonly type: 'heartbeat-resp'; readonly term: Term; readonly context: Uint8Array }
    | { readonly type: 'timeout-now'; readonly term: Term }
    | { readonly type: 'transfer-leader'; readonly term: Term }
    | { readonly type: 'read-index'; readonly context: Uint8Array }
    | {
        readonly type: 'read-index-resp';
        readonly term: Term;
        readonly index: Index;
        readonly context: Uint8Array;
      }
  );

export type MessageType = Message['type'];
