/**
 * The transport for etcd's peer protocol (rafthttp). It tracks peers, routes outgoing messages and
 * delivers incoming ones. A peer may run any etcd 3.x.
 *
 * Raft tolerates message loss, so queues are short, a full queue drops messages, and `send` never
 * blocks. One timer drives the stream and snapshot timeouts, redials and probes.
 */

import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { assert } from '../base/assert.ts';
import type { Boundary } from '../base/boundary.ts';
import { microtask } from '../base/host.ts';
import { limits } from '../base/limits.ts';
import type { Clock, SnapshotImage, Stop } from '../base/ports.ts';
import { withAnySignal } from '../base/signals.ts';
import { type ClusterId, hexId, type MemberId, type Term } from '../base/types.ts';
import { MIN_CLUSTER_VERSION, SERVER_VERSION } from '../base/version.ts';
import { goDuration } from '../go-forms/duration.ts';
import type { Message } from '../raft/messages.ts';
import type { LinkState, PeerAddress, PeerEvents, Peers, SnapMessage } from '../raft/peers.ts';
import { REQUEST_TERM } from '../replica/snapshot/snapshot-request.ts';
import { type PeerContext, type PeerLog, type PeerObserver, silentObserver } from './context.ts';
import { Dialer } from './dialer.ts';
import type { StreamKind } from './frames.ts';
import { Pacer } from './pacer.ts';
import { Peer, Remote } from './peer.ts';

interface TransportOptions {
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  /** This member's advertised peer URLs. */
  readonly peerUrls: readonly string[];
  readonly dialTimeoutMs: number;
  /** The value of `--heartbeat-interval`. */
  readonly heartbeatMs: number;
  /** Whether `Pacer` may delay messages to merge them, and drop duplicate acknowledgements. */
  readonly holdsCommits: boolean;
  readonly clock: Clock;
  readonly log: PeerLog;
  readonly observer?: PeerObserver;
  readonly dialer?: Dialer;
  readonly boundary: Boundary;
  /** Called when an unknown sender announces its peer URLs. */
  readonly onRemote?: ((id: MemberId, urls: readonly string[]) => void) | undefined;
}

/** The interval of the transport's timer: half of the redial interval, its shortest deadline. */
const TICK_MS = 50;
/**
 * The tick interval while no peer is being dialed or removed, no stream is about to time out and no
 * body is in transfer. Slow ticks save CPU time, and suffice for heartbeats and probes, whose
 * intervals exceed a second.
 */
const IDLE_TICK_MS = 500;
/** How long the outbound streams to a removed member stay open for its last messages. */
const REMOVED_PEER_LINGER_MS = 200;

export class Transport implements Peers {
  readonly context: PeerContext;
  readonly #peers = new Map<MemberId, Peer>();
  readonly #remotes = new Map<MemberId, Remote>();
  readonly #tickListeners = new Set<(nowMs: number) => void>();
  readonly #incomingSnapshots = new Map<() => void, Term>();
  /** Removed members whose queued messages are still sent, so they learn of their removal. */
  #leaving: { readonly peer: Peer; readonly untilMs: number }[] = [];
  #removed: ReadonlySet<MemberId> = new Set();
  #unreachableIds = new Set<MemberId>();
  #events: PeerEvents | null = null;
  #stopTicking: Stop | null = null;
  #tickMs = 0;
  #isClosed = false;
  readonly #pacer: Pacer;
  readonly #heartbeats: HeartbeatWatch;
  readonly #heartbeatMs: number;
  readonly #onRemote: TransportOptions['onRemote'];

  constructor(options: TransportOptions) {
    const { observer = silentObserver, dialer = new Dialer(), heartbeatMs, ...rest } = options;
    this.#heartbeats = new HeartbeatWatch(heartbeatMs);
    this.#heartbeatMs = heartbeatMs;
    this.#onRemote = options.onRemote;
    this.context = {
      ...rest,
      serverVersion: SERVER_VERSION,
      minClusterVersion: MIN_CLUSTER_VERSION,
      observer,
      dialer,
      deliver: (message) => this.#deliver(message),
      unreachable: (id) => this.#reportUnreachable(id),
      streamEnded: () => this.#tickEvery(TICK_MS),
      refused: () => this.#events?.refused?.(),
      removed: () => this.#events?.removed(),
    };
    this.#pacer = new Pacer(this.context);
  }

  start(events: PeerEvents): void {
    assert(this.#events === null && !this.#isClosed, 'a transport is started once');
    this.#events = events;
    this.#tickEvery(TICK_MS);
  }

  #tickEvery(ms: number): void {
    if (ms === this.#tickMs || this.#events === null) return;
    this.#tickMs = ms;
    this.#stopTicking?.();
    this.#stopTicking = this.context.clock.every(ms, () => this.#tick());
  }

  #tick(): void {
    const { clock, boundary } = this.context;
    const nowMs = clock.monotonic();
    let isIdle = this.#tickListeners.size === 0 && this.#leaving.length === 0;
    for (const peer of this.#peers.values()) {
      boundary.run('peers', () => peer.tick(nowMs, this.#events?.isLinkSound?.(peer.id)));
      isIdle &&= !peer.needsTickBefore(nowMs + IDLE_TICK_MS);
    }
    for (const check of this.#tickListeners) boundary.run('peers', () => check(nowMs));
    boundary.run('peers', () => this.#closeLeaving(nowMs));
    this.#tickEvery(isIdle ? IDLE_TICK_MS : TICK_MS);
  }

  /** The callbacks that were passed to `start`; `null` before `start` and after `close`. */
  get events(): PeerEvents | null {
    return this.#events;
  }

  send(messages: readonly Message[]): void {
    for (const message of messages) {
      assert(message.type !== 'snap', 'snapshots use sendSnapshot');
      if (message.type === 'heartbeat') this.#checkHeartbeat(message);
      this.#remotes.get(message.to)?.send(message);
    }
    // Send now, so followers work during the leader's WAL fsync, which may block this thread.
    this.#pacer.send(messages);
  }

  #checkHeartbeat(heartbeat: Extract<Message, { readonly type: 'heartbeat' }>): void {
    const { clock, log, observer } = this.context;
    const lateMs = this.#heartbeats.sent(heartbeat, clock.monotonic());
    if (lateMs === 0) return;
    log.warn(
      'leader failed to send out heartbeat on time; took too long, ' +
        'leader is overloaded likely from slow disk',
      {
        to: hexId(heartbeat.to),
        'heartbeat-interval': goDuration(this.#heartbeatMs),
        'expected-duration': goDuration(this.#heartbeats.maxMs),
        'exceeded-duration': goDuration(lateMs),
      },
    );
    observer.heartbeatLate();
  }

  async sendSnapshot(
    message: SnapMessage,
    image: SnapshotImage,
    signal: AbortSignal,
  ): Promise<boolean> {
    try {
      const peer = this.#peers.get(message.to);
      if (peer === undefined || this.#isClosed) return false;
      return await withAnySignal([signal, peer.closed], (cancelled) =>
        peer.sendSnapshot(message, { image, ticks: this, signal: cancelled }),
      );
    } finally {
      await image.close();
    }
  }

  setMembers(members: readonly PeerAddress[], removed: ReadonlySet<MemberId>): void {
    if (this.#isClosed) return;
    this.#removed = removed;
    this.#tickEvery(TICK_MS);
    for (const id of removed) this.#remove(id);
    for (const { id, peerUrls, isLearner = false } of members) {
      this.#set(id, peerUrls);
      const peer = this.#peers.get(id);
      if (peer !== undefined) this.#pacer.set(id, peer, !isLearner);
    }
  }

  activeSinceMs(id: MemberId): number | null {
    return this.#peers.get(id)?.status.activeSinceMs ?? null;
  }

  failureOf(id: MemberId): string | null {
    return this.#peers.get(id)?.status.failure ?? null;
  }

  checksProposalTerms(id: MemberId): boolean {
    const checks = this.#peers.get(id)?.checksProposalTerms() ?? false;
    if (!checks) this.#flushUnreachable();
    return checks;
  }

  linkTo(id: MemberId): LinkState {
    return this.#peers.get(id)?.link ?? 'open';
  }

  isRemoved(id: MemberId): boolean {
    return this.#removed.has(id);
  }

  /** Registers a sender that is not yet a known member. `urls` must be valid peer URLs. */
  addRemote(id: MemberId, urls: readonly string[]): void {
    const { log, memberId } = this.context;
    if (this.#isClosed || id === memberId || this.#removed.has(id)) return;
    if (this.#peers.has(id) || this.#remotes.has(id)) return;
    if (this.#remotes.size >= limits.peerRemotesMax) return;
    this.#remotes.set(id, new Remote(this.context, id, urls));
    log.info('added new remote peer', this.#fields(id, urls));
    this.#onRemote?.(id, urls);
  }

  /** Logs and returns the reason to reject a message, or returns `null` to accept it. */
  rejectionReason(message: Message): string | null {
    const { from, to } = message;
    const { log, memberId } = this.context;
    if (this.#removed.has(from)) {
      const fields = { 'local-member-id': hexId(memberId), 'removed-member-id': hexId(from) };
      log.warn('rejected Raft message from removed member', fields);
      return 'cannot process message from removed member';
    }
    if (to !== memberId) {
      const fields = { 'local-member-id': hexId(memberId), 'mismatch-member-id': hexId(to) };
      log.warn('rejected Raft message to mismatch member', fields);
      this.#events?.misaddressed?.(message);
      return 'cannot process message to mismatch member';
    }
    return null;
  }

  isPeer(id: MemberId): boolean {
    return this.#peers.has(id);
  }

  attach(id: MemberId, kind: StreamKind, response: ServerResponse, socket: Socket): void {
    this.#peers.get(id)?.attach(kind, response, socket);
  }

  /**
   * Registers an incoming snapshot, and cancels those of earlier terms. The member receives one
   * snapshot at a time, so a leader that went silent halfway would block its successor until the
   * timeout. A snapshot requested for a repair (`REQUEST_TERM`) is never cancelled here.
   */
  registerIncomingSnapshot(term: Term, cancel: () => void): Stop {
    for (const [cancelOther, other] of this.#incomingSnapshots) if (other < term) cancelOther();
    if (term !== REQUEST_TERM) this.#incomingSnapshots.set(cancel, term);
    return () => this.#incomingSnapshots.delete(cancel);
  }

  everyTick(check: (nowMs: number) => void): Stop {
    this.#tickListeners.add(check);
    this.#tickEvery(TICK_MS);
    return () => this.#tickListeners.delete(check);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#events = null;
    this.#stopTicking?.();
    for (const peer of this.#peers.values()) {
      this.#pacer.remove(peer.id);
      peer.close();
    }
    this.#closeLeaving(Number.POSITIVE_INFINITY);
    for (const remote of this.#remotes.values()) remote.close();
    this.#peers.clear();
    this.#remotes.clear();
    this.context.dialer.close();
  }

  #set(id: MemberId, urls: readonly string[]): void {
    const { clock, log, memberId } = this.context;
    if (id === memberId) return;
    const known = this.#peers.get(id);
    if (known === undefined) {
      this.#remotes.get(id)?.close();
      this.#remotes.delete(id);
      const peer = new Peer(this.context, id, urls);
      this.#peers.set(id, peer);
      // Dial now instead of on the next tick.
      if (this.#events !== null) peer.tick(clock.monotonic());
      log.info('added remote peer', this.#fields(id, urls));
    } else if (known.picker.urls.join() !== urls.join()) {
      known.update(urls);
      log.info('updated remote peer', {
        'local-member-id': hexId(memberId),
        'updated-remote-peer-id': hexId(id),
        'updated-remote-peer-urls': urls,
      });
    }
  }

  #closeLeaving(nowMs: number): void {
    if (this.#leaving.length === 0) return;
    for (const { peer, untilMs } of this.#leaving) if (untilMs <= nowMs) peer.close();
    this.#leaving = this.#leaving.filter(({ untilMs }) => untilMs > nowMs);
  }

  #remove(id: MemberId): void {
    const peer = this.#peers.get(id);
    this.#remotes.get(id)?.close();
    this.#remotes.delete(id);
    if (peer === undefined) return;
    this.#pacer.remove(id);
    peer.stopReceiving();
    const untilMs = this.context.clock.monotonic() + REMOVED_PEER_LINGER_MS;
    this.#leaving.push({ peer, untilMs });
    this.#peers.delete(id);
    this.context.log.info('removed remote peer', {
      'local-member-id': hexId(this.context.memberId),
      'removed-remote-peer-id': hexId(id),
    });
  }

  #deliver(message: Message): void {
    this.#pacer.received(message);
    if (message.type === 'snap') {
      this.context.log.warn('rejected Raft message; snapshot has no database', {
        'local-member-id': hexId(this.context.memberId),
      });
    } else if (this.rejectionReason(message) === null) {
      this.#events?.message(message);
    }
  }

  /** Reports an unreachable peer in a microtask, so that a burst of failures yields one report. */
  #reportUnreachable(id: MemberId): void {
    if (this.#unreachableIds.size === 0) microtask(() => this.#flushUnreachable());
    this.#unreachableIds.add(id);
  }

  #flushUnreachable(): void {
    const lost = this.#unreachableIds;
    if (lost.size === 0) return;
    this.#unreachableIds = new Set();
    for (const one of lost) this.#events?.unreachable(one);
  }

  #fields(id: MemberId, urls: readonly string[]) {
    return {
      'local-member-id': hexId(this.context.memberId),
      'remote-peer-id': hexId(id),
      'remote-peer-urls': urls,
    };
  }
}

// Detects late heartbeats of a leader. As in etcd, they indicate that the member is overloaded,
// usually by a slow disk.

interface Heartbeat {
  readonly to: MemberId;
  readonly term: Term;
}

export class HeartbeatWatch {
  readonly #maxMs: number;
  readonly #sentMs = new Map<MemberId, number>();
  #term: Term = 0;

  /** As in etcd, a heartbeat is late after twice the heartbeat interval. */
  constructor(heartbeatMs: number) {
    this.#maxMs = 2 * heartbeatMs;
  }

  get maxMs(): number {
    return this.#maxMs;
  }

  /** Records a heartbeat. Returns how many milliseconds late it is, or 0 if it is on time. */
  sent({ to, term }: Heartbeat, nowMs: number): number {
    if (term !== this.#term) {
      // Forget the previous term's heartbeats. This member may have been a follower since, so the
      // time without heartbeats is no sign of overload.
      this.#term = term;
      this.#sentMs.clear();
    }
    const before = this.#sentMs.get(to);
    this.#sentMs.set(to, nowMs);
    return before === undefined ? 0 : Math.max(0, nowMs - before - this.#maxMs);
  }
}
