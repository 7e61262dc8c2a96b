/**
 * Proposes v2 writes, and the SYNC entries that expire keys, in an encoding that the other members
 * can apply. A write is refused if it would exceed the store's size limit, or if a member has no v2
 * store and would lose the data.
 */

import { assert } from '../base/assert.ts';
import { EtcdError, errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Cancellable, Clock } from '../base/ports.ts';
import { hexId, type MemberId } from '../base/types.ts';
import { lacksV2, MIN_CLUSTER_VERSION } from '../base/version.ts';
import { EMPTY_V2_REQUEST, encodeV2Request, type V2Request } from '../codec/v2-request.ts';
import type { PeerRequests } from '../peer/client.ts';
import type { ReplicaReads, ReplicaWrites } from '../replica/roles.ts';
import { v2Limits } from './limits.ts';
import { PeerSupport } from './peer-support.ts';
import { KeyError } from './store/errors.ts';
import { type KeyEvent, NS_PER_MS, parentOf } from './store/node.ts';
import { type Outcome, Store } from './store/store.ts';
import { sizeOf } from './store/tree.ts';

/** How often the other members' v2 support is polled while v2 is in use. */
const REFRESH_MS = 1000;
const INCOMPLETE =
  'this member missed v2 entries while it, or the leader that sent it a snapshot, ran without ' +
  'v2 support; remove it from the cluster and add it again with an empty data directory';

export class Replication {
  readonly #replica: ReplicaReads & ReplicaWrites;
  readonly #clock: Clock;
  readonly #support: PeerSupport;
  readonly #pending = { writes: 0, bytes: 0, growth: 0 };
  #refreshedMs = Number.NEGATIVE_INFINITY;
  #preparing: Promise<void> | null = null;
  /** Whether this process has made sure that all members count the v2 index from the same value. */
  #isAligned = false;
  #isExpiring = false;
  #lastTimestamp = 0n;

  constructor(
    replica: ReplicaReads & ReplicaWrites,
    peers: Pick<PeerRequests, 'version'>,
    clock: Clock,
  ) {
    this.#replica = replica;
    this.#clock = clock;
    this.#support = new PeerSupport(replica, peers);
  }

  /** The current v2 store. Do not keep it across an await, because a snapshot replaces it. */
  get store(): Store {
    const { v2 } = this.#replica.view();
    assert(v2 instanceof Store, 'the replica was opened with the v2 backend');
    return v2;
  }

  /** Returns the store, or throws if it is incomplete. An incomplete store would look empty. */
  get completeStore(): Store {
    if (this.store.missedUpTo > 0) throw unavailable(INCOMPLETE);
    return this.store;
  }

  /**
   * Resolves once the v2 store may be served. If this member may have missed v2 entries, it first
   * asks its peers, and rejects unless the cluster has no v2 data.
   */
  async ready(): Promise<void> {
    if (this.store.missedUpTo > 0) await this.#prepare();
  }

  /** Waits until a quorum read may be served. Unlike in etcd, this adds no entry to the log. */
  readBarrier(): Promise<void> {
    return this.#replica.readBarrier();
  }

  /**
   * Returns the time from which a TTL counts, in Unix nanoseconds. The sub-millisecond digits hold
   * a counter and part of the member ID to avoid ties, because Go members expire keys with equal
   * times in an unspecified order.
   */
  timestamp(): bigint {
    const now = this.#nowNs();
    const next = this.#lastTimestamp + 1000n;
    const isSameMs = next / NS_PER_MS === now / NS_PER_MS && next > now + 999n;
    this.#lastTimestamp = isSameMs ? next : now + (this.#replica.memberId % 1000n);
    return this.#lastTimestamp;
  }

  /**
   * Proposes a write, and resolves when this member has applied it. Rejects with a `KeyError` or an
   * `EtcdError`. If `caller` cancels while there is no leader, the write is dropped: its expiry
   * time is already fixed, and could be outdated by the time a leader is elected.
   */
  async write(request: V2Request, caller?: Cancellable): Promise<KeyEvent> {
    const pending = this.#pending;
    const bytes = request.path.length + request.value.length + request.prevValue.length;
    const growth = this.#growth(request);
    if (
      pending.writes >= v2Limits.pendingWritesMax ||
      pending.bytes > v2Limits.pendingBytesMax ||
      this.#replica.commit - this.#replica.applied > limits.applyBacklogEntriesMax
    ) {
      throw errors.tooManyRequests;
    }
    if (growth > 0 && this.store.tree.bytes + pending.growth + growth > v2Limits.storeBytesMax) {
      throw unavailable(`the v2 store is limited to ${v2Limits.storeBytesMax} bytes; delete keys`);
    }
    pending.writes++;
    pending.bytes += bytes;
    pending.growth += growth;
    try {
      if (!this.#isAligned || !this.#support.isCurrent || this.#obstacle() !== null)
        await this.#prepare();
      else this.#refreshInBackground();
      const { v2: result } = await this.#propose(request, caller);
      if (result === null) throw unavailable(INCOMPLETE);
      if (result instanceof KeyError) throw result;
      return result;
    } finally {
      pending.writes--;
      pending.bytes -= bytes;
      pending.growth -= growth;
    }
  }

  /**
   * Called on every tick to propose a SYNC entry, which deletes expired keys. Followers propose it
   * only if the leader has missed v2 entries, and so does not know which keys expire.
   */
  async expire(): Promise<void> {
    const { lead, isLeader } = this.#replica;
    const next = this.store.tree.nextToExpire;
    if (next === undefined || lead === null || this.#isExpiring) return;
    const time = this.#nowNs() + NS_PER_MS - 1n;
    if (next.expires > time) return;
    this.#refreshInBackground();
    if (!isLeader && this.#support.of(lead) !== 'incomplete') return;
    // An entry in etcd 3.4's v2 format would crash etcd 3.6, so check for such members first.
    if (!this.#isPrivate && (!this.#support.isCurrent || this.#obstacle() !== null)) return;
    this.#isExpiring = true;
    try {
      await this.#propose({ ...EMPTY_V2_REQUEST, method: 'SYNC', time });
    } catch (error) {
      // If the proposal fails, the next tick retries it.
      if (!(error instanceof EtcdError)) throw error;
    } finally {
      this.#isExpiring = false;
    }
  }

  /** Bytes that a write would add to the store, including the directories it creates. */
  #growth(request: V2Request): number {
    if (request.method === 'DELETE' || request.refresh) return 0;
    const path = request.method === 'POST' ? `${request.path}/${'0'.repeat(20)}` : request.path;
    const closest = this.store.tree.closest(path);
    let bytes = sizeOf({ path, value: request.value });
    if (closest.path === path) return Math.max(0, bytes - sizeOf(closest));
    for (let dir = parentOf(path); dir !== closest.path; dir = parentOf(dir)) {
      bytes += sizeOf({ path: dir, value: '' });
    }
    return bytes;
  }

  /**
   * Whether v2 entries use etcd-node's private encoding. They do once the cluster version rules out
   * members of etcd 3.4 and 3.5, which need etcd's encoding.
   */
  get #isPrivate(): boolean {
    return lacksV2(this.#replica.view().clusterVersion);
  }

  /** Returns why v2 writes must be refused now, or `null` if they are allowed. */
  #obstacle(): string | null {
    const without = this.#support.find('none');
    if (without !== undefined) {
      return (
        `member ${hexId(without)} has no v2 store ` +
        `(etcd 3.6 or later, or an older etcd-node); replace or remove it`
      );
    }
    const { clusterVersion } = this.#replica.view();
    const isUndecided = clusterVersion === '' || clusterVersion === MIN_CLUSTER_VERSION;
    const unseen = isUndecided ? this.#support.find('unknown') : undefined;
    return unseen === undefined ? null : notSeen(unseen);
  }

  #prepare(): Promise<void> {
    this.#preparing ??= this.#checkAndAlign().finally(() => {
      this.#preparing = null;
    });
    return this.#preparing;
  }

  async #checkAndAlign(): Promise<void> {
    const support = this.#support;
    if (this.store.isEmpty) await this.readBarrier();
    const emptyAt = this.store.isEmpty ? this.#replica.applied : null;
    await support.refresh();
    const obstacle = this.#obstacle();
    if (obstacle !== null) throw unavailable(obstacle);
    const isIncomplete = this.store.missedUpTo > 0;
    if (isIncomplete) {
      if (support.find('data', 'go') !== undefined) throw unavailable(INCOMPLETE);
      const unseen = support.find('unknown');
      if (unseen !== undefined) throw unavailable(notSeen(unseen));
    }
    // An ALIGN entry sets the same v2 index on all etcd-node members. Go members do not apply it
    // and would keep a different index, so propose it only if there are certainly none.
    const mayAlign = this.#isPrivate || support.find('go', 'unknown') === undefined;
    const isNeeded = isIncomplete || support.find('incomplete', 'unknown') !== undefined;
    if (emptyAt !== null && mayAlign && isNeeded) {
      await this.#propose({ ...EMPTY_V2_REQUEST, method: 'ALIGN', since: emptyAt });
    }
    this.#isAligned = true;
  }

  #refreshInBackground(): void {
    const nowMs = this.#clock.monotonic();
    if (nowMs - this.#refreshedMs < REFRESH_MS) return;
    this.#refreshedMs = nowMs;
    void this.#support.refresh();
  }

  #propose(request: V2Request, caller?: Cancellable): Promise<Outcome> {
    const form = this.#isPrivate ? 'private' : 'nested';
    const encode = (id: bigint): Uint8Array => encodeV2Request({ ...request, id }, form);
    return this.#replica.proposeEncoded('normal', encode, caller);
  }

  #nowNs(): bigint {
    return BigInt(Math.floor(this.#clock.now())) * NS_PER_MS;
  }
}

function notSeen(id: MemberId): string {
  return `member ${hexId(id)} must be reachable once before the v2 API can be used`;
}

function unavailable(cause: string): KeyError {
  return new KeyError('raftInternal', cause);
}
