/**
 * Fetches state from the cluster for a member with an intact WAL but no usable backend. Any state
 * at or after the WAL's last snapshot record suffices; normal recovery continues from there.
 *
 * Each peer is first asked for a snapshot (`snapshot-request.ts`). Go's etcd sends one only from a
 * leader to a lagging follower, so we also reject appends as if our log were empty. A leader never
 * lowers a follower's match index within its term, so we may have to force a leader change, which
 * resets that index.
 *
 * Safety: the log's entries are not modified, and only indexes known to be committed are
 * acknowledged. Terms and votes go through a normal Raft instance over that log, which has no
 * configuration and so never campaigns.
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
import type { ReceivedSnapshot } from '../durability.ts';
import { loadPeerSnapshot } from './snapshot.ts';
import { snapshotRequest } from './snapshot-request.ts';

interface FetchOptions extends Rebuilding {
  readonly recovered: Recovered;
  /** The index up to which the leader's entries are applied. It is known to be committed. */
  readonly index: Index;
  /** The lowest acceptable snapshot index. It is below `index` if the WAL can supply the rest. */
  readonly snapshotIndex: () => Index;
  readonly peers: Peers;
  /** The peers known so far. Messages from other senders are ignored. */
  readonly members: ReadonlySet<MemberId>;
  /** Peers whose state has failed verification. */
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
/** Snapshot requests per peer before we force a leader change. Each forced change doubles it. */
const ROUNDS = 3;

/** Resolves when the state is durable in the engine. Waits for peers until `signal` aborts. */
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
  /** The last term in which the leader's match index for us was ahead of the rebuilt state. */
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
    // Without its confirmation, a member that has also lost its WAL would answer no heartbeat.
    if (message.type === 'read-index-resp') return this.#step(message);
    if (message.type !== 'heartbeat') return;
    await this.#step(message);
    if (message.commit > this.#options.state.appliedIndex) this.#stuckTerm = message.term;
  }

  async #step(message: Message): Promise<void> {
    const { peers, recovered, config } = this.#options;
    if (this.#raft.step(message) === LOST_LOG) {
      const { marker, error } = verdictOn.shortLog(config, this.#raft.lastIndex, null);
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
   * Applies the leader's entries up to `options.index` directly to the state being rebuilt. A
   * leader that still has its whole log responds to our rejections with entries, not a snapshot.
   */
  async #handleAppend({
    from,
    to,
    term,
    index,
    entries,
  }: Extract<Message, { type: 'app' }>): Promise<void> {
    const { peers, state } = this.#options;
    // Ignore appends from other terms. A new leader resends them after a heartbeat sets our term.
    if (term !== this.#raft.term || this.#options.distrusted.has(from)) return;
    const response = { type: 'app-resp', from: to, to: from, term, logTerm: 0 } as const;
    const applied = state.appliedIndex;
    if (index > applied) {
      // This leader cannot lower our match index, so a rejection could cause a busy resend loop.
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

  /** Transfers leadership to the next untried peer, or deposes the leader if no peer is left. */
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
