/**
 * Keeps the transport's list of peers equal to the cluster's membership, and shuts this member down
 * when it has been removed. A voter that a change by joint consensus has removed counts as a member
 * for as long as the cluster still needs it (`leaving-voters.ts`).
 */

import { errors } from '../base/errors.ts';
import type { Clock } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import { isJoint } from '../raft/membership.ts';
import type { Peers } from '../raft/peers.ts';
import type { StateMachine } from './apply/state-machine.ts';
import { Waiters } from './waiting.ts';

/**
 * As in etcd, a member that has been removed keeps running this long, so that it can still tell its
 * peers that the conf change is committed.
 */
const REMOVED_GRACE_MS = 1000;

interface PeerListOptions {
  readonly clock: Pick<Clock, 'monotonic'>;
  readonly onRemoved: () => void;
}

export class PeerList {
  readonly #self: MemberId;
  readonly #peers: Pick<Peers, 'setMembers'>;
  readonly #options: PeerListOptions;
  readonly #waiters = new Waiters<object>();
  #isChanging = false;
  #isStopped = false;
  /**
   * The monotonic time at which to call `onRemoved`. It is `null` if this member has not been
   * removed, and infinite once the call has been made.
   */
  #shutdownAtMs: number | null = null;

  constructor(self: MemberId, peers: Pick<Peers, 'setMembers'>, options: PeerListOptions) {
    this.#self = self;
    this.#peers = peers;
    this.#options = options;
  }

  /**
   * Passes the current membership to the transport. Called at startup, after each conf change, and
   * after a snapshot has been installed.
   */
  update({ members, leaving, confState }: StateMachine): void {
    const gone = new Set([...members.removed()].filter((id) => !leaving.has(id)));
    // `leaving` lists the voters that a change by joint consensus has removed, but whose votes are
    // still needed. Leave out any such voter whose URLs were not stored. The transport learns the
    // URLs when that voter dials this member.
    const reachable = leaving.list.filter(({ peerUrls }) => peerUrls.length > 0);
    this.#peers.setMembers([...members.list(), ...reachable], gone);
    this.#isChanging = isJoint(confState) || leaving.list.length > 0;
    if (gone.has(this.#self)) this.removed();
    else if (!this.#isChanging) this.#resolveAll();
  }

  /**
   * Schedules this member's shutdown. Called when its own membership table shows that it has been
   * removed and is no longer needed, or when a peer reports that it has been removed.
   */
  removed(): void {
    this.#shutdownAtMs ??= this.#options.clock.monotonic() + REMOVED_GRACE_MS;
    this.#resolveAll();
  }

  /**
   * Resolves once no change by joint consensus is in progress, or this member has been removed.
   * Rejects with `timeout` or `stopped`.
   */
  whenSettled(timeoutMs: number): Promise<void> {
    if (!this.#isChanging || this.#shutdownAtMs !== null) return Promise.resolve();
    if (this.#isStopped) return Promise.reject(errors.stopped);
    return this.#waiters.add({}, this.#options.clock.monotonic(), timeoutMs);
  }

  /**
   * Called at the end of each turn of the replica's loop. Rejects the callers that have waited too
   * long for a membership change to complete. If this member was removed from the cluster and its
   * grace period is over, calls `onRemoved` to shut it down.
   */
  expire(nowMs: number): void {
    this.#waiters.expire(nowMs, () => errors.timeout);
    if (this.#shutdownAtMs === null || nowMs < this.#shutdownAtMs) return;
    this.#shutdownAtMs = Number.POSITIVE_INFINITY;
    this.#options.onRemoved();
  }

  stop(): void {
    this.#isStopped = true;
    this.#waiters.rejectAll(errors.stopped);
  }

  #resolveAll(): void {
    for (const waiter of this.#waiters.all()) this.#waiters.resolve(waiter);
  }
}
