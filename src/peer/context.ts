/**
 * State shared by the parts of the transport: the local member's identity, callbacks and metrics,
 * and each peer's status and URLs.
 */

import { assert, must } from '../base/assert.ts';
import type { Boundary } from '../base/boundary.ts';
import { limits } from '../base/limits.ts';
import type { Clock } from '../base/ports.ts';
import { type ClusterId, hexId, type MemberId } from '../base/types.ts';
import type { Log } from '../log/log.ts';
import type { Message } from '../raft/messages.ts';
import type { Dialer } from './dialer.ts';

export interface PeerContext {
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  /** This member's advertised peer URLs. */
  readonly peerUrls: readonly string[];
  readonly serverVersion: string;
  readonly minClusterVersion: string;
  readonly dialTimeoutMs: number;
  /** Whether `Pacer` may delay messages to merge them, and drop duplicate acknowledgements. */
  readonly holdsCommits: boolean;
  readonly clock: Clock;
  readonly log: PeerLog;
  readonly observer: PeerObserver;
  readonly dialer: Dialer;
  /** Passes a received message to the replica. */
  readonly deliver: (message: Message) => void;
  /** Reports an unreachable peer to Raft in a microtask, so the replica is not re-entered. */
  readonly unreachable: (id: MemberId) => void;
  /** Called when an inbound stream or its dial ends. The transport then ticks faster to redial. */
  readonly streamEnded: () => void;
  /** Called when a peer refuses a connection, or closes it without a response. */
  readonly refused: () => void;
  /** Called when a peer responds that this member was removed from the cluster. */
  readonly removed: () => void;
  readonly boundary: Boundary;
}

export type PeerLog = Pick<Log, 'debug' | 'info' | 'warn' | 'error'>;

/** The read and write timeout of peer connections, as in etcd. */
export const SOCKET_TIMEOUT_MS = 5000;

/**
 * The timeout of a write. Node reports only its end, so the timeout grows with its size: otherwise
 * a slow link could never deliver a full append.
 */
export function writeTimeoutMs(bytes: number): number {
  return SOCKET_TIMEOUT_MS * Math.max(1, bytes / limits.peerWriteBytes);
}

/** Hooks for the peer metrics (etcd's `etcd_network_*` families). */
export interface PeerObserver {
  sent(to: MemberId, bytes: number): void;
  sendFailed(to: MemberId): void;
  /** Counts bytes received from a peer. `from` is 0 for a stream's keep-alive heartbeats. */
  received(from: MemberId, bytes: number): void;
  /** Counts a failed receive. `from` is the sender's member ID, or else its IP address. */
  receiveFailed(from: string): void;
  heartbeatLate(): void;
  /** Reports the smoothed round-trip time, as etcd's prober does. */
  roundTrip(to: MemberId, seconds: number): void;
  activeChanged(peer: MemberId, isActive: boolean): void;
  snapshotSendStarted(to: MemberId): void;
  /** Records the result of sending a snapshot, and how many seconds the transfer took. */
  snapshotSent(to: MemberId, ok: boolean, seconds: number): void;
  snapshotReceiveStarted(from: MemberId): void;
  snapshotReceived(from: MemberId, ok: boolean, seconds: number): void;
  /** A snapshot request was rejected before the transfer of its database began. */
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

/** A failed operation (`action`), and the stream or pipeline that it used (`source`). */
export interface Failure {
  readonly action: string;
  readonly source: string;
  readonly reason: string;
}

export class PeerStatus {
  readonly #context: Pick<PeerContext, 'clock' | 'log' | 'observer'>;
  readonly #peer: MemberId;
  #sinceMs: number | null = null;
  #failure: string | null = null;

  constructor(context: Pick<PeerContext, 'clock' | 'log' | 'observer'>, peer: MemberId) {
    this.#context = context;
    this.#peer = peer;
  }

  /** The monotonic time at which the peer became active, or `null` while it is inactive. */
  get activeSinceMs(): number | null {
    return this.#sinceMs;
  }

  /** Why the last connection to the peer failed, or `null` if none has since it was active. */
  get failure(): string | null {
    return this.#failure;
  }

  activate(): void {
    this.#failure = null;
    if (this.#sinceMs !== null) return;
    const { clock, log, observer } = this.#context;
    this.#sinceMs = clock.monotonic();
    log.info('peer became active', { 'peer-id': hexId(this.#peer) });
    observer.activeChanged(this.#peer, true);
  }

  deactivate({ action, source, reason }: Failure): void {
    const { log, observer } = this.#context;
    this.#failure = reason;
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

/** Picks one of a peer's URLs, and keeps using it until it fails. */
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

  unreachable(url: string): void {
    if (url === this.pick()) this.#picked = (this.#picked + 1) % this.#urls.length;
  }
}
