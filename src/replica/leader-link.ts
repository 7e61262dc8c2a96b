/** What a follower knows about its connection to the leader, and so whether to forward writes. */

import type { Clock } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import type { LinkState, Peers } from '../raft/peers.ts';
import type { Raft } from '../raft/raft.ts';
import type { ReplicaOptions } from './options.ts';

/** After a stall this long, peers may have closed their streams, which time out after 5 s. */
const LONG_STALL_MS = 4000;

export class LeaderLink {
  readonly #options: ReplicaOptions;
  readonly #clock: Clock;
  readonly #raft: Raft;
  readonly #peers: Peers;
  /** The voters that ran etcd-node when they were last connected. */
  #ownKind: readonly MemberId[] = [];
  /** When the leader became unreachable. */
  #lostMs: number | null = null;
  #reconnectingUntilMs = Number.NEGATIVE_INFINITY;

  constructor(options: ReplicaOptions, raft: Raft, peers: Peers) {
    this.#options = options;
    this.#clock = options.clock;
    this.#raft = raft;
    this.#peers = peers;
  }

  /** Whether a message to the leader may have been lost, and it has not been reached since. */
  get isLost(): boolean {
    return this.#lostMs !== null;
  }

  /** Whether a stall has just ended, after which a stream may be dead without having failed yet. */
  isReconnecting(nowMs: number): boolean {
    return nowMs < this.#reconnectingUntilMs;
  }

  turnBegan(nowMs: number, previousMs: number): void {
    const { toleratesStalls, config } = this.#options;
    if (!toleratesStalls || nowMs - previousMs < LONG_STALL_MS) return;
    this.#reconnectingUntilMs = nowMs + config.heartbeatInterval;
  }

  unreachable(id: MemberId): void {
    if (id === this.#raft.lead) this.#lostMs ??= this.#clock.monotonic();
  }

  /** A message alone does not show that the leader lives, because its last ones may arrive late. */
  heardFrom(id: MemberId): void {
    if (this.#lostMs === null || id !== this.#raft.lead || this.#state !== 'open') return;
    const { heartbeatInterval } = this.#options.config;
    if (this.#clock.monotonic() - this.#lostMs >= heartbeatInterval) this.#lostMs = null;
  }

  leaderChanged(): void {
    this.#lostMs = null;
  }

  /** Whether to replace the leader without waiting for the election timeout. */
  get seemsDead(): boolean {
    return this.#options.failsOverFast === true && this.#state === 'refused';
  }

  /** Called with each tick, so that a voter is still known when it is down. */
  notePeers(): void {
    if (!this.#options.failsOverFast) return;
    this.#ownKind = this.#otherVoters.filter((id) =>
      this.#peers.linkTo(id) === 'open'
        ? this.#peers.checksProposalTerms(id)
        : this.#ownKind.includes(id),
    );
  }

  forgetDeadLeader(): void {
    const { lead } = this.#raft;
    if (lead === null || !this.seemsDead) return;
    // Safety: a renewal at a Go successor would drop the time that covers the old leader's renewals.
    this.notePeers();
    if (this.#otherVoters.some((id) => id !== lead && !this.#ownKind.includes(id))) return;
    if (this.#raft.forgetLeader()) this.#options.observer.leaderForgotten(lead);
  }

  get #otherVoters(): readonly MemberId[] {
    const { voters, votersOutgoing } = this.#raft.confState;
    return [...voters, ...votersOutgoing].filter((id) => id !== this.#raft.id);
  }

  get #state(): LinkState {
    const { lead } = this.#raft;
    return lead === null ? 'open' : this.#peers.linkTo(lead);
  }
}
