/**
 * The other members, over etcd's peer protocol (rafthttp): who they are, what goes to whom and
 * which way, and what comes in. A member of any etcd 3.x can be at the other end.
 *
 * Messages may get lost, and Raft copes; so every queue is short, a full one drops, and nothing
 * here waits for anybody. One timer drives all deadlines and repetitions.
 */

import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { assert } from '../base/assert.ts';
import type { Boundary } from '../base/boundary.ts';
import { microtask } from '../base/host.ts';
import { limits } from '../base/limits.ts';
import type { Clock, StateImage, Stop } from '../base/ports.ts';
import { type ClusterId, hexId, type MemberId, type Term } from '../base/types.ts';
import { MIN_CLUSTER_VERSION, SERVER_VERSION } from '../base/version.ts';
import { goDuration } from '../go-forms/duration.ts';
import type { Message } from '../raft/messages.ts';
import type { PeerAddress, PeerEvents, Peers, SnapMessage } from '../raft/peers.ts';
import { REQUEST_TERM } from '../replica/snapshot-request.ts';
import { type PeerContext, type PeerLog, type PeerObserver, silentObserver } from './context.ts';
import { Dialer } from './dialer.ts';
import type { StreamKind } from './frames.ts';
import { Pacer } from './pacer.ts';
import { Peer, Remote } from './peer.ts';

interface TransportOptions {
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  /** As this member advertises them. */
  readonly peerUrls: readonly string[];
  /** How long a connection to another member may take to come about. */
  readonly dialTimeoutMs: number;
  /** etcd: --heartbeat-interval. */
  readonly heartbeatMs: number;
  /** See `Pacer`. */
  readonly holdsCommits: boolean;
  readonly clock: Clock;
  readonly log: PeerLog;
  readonly observer?: PeerObserver;
  readonly dialer?: Dialer;
  readonly boundary: Boundary;
  /** Called when an unknown sender announces its peer URLs. */
  readonly onRemote?: ((id: MemberId, urls: readonly string[]) => void) | undefined;
}

/** Twice as often as the shortest interval that is to be kept. */
const TICK_MS = 50;
/** While all streams are open, every interval is over a second, and a wake-up costs CPU time. */
const IDLE_TICK_MS = 500;
/** How long what a removed member is told may take to leave. */
const FAREWELL_MS = 200;

export class Transport implements Peers {
  readonly context: PeerContext;
  readonly #peers = new Map<MemberId, Peer>();
  readonly #remotes = new Map<MemberId, Remote>();
  readonly #deadlines = new Set<(nowMs: number) => void>();
  readonly #incomingSnapshots = new Map<() => void, Term>();
  /** Removed members, which are still sent what was for them: that they were removed. */
  #leaving: { readonly peer: Peer; readonly untilMs: number }[] = [];
  #removed: ReadonlySet<MemberId> = new Set();
  #lost = new Set<MemberId>();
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
      unreachable: (id) => this.#report(id),
      streamEnded: () => this.#tickEvery(TICK_MS),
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
    let isIdle = this.#deadlines.size === 0 && this.#leaving.length === 0;
    for (const peer of this.#peers.values()) {
      boundary.run('peers', () => peer.tick(nowMs));
      isIdle &&= !peer.isDialing;
    }
    for (const check of this.#deadlines) boundary.run('peers', () => check(nowMs));
    boundary.run('peers', () => this.#closeLeaving(nowMs));
    this.#tickEvery(isIdle ? IDLE_TICK_MS : TICK_MS);
  }

  /** `null` before it is started and after it is closed. */
  get events(): PeerEvents | null {
    return this.#events;
  }

  send(messages: readonly Message[]): void {
    for (const message of messages) {
      assert(message.type !== 'snap', 'a state has its own way');
      if (message.type === 'heartbeat') this.#watch(message);
      this.#remotes.get(message.to)?.send(message);
    }
    // Now: a leader syncs its log next, perhaps in this thread, and the others can do so meanwhile.
    this.#pacer.send(messages);
  }

  #watch(heartbeat: Extract<Message, { readonly type: 'heartbeat' }>): void {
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
    image: StateImage,
    signal: AbortSignal,
  ): Promise<boolean> {
    try {
      const peer = this.#peers.get(message.to);
      if (peer === undefined || this.#isClosed) return false;
      return await peer.sendSnapshot(message, {
        image,
        ticks: this,
        signal: AbortSignal.any([signal, peer.closed]),
      });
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

  checksProposalTerms(id: MemberId): boolean {
    return this.#peers.get(id)?.checksProposalTerms ?? false;
  }

  isRemoved(id: MemberId): boolean {
    return this.#removed.has(id);
  }

  /** Somebody writes to us whom we do not know yet. `urls` must be ones that can be dialled. */
  addRemote(id: MemberId, urls: readonly string[]): void {
    const { log, memberId } = this.context;
    if (this.#isClosed || id === memberId || this.#removed.has(id)) return;
    if (this.#peers.has(id) || this.#remotes.has(id)) return;
    if (this.#remotes.size >= limits.peerRemotesMax) return;
    this.#remotes.set(id, new Remote(this.context, id, urls));
    log.info('added new remote peer', this.#fields(id, urls));
    this.#onRemote?.(id, urls);
  }

  /** Why a message is not taken, which is logged; `null`: it is. */
  problemOf({ from, to }: Message): string | null {
    const { log, memberId } = this.context;
    const local = hexId(memberId);
    if (this.#removed.has(from)) {
      const fields = { 'local-member-id': local, 'removed-member-id': hexId(from) };
      log.warn('rejected Raft message from removed member', fields);
      return 'cannot process message from removed member';
    }
    if (to !== memberId) {
      const fields = { 'local-member-id': local, 'mismatch-member-id': hexId(to) };
      log.warn('rejected Raft message to mismatch member', fields);
      return 'cannot process message to mismatch member';
    }
    return null;
  }

  isPeer(id: MemberId): boolean {
    return this.#peers.has(id);
  }

  /** A member that is known has dialled us for its messages. */
  attach(id: MemberId, kind: StreamKind, response: ServerResponse, socket: Socket): void {
    this.#peers.get(id)?.attach(kind, response, socket);
  }

  /**
   * Registers an incoming snapshot, and cancels those of earlier leaders. Only one is received at a
   * time, so a leader that went silent halfway would block its successor's until the timeout.
   */
  snapshotBegins(term: Term, cancel: () => void): Stop {
    for (const [cancelOther, other] of this.#incomingSnapshots) if (other < term) cancelOther();
    if (term !== REQUEST_TERM) this.#incomingSnapshots.set(cancel, term);
    return () => this.#incomingSnapshots.delete(cancel);
  }

  /** Calls `check` with every tick. */
  everyTick(check: (nowMs: number) => void): Stop {
    this.#deadlines.add(check);
    this.#tickEvery(TICK_MS);
    return () => this.#deadlines.delete(check);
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
      // Not to lose the time until the next tick.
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
    peer.ignore();
    const untilMs = this.context.clock.monotonic() + FAREWELL_MS;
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
    } else if (this.problemOf(message) === null) {
      this.#events?.message(message);
    }
  }

  /** Once for all that was lost in this turn, and after whoever lost it has returned. */
  #report(id: MemberId): void {
    if (this.#lost.size === 0) {
      microtask(() => {
        const lost = this.#lost;
        this.#lost = new Set();
        for (const one of lost) this.#events?.unreachable(one);
      });
    }
    this.#lost.add(id);
  }

  #fields(id: MemberId, urls: readonly string[]) {
    return {
      'local-member-id': hexId(this.context.memberId),
      'remote-peer-id': hexId(id),
      'remote-peer-urls': urls,
    };
  }
}

// Whether a leader's heartbeats leave on time. etcd takes a late one as a sign that the member is
// overloaded, most often by its disk.

interface Heartbeat {
  readonly to: MemberId;
  readonly term: Term;
}

export class HeartbeatWatch {
  readonly #maxMs: number;
  readonly #sentMs = new Map<MemberId, number>();
  #term: Term = 0;

  /** etcd: a heartbeat is late after twice its interval. */
  constructor(heartbeatMs: number) {
    this.#maxMs = 2 * heartbeatMs;
  }

  get maxMs(): number {
    return this.#maxMs;
  }

  /** By how many milliseconds a heartbeat that leaves now is late; 0: it is not. */
  sent({ to, term }: Heartbeat, nowMs: number): number {
    if (term !== this.#term) {
      // What lies between two terms of office is no delay.
      this.#term = term;
      this.#sentMs.clear();
    }
    const before = this.#sentMs.get(to);
    this.#sentMs.set(to, nowMs);
    return before === undefined ? 0 : Math.max(0, nowMs - before - this.#maxMs);
  }
}
