/**
 * Tracks what a follower knows about its connection to the leader. The replica's loop decides from
 * this whether to forward proposals now or to keep them, and whether to start an election without
 * waiting for the election timeout.
 */

import type { Clock } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import type { LinkState, Peers } from '../raft/peers.ts';
import type { Raft } from '../raft/raft.ts';
import type { ReplicaOptions } from './options.ts';

/**
 * If this process has not run for this long, its peers may have closed their streams to it, because
 * a stream times out after five seconds of silence.
 */
const LONG_STALL_MS = 4000;

export class LeaderLink {
  readonly #options: ReplicaOptions;
  readonly #clock: Clock;
  readonly #raft: Raft;
  readonly #peers: Peers;
  /**
   * The voters that ran etcd-node, and not Go's etcd, when they were last connected. A peer
   * is recognized as etcd-node if it announces that it checks the term of forwarded proposals.
   */
  #ownKind: readonly MemberId[] = [];
  /** When the transport first reported the leader as unreachable, or `null` if it is reachable. */
  #lostMs: number | null = null;
  #reconnectingUntilMs = Number.NEGATIVE_INFINITY;

  constructor(options: ReplicaOptions, raft: Raft, peers: Peers) {
    this.#options = options;
    this.#clock = options.clock;
    this.#raft = raft;
    this.#peers = peers;
  }

  /**
   * Whether a message to the leader may have been lost, and the connection has not been seen to
   * work again since.
   */
  get isLost(): boolean {
    return this.#lostMs !== null;
  }

  /**
   * Whether this process has just resumed after a long stall. The leader may have closed its stream
   * meanwhile without this member having noticed yet, so a proposal forwarded now could be lost.
   */
  isReconnecting(nowMs: number): boolean {
    return nowMs < this.#reconnectingUntilMs;
  }

  /**
   * Detects a stall of the process, from a long gap between the start of the previous turn of the
   * replica's loop (`previousMs`) and the start of this one. The peers may have closed their
   * connections during the stall. So this member then forwards no proposals for one heartbeat
   * interval, which gives it time to notice a closed connection.
   */
  turnBegan(nowMs: number, previousMs: number): void {
    const { toleratesStalls, config } = this.#options;
    if (!toleratesStalls || nowMs - previousMs < LONG_STALL_MS) return;
    this.#reconnectingUntilMs = nowMs + config.heartbeatInterval;
  }

  unreachable(id: MemberId): void {
    if (id === this.#raft.lead) this.#lostMs ??= this.#clock.monotonic();
  }

  /**
   * Called for each message from a peer. If the leader was unreachable, a message from it does not
   * prove that it is back, because messages that it sent before it died may arrive late. So the
   * leader counts as reachable again only if the connection is also open and a heartbeat interval
   * has passed.
   */
  heardFrom(id: MemberId): void {
    if (this.#lostMs === null || id !== this.#raft.lead || this.#state !== 'open') return;
    const { heartbeatInterval } = this.#options.config;
    if (this.#clock.monotonic() - this.#lostMs >= heartbeatInterval) this.#lostMs = null;
  }

  leaderChanged(): void {
    this.#lostMs = null;
  }

  /**
   * Whether the leader refuses connections, as the host of a dead process does, and this member may
   * replace such a leader without waiting for the election timeout. `--ext-disable-fast-failover`
   * turns that off.
   */
  get seemsDead(): boolean {
    return this.#options.failsOverFast === true && this.#state === 'refused';
  }

  /**
   * Notes which of the other voters run etcd-node. That can be seen only while a voter is
   * connected, so this is called with each tick, and a voter that is down is assumed to run the
   * same program as when it was last connected.
   */
  notePeers(): void {
    if (!this.#options.failsOverFast) return;
    this.#ownKind = this.#voters.filter(this.#isOwnKind);
  }

  readonly #isOwnKind = (id: MemberId): boolean => {
    if (id === this.#raft.id) return true;
    const isOpen = this.#peers.linkTo(id) === 'open';
    return isOpen ? this.#peers.checksProposalTerms(id) : this.#ownKind.includes(id);
  };

  /**
   * If the leader refuses connections, as the host of a dead process does, makes Raft forget that
   * leader and start a pre-vote at once, instead of waiting for the election timeout. Does nothing
   * if such early elections are turned off, for example with `--ext-disable-fast-failover`.
   */
  forgetDeadLeader(): void {
    const { lead } = this.#raft;
    if (lead === null || !this.seemsDead) return;
    // Safety: start an early election only if every possible successor runs etcd-node. The old
    // leader may be alive, and may go on renewing leases for up to an election timeout. A new
    // leader covers those renewals by extending every lease by that time. Go's etcd drops the
    // extension when it renews a lease, so under a Go successor the lease could expire too early.
    this.notePeers();
    if (this.#voters.some((id) => id !== lead && !this.#ownKind.includes(id))) return;
    if (this.#raft.forgetLeader()) this.#options.observer.leaderForgotten(lead);
  }

  get #voters(): readonly MemberId[] {
    const { voters, votersOutgoing } = this.#raft.confState;
    return votersOutgoing.length === 0 ? voters : [...voters, ...votersOutgoing];
  }

  get #state(): LinkState {
    const { lead } = this.#raft;
    return lead === null ? 'open' : this.#peers.linkTo(lead);
  }
}
