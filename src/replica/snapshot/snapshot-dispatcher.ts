/**
 * Connects the sending of snapshots with Raft. A snapshot is sent for one of two reasons: Raft
 * wants one for a follower that needs compacted entries, or a peer has asked for one to rebuild its
 * backend. In both cases `Snapshots` transfers the data, and Raft is told when that has ended.
 */

import { EMPTY_BYTES, type Index, type MemberId } from '../../base/types.ts';
import { AlarmType } from '../../codec/gen/etcdserverpb.ts';
import type { Message } from '../../raft/messages.ts';
import type { Peers, SnapMessage } from '../../raft/peers.ts';
import type { Raft } from '../../raft/raft.ts';
import type { Durability } from '../durability.ts';
import type { Snapshots } from './snapshot.ts';
import { REQUEST_TERM } from './snapshot-request.ts';

interface DispatcherParts {
  readonly raft: Pick<
    Raft,
    'id' | 'state' | 'snapshotSent' | 'propose' | 'appliedIndex' | 'compactLog'
  >;
  readonly peers: Pick<Peers, 'activeSinceMs' | 'checksProposalTerms'>;
  readonly durability: Pick<Durability, 'state'>;
  readonly snapshots: Pick<Snapshots, 'send'>;
  readonly fail: (error: unknown) => void;
}

/**
 * What `SnapshotDispatcher` needs from the replica's loop: `schedule` requests another turn, and
 * `runOrFail` runs a function and stops the replica if it throws.
 */
interface DispatcherLoop {
  schedule(): void;
  runOrFail(step: () => void): void;
}

export class SnapshotDispatcher {
  readonly #parts: DispatcherParts;
  readonly #loop: DispatcherLoop;

  constructor(parts: DispatcherParts, loop: DispatcherLoop) {
    this.#parts = parts;
    this.#loop = loop;
  }

  /** Returns whether an outgoing message leads to a snapshot, and must not be sent itself. */
  intercept(message: Message): boolean {
    if (message.type === 'app') return this.#hideJointChange(message);
    if (message.type === 'snap') this.#sendToFollower(message);
    return message.type === 'snap';
  }

  /**
   * Go's etcd crashes on the entries of a joint change. All members supported them when they were
   * proposed, but one may have joined or been migrated since. So unless the receiver's stream shows
   * that it runs etcd-node, the log is compacted, and Raft's next attempt is a snapshot.
   */
  #hideJointChange({ to, entries }: Extract<Message, { type: 'app' }>): boolean {
    const { raft, peers } = this.#parts;
    const joint = entries.find(({ type }) => type === 'conf-change-v2');
    if (joint === undefined || joint.index > raft.appliedIndex) return false;
    if (peers.checksProposalTerms(to)) return false;
    raft.compactLog(joint.index);
    return true;
  }

  /** Sends the snapshot that Raft has asked for with `message`, and reports the result to Raft. */
  #sendToFollower(message: SnapMessage): void {
    const { raft, snapshots, fail } = this.#parts;
    const report = (isSent: boolean): void => {
      raft.snapshotSent(message.to, isSent);
      // Propose an empty entry after the snapshot, in case the receiver runs Go's etcd. That
      // program advances its applied index only when it applies entries, and not when it installs a
      // snapshot. While its applied index is more than 5000 behind the commit index, it rejects all
      // its own proposals, even the one that publishes its name and client URLs.
      if (isSent && raft.state === 'leader') raft.propose(EMPTY_BYTES);
      this.#loop.schedule();
    };
    snapshots.send(message)?.then((isSent) => this.#loop.runOrFail(() => report(isSent)), fail);
  }

  /**
   * Sends a snapshot at `index` or later to a peer that has asked for one to rebuild its backend
   * (`snapshot-request.ts`). The request is ignored if this member has not applied that index, is
   * not connected to the peer, or knows of a CORRUPT alarm.
   */
  sendRequested(to: MemberId, index: Index): void {
    const { raft, peers, durability, snapshots, fail } = this.#parts;
    const { state } = durability;
    if (state.appliedIndex < index || peers.activeSinceMs(to) === null) return;
    if (state.alarms.has(AlarmType.CORRUPT)) return;
    const snapshot = { metadata: state.position, data: EMPTY_BYTES };
    snapshots.send({ type: 'snap', from: raft.id, to, term: REQUEST_TERM, snapshot })?.then(
      // A peer is sent one snapshot at a time, so any that Raft wanted to send to it meanwhile was
      // skipped. Report that one as failed, or Raft would wait for its result and never retry.
      () => this.#loop.runOrFail(() => raft.snapshotSent(to, false)),
      fail,
    );
  }
}
