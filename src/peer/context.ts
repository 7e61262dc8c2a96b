/**
 * What the parts of a member's transport share: what they know of the member, where they report,
 * and how another member can be reached.
 */

import { assert, must } from '../base/assert.ts';
import type { Boundary } from '../base/boundary.ts';
import type { Clock } from '../base/ports.ts';
import { type ClusterId, hexId, type MemberId } from '../base/types.ts';
import type { Log } from '../log/log.ts';
import type { Message } from '../raft/messages.ts';
import type { Dialer } from './dialer.ts';

export interface PeerContext {
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  /** Where this member can be reached, as it tells the others. */
  readonly peerUrls: readonly string[];
  readonly serverVersion: string;
  readonly minClusterVersion: string;
  /** How long a connection may take to come about. */
  readonly dialTimeoutMs: number;
  /** See `Pacer`. */
  readonly holdsCommits: boolean;
  readonly clock: Clock;
  readonly log: PeerLog;
  readonly observer: PeerObserver;
  readonly dialer: Dialer;
  /** Takes what has arrived. */
  readonly deliver: (message: Message) => void;
  /** Tells Raft, and never from within a call of Raft's owner. */
  readonly unreachable: (id: MemberId) => void;
  /** A stream has to be dialed again, which needs frequent ticks. */
  readonly streamEnded: () => void;
  /** Another member says that this one was removed. */
  readonly removed: () => void;
  readonly boundary: Boundary;
}

export type PeerLog = Pick<Log, 'debug' | 'info' | 'warn' | 'error'>;

/** etcd: how long a socket may take to read or write something. */
export const SOCKET_TIMEOUT_MS = 5000;

// What happens between members, for whoever counts it (etcd's `etcd_network_*` families).

export interface PeerObserver {
  sent(to: MemberId, bytes: number): void;
  /** A message could not be sent. */
  sendFailed(to: MemberId): void;
  /** `from` is 0 for signs of life. */
  received(from: MemberId, bytes: number): void;
  /** `from`: a member's id, or an address where nothing else is known. */
  receiveFailed(from: string): void;
  /** A heartbeat left later than it should. */
  heartbeatLate(): void;
  /** Smoothed, as etcd's prober does it. */
  roundTrip(to: MemberId, seconds: number): void;
  /** Messages to and from the member get through, or have ceased to. */
  activeChanged(peer: MemberId, isActive: boolean): void;
  snapshotSendStarted(to: MemberId): void;
  /** `seconds`: since it was started. */
  snapshotSent(to: MemberId, ok: boolean, seconds: number): void;
  snapshotReceiveStarted(from: MemberId): void;
  snapshotReceived(from: MemberId, ok: boolean, seconds: number): void;
  /** Before it was known what was to be received. */
  snapshotRefused(from: string): void;
}

export const silentObserver: PeerObserver = {
  sent() {},
  sendFailed() {},
  received() {},
  receiveFailed() {},
  heartbeatLate() {},
  roundTrip() {},
  activeChanged() {},
  snapshotSendStarted() {},
  snapshotSent() {},
  snapshotReceiveStarted() {},
  snapshotReceived() {},
  snapshotRefused() {},
};

// Whether messages to and from one member get through, and since when.

/** What did not work, and over which way. */
export interface Failure {
  readonly action: string;
  readonly source: string;
  readonly reason: string;
}

export class PeerStatus {
  readonly #context: Pick<PeerContext, 'clock' | 'log' | 'observer'>;
  readonly #peer: MemberId;
  #sinceMs: number | null = null;

  constructor(context: Pick<PeerContext, 'clock' | 'log' | 'observer'>, peer: MemberId) {
    this.#context = context;
    this.#peer = peer;
  }

  /** Monotonic milliseconds. */
  get activeSinceMs(): number | null {
    return this.#sinceMs;
  }

  activate(): void {
    if (this.#sinceMs !== null) return;
    const { clock, log, observer } = this.#context;
    this.#sinceMs = clock.monotonic();
    log.info('peer became active', { 'peer-id': hexId(this.#peer) });
    observer.activeChanged(this.#peer, true);
  }

  deactivate({ action, source, reason }: Failure): void {
    const { log, observer } = this.#context;
    const id = hexId(this.#peer);
    const error = `failed to ${action} ${id} on ${source} (${reason})`;
    if (this.#sinceMs === null) {
      log.debug('peer deactivated again', { 'peer-id': id, error });
      return;
    }
    this.#sinceMs = null;
    const msg = 'peer became inactive (message send to peer failed)';
    log.warn(msg, { 'peer-id': id, error });
    observer.activeChanged(this.#peer, false);
  }
}

// The URLs of one member: the one that worked last, until it does not.

export class UrlPicker {
  #urls: readonly string[];
  #picked = 0;

  constructor(urls: readonly string[]) {
    assert(urls.length > 0, 'a member has a peer URL');
    this.#urls = urls;
  }

  get urls(): readonly string[] {
    return this.#urls;
  }

  update(urls: readonly string[]): void {
    assert(urls.length > 0, 'a member has a peer URL');
    this.#urls = urls;
    this.#picked = 0;
  }

  pick(): string {
    return must(this.#urls[this.#picked], 'one of the URLs is picked');
  }

  /** The next one is picked, unless that has happened already. */
  unreachable(url: string): void {
    if (url === this.pick()) this.#picked = (this.#picked + 1) % this.#urls.length;
  }
}
