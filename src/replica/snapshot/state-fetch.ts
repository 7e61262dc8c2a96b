/**
 * Fetches the applied state from other members, for a member that has an intact WAL but no usable
 * backend. Any state at or after the WAL's last snapshot record suffices, because a normal start
 * then applies the rest from the WAL. The peer that supplies the state is called the *donor*.
 *
 * Each peer is first asked for a snapshot (`snapshot-request.ts`). Go's etcd ignores that request,
 * and sends a snapshot only from a leader to a lagging follower. So this member also rejects the
 * leader's appends as if its log were empty, which makes the leader send a snapshot or its whole
 * log. But a leader never lowers a follower's match index within its term, and sends nothing from
 * below it. This member may therefore have to force a leader change, which resets that index.
 *
 * Safety: the entries in this member's log are not modified, and it acknowledges only indexes that
 * are known to be committed. Terms and votes are handled by a normal Raft instance over the real
 * log. That instance has an empty configuration, so it never campaigns.
 */

import { must } from '../../base/assert.ts';
import { limits } from '../../base/limits.ts';
import { pause } from '../../base/ports.ts';
import { reached } from '../../base/rare-states.ts';
import { EMPTY_BYTES, type Index, type MemberId } from '../../base/types.ts';
import { EMPTY_CONF_STATE } from '../../raft/membership.ts';
import type { Message } from '../../raft/messages.ts';
import type { Peers, SnapMessage } from '../../raft/peers.ts';
import type { Raft } from '../../raft/raft.ts';
import { LOST_LOG } from '../../raft/validation.ts';
import type { Recovered } from '../../wal/wal.ts';
import { flushState, type Rebuilding, replay } from '../apply/replay.ts';
import { hashIn } from '../apply/state-hash.ts';
import type { StateMachine } from '../apply/state-machine.ts';
import { restoreRaft } from '../bootstrap/bootstrap.ts';
import { BootstrapError } from '../bootstrap/bootstrap-error.ts';
import { readMarkers, setMarker } from '../data-loss/markers.ts';
import { verdictOn } from '../data-loss/policy.ts';
import { isBlank } from '../data-loss/wal-guard.ts';
import type { ReceivedSnapshot } from '../durability.ts';
import { loadPeerSnapshot } from './snapshot.ts';
import { snapshotRequest } from './snapshot-request.ts';

interface FetchOptions extends Rebuilding {
  readonly recovered: Recovered;
  /**
   * If the leader sends log entries instead of a snapshot, they are applied up to this index, and
   * the fetch is then complete. The caller must know this index to be committed.
   */
  readonly index: Index;
  /**
   * Returns the lowest index at which a peer's snapshot is acceptable as the basis of the rebuilt
   * backend. The result can be lower than the `index` option, if the local WAL still has the
   * entries that bring such an older snapshot up to date.
   */
  readonly snapshotIndex: () => Index;
  readonly peers: Peers;
  /** The peers known so far. Messages from other senders are ignored. */
  readonly members: ReadonlySet<MemberId>;
  /**
   * Peers whose data failed verification in an earlier attempt to rebuild the backend. They are not
   * asked again, and their snapshots and entries are refused.
   */
  readonly distrusted: ReadonlySet<MemberId>;
}

export interface Fetched {
  readonly state: StateMachine;
  readonly donor: MemberId;
  /** The hash of the sender's whole backend, or `null` if it sent none. */
  readonly hash: number | null;
}

const POLL_MS = 10;
const REQUEST_INTERVAL_MS = 500;
/**
 * To rebuild its backend, this member asks each connected peer for a snapshot this many times. It
 * then tries to force a leader change, since a new leader may send the data that the current one
 * does not. The total number of requests allowed doubles with each forced change, so that a fetch
 * that keeps failing causes elections less and less often.
 */
const ROUNDS = 3;

/**
 * Fetches the state from a peer into the new backend `options.engine`, and resolves when it is on
 * disk. There is no timeout: it keeps waiting for a peer until `options.signal` aborts.
 */
export async function fetchState(options: FetchOptions): Promise<Fetched> {
  const { recovered } = options;
  const restored = { ...recovered, confState: EMPTY_CONF_STATE, applied: recovered.snapshot.index };
  const markers = await readMarkers(options);
  const raft = restoreRaft(options, recovered.metadata.memberId, restored, markers);
  return new StateFetch(options, raft).run();
}

class StateFetch {
  readonly #options: FetchOptions;
  readonly #raft: Raft;
  readonly #stop = new AbortController();
  readonly #messages: Message[] = [];
  #receiving: Promise<void> | null = null;
  #incoming: ReceivedSnapshot | null = null;
  /**
   * The latest term in which a heartbeat showed that the leader believes this member to have
   * entries that are missing from the backend being rebuilt. A leader never resends entries that a
   * follower has acknowledged in its term, so rejecting that leader's appends cannot help.
   */
  #stuckTerm: number | null = null;
  #fetched: Fetched | null = null;
  #requests = 0;
  #leaderChanges = 0;

  constructor(options: FetchOptions, raft: Raft) {
    this.#options = { ...options, signal: AbortSignal.any([options.signal, this.#stop.signal]) };
    this.#raft = raft;
  }

  async run(): Promise<Fetched> {
    const { clock, config, peers, members, state, signal } = this.#options;
    peers.start({
      message: (message) => {
        const hasRoom = this.#messages.length < limits.messagesQueuedMax;
        if (hasRoom && members.has(message.from)) this.#messages.push(message);
      },
      snapshot: (message, body) => this.#receive(message, body),
      unreachable: () => {},
      removed: () =>
        this.#stop.abort(
          new BootstrapError('the member has been permanently removed from the cluster'),
        ),
    });
    const timers = [
      clock.every(config.heartbeatInterval, () => this.#raft.tick()),
      clock.every(REQUEST_INTERVAL_MS, () => this.#request()),
    ];
    try {
      while (this.#incoming === null && state.appliedIndex < this.#options.index) {
        await pause(clock, POLL_MS, signal);
        signal.throwIfAborted();
        for (const message of this.#messages.splice(0)) await this.#handle(message);
      }
    } finally {
      for (const stop of timers) stop();
      this.#stop.abort();
      await Promise.allSettled([this.#receiving]);
    }
    await (this.#incoming?.replacement.commit(() => {}) ?? flushState(state));
    return must(this.#fetched, 'a state has a donor');
  }

  async #receive(message: SnapMessage, body: AsyncIterable<Uint8Array>): Promise<void> {
    const { members, state, signal } = this.#options;
    const index = this.#options.snapshotIndex();
    signal.throwIfAborted();
    if (this.#receiving !== null) throw new Error('another snapshot is being received');
    if (!members.has(message.from)) throw new Error('the sender is not a known member');
    if (this.#options.distrusted.has(message.from)) throw new Error('its last snapshot was wrong');
    if (message.snapshot.metadata.index < index) {
      throw new Error(`the WAL needs a snapshot at index ${index} or later`);
    }
    this.#receiving = loadPeerSnapshot(this.#options, state, message, body, signal).then(
      (incoming) => {
        this.#incoming = incoming;
        this.#fetched = {
          state: incoming.state,
          donor: message.from,
          hash: hashIn(message.snapshot.data),
        };
      },
      (error: unknown) => {
        this.#receiving = null;
        throw error;
      },
    );
    await this.#receiving;
  }

  async #handle(message: Message): Promise<void> {
    if (message.type === 'app') return this.#handleAppend(message);
    if (message.type === 'vote' || message.type === 'pre-vote') return this.#step(message);
    // A member that is also recovering from a lost WAL verifies the leader with a ReadIndex
    // request, and responds to no heartbeat until Raft has seen the response (`raft/recovery.ts`).
    // So that response must be passed on to Raft.
    if (message.type === 'read-index-resp') return this.#step(message);
    if (message.type !== 'heartbeat') return;
    await this.#step(message);
    if (message.commit > this.#options.state.appliedIndex) this.#stuckTerm = message.term;
  }

  async #step(message: Message): Promise<void> {
    const { peers, recovered, config } = this.#options;
    if (this.#raft.step(message) === LOST_LOG) {
      const { marker, error } = isBlank(this.#raft)
        ? verdictOn.emptiedLog(config, this.#raft.lastIndex, null)
        : verdictOn.shortLog(config, this.#raft.lastIndex);
      if (marker !== undefined) await setMarker(this.#options, marker);
      throw error;
    }
    const { send, persist } = this.#raft.takeReady();
    if (persist !== null) {
      await recovered.wal.append(persist);
      this.#raft.persisted();
    }
    peers.send([...send, ...(persist?.thenSend ?? [])]);
  }

  /**
   * Handles an append from the leader as if this member's log ended at the applied index of the
   * state being rebuilt, and applies the entries up to `options.index` directly to that state. This
   * is needed because a leader that still has its whole log responds to this member's rejections
   * with entries, not with a snapshot.
   */
  async #handleAppend({
    from,
    to,
    term,
    index,
    entries,
  }: Extract<Message, { type: 'app' }>): Promise<void> {
    const { peers, state } = this.#options;
    // Ignore appends from another term than this member's, and from a leader whose data has failed
    // verification. A new leader's heartbeat will update this member's term, and that leader then
    // sends its appends again.
    if (term !== this.#raft.term || this.#options.distrusted.has(from)) return;
    const response = { type: 'app-resp', from: to, to: from, term, logTerm: 0 } as const;
    const applied = state.appliedIndex;
    if (index > applied) {
      // In `#stuckTerm`, the leader believes that this member already has the missing entries (its
      // match index is past them), so it will never send them. It could respond to each rejection
      // by resending the same append at once, in a busy loop, so stay silent.
      if (term === this.#stuckTerm) return;
      return peers.send([{ ...response, index, reject: true, rejectHint: applied }]);
    }
    const needed = entries.filter(
      (entry) => entry.index > applied && entry.index <= this.#options.index,
    );
    await replay(this.#options, needed);
    if (this.#incoming === null) this.#fetched = { state, donor: from, hash: null };
    peers.send([{ ...response, index: state.appliedIndex, reject: false, rejectHint: 0 }]);
  }

  #request(): void {
    const { peers, members, snapshotIndex } = this.#options;
    const active = [...members].filter((id) => peers.activeSinceMs(id) !== null);
    const donors = active.filter((id) => !this.#options.distrusted.has(id));
    const to = donors[this.#requests % donors.length];
    if (to === undefined || this.#receiving !== null) return;
    peers.send([snapshotRequest(this.#raft.id, to, snapshotIndex())]);
    this.#requests++;
    if (this.#requests > ROUNDS * active.length * 2 ** this.#leaderChanges)
      this.#changeLeader(active);
  }

  /**
   * Forces a leader change if the current leader will not send the missing entries, because it
   * believes that this member already has them. A new leader has no such belief. Each call asks the
   * leader to transfer leadership to the next connected peer. When all peers have been tried, this
   * member sends a message with a higher term, which makes the leader step down.
   */
  #changeLeader(active: readonly MemberId[]): void {
    const { id, lead: to, term } = this.#raft;
    if (to === null || term !== this.#stuckTerm) return;
    const successor = active.filter((other) => other !== to)[this.#leaderChanges++];
    reached(
      successor === undefined ? 'a repair deposes the leader' : 'a repair transfers the leadership',
    );
    this.#options.peers.send([
      successor === undefined
        ? { type: 'heartbeat-resp', from: id, to, term: term + 1, context: EMPTY_BYTES }
        : { type: 'transfer-leader', from: successor, to, term },
    ]);
  }
}
