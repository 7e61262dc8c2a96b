/** Keeps the transport's peers in step with the membership, and notices this member's removal. */

import { errors } from '../base/errors.ts';
import type { Clock } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import { isJoint } from '../raft/membership.ts';
import type { Peers } from '../raft/peers.ts';
import type { StateMachine } from './apply/state-machine.ts';
import { Waiters } from './waiting.ts';

/** As in etcd, a removed member keeps running this long, so that its peers learn of the commit. */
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
  /** When to call `onRemoved`, or `null` if this member has not been removed. */
  #shutdownAtMs: number | null = null;

  constructor(self: MemberId, peers: Pick<Peers, 'setMembers'>, options: PeerListOptions) {
    this.#self = self;
    this.#peers = peers;
    this.#options = options;
  }

  /** Called at startup, after each conf change and after a snapshot. */
  update({ members, leaving, confState }: StateMachine): void {
    const gone = new Set([...members.removed()].filter((id) => !leaving.has(id)));
    // A voter whose URLs are unknown announces them when it dials this member.
    const reachable = leaving.list.filter(({ peerUrls }) => peerUrls.length > 0);
    this.#peers.setMembers([...members.list(), ...reachable], gone);
    this.#isChanging = isJoint(confState) || leaving.list.length > 0;
    if (gone.has(this.#self)) this.removed();
    else if (!this.#isChanging) this.#resolveAll();
  }

  /** This member is no longer needed, according to its own state or to a peer. */
  removed(): void {
    this.#shutdownAtMs ??= this.#options.clock.monotonic() + REMOVED_GRACE_MS;
    this.#resolveAll();
  }

  /** Resolves once no joint change is under way. Rejects with `timeout` or `stopped`. */
  whenSettled(timeoutMs: number): Promise<void> {
    if (!this.#isChanging || this.#shutdownAtMs !== null) return Promise.resolve();
    if (this.#isStopped) return Promise.reject(errors.stopped);
    return this.#waiters.add({}, this.#options.clock.monotonic(), timeoutMs);
  }

  /** Called at the end of each turn. */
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
