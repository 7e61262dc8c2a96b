/** What keys, watches, leases and locks are built on: a connection, or a namespace within one. */

import type { Stop } from '../base/ports.ts';
import type { WatchCreateRequest, WatchResponse } from '../codec/gen/etcdserverpb.ts';
import type { ClientError } from './errors.ts';
import type { Login } from './login.ts';
import type { CallOptions } from './options.ts';
import type { Method } from './rpc.ts';
import type { ChannelStream, ClientRuntime, Metadata } from './runtime.ts';
import type { Waits } from './waits.ts';

export interface Requester {
  readonly runtime: ClientRuntime;
  readonly waits: Waits;
  /** The default timeout of a call. */
  readonly timeoutMs: number;
  /** The namespace, one character per byte. */
  readonly prefix: string;
  call<Req, Res>(
    method: Method<Req, Res>,
    request: Partial<Req>,
    options?: SendOptions,
  ): Promise<Res>;
  watch(
    request: Partial<WatchCreateRequest>,
    sink: WatchSink,
    options?: SubscribeOptions,
  ): Subscription;
}

/** A requester that also opens streams. */
export interface Streamer extends Requester {
  readonly login: Login;
  /** The default timeout for opening a stream or creating a watch. */
  readonly openTimeoutMs: number;
  open<Req, Res>(
    method: Method<Req, Res>,
    handler: StreamHandler<Res>,
    options?: StreamOptions,
  ): Promise<OpenStream<Req>>;
}

export interface WatchMessage extends WatchResponse {
  /**
   * With `reportsResume`, set in a message of its own: the watch was created after an outage, so
   * the store may be another one. Earlier messages had the events up to this revision.
   */
  readonly resumedAfter?: number;
}

/** Never called synchronously by `watch`, nor after `cancel`. */
export interface WatchSink {
  /** `created` comes once, however often the watch resumes. `canceled` comes last. */
  message(response: WatchMessage): void;
  fail(error: unknown): void;
}

/** The timeout covers creating the watch. Once created, it outlasts any outage. */
export interface SubscribeOptions extends Pick<CallOptions, 'signal' | 'timeoutMs' | 'endpoint'> {
  /** Use a stream of its own: etcd answers progress requests per stream. */
  readonly isAlone?: boolean;
  readonly reportsResume?: boolean;
  readonly isBackground?: boolean;
}

export interface Subscription {
  cancel(): void;
  /** Cancels the watch at the server; `resume` recreates it at the next revision. */
  pause(): void;
  resume(): void;
  requestProgress(): void;
}

export interface SendOptions extends CallOptions {
  /** Sent instead of the client's own token: the proxy passes on its caller's. */
  readonly metadata?: Metadata | undefined;
  /** Called before each attempt is sent. */
  readonly onSend?: () => void;
  /** Called for each attempt that got no verdict, and so may be applied at any later time. */
  readonly onUnanswered?: () => void;
  /** No caller is waiting for it. */
  readonly isBackground?: boolean;
  readonly onRetry?: (error: ClientError) => void;
}

export interface StreamOptions extends SendOptions {
  /** Fail when the member loses its leader, instead of going silent. */
  readonly needsLeader?: boolean | undefined;
}

export interface StreamHandler<Res> {
  message(response: Res): void;
  /** Called once, unless the stream was cancelled. Null means OK. */
  end(error: unknown): void;
  /** Whether to fail the stream when its endpoint stalls, because it can be reopened elsewhere. */
  canMove(): boolean;
}

export interface OpenStream<Req> extends ChannelStream<Partial<Req>> {
  send(request: Partial<Req>, onSent?: () => void, isBackground?: boolean): void;
  readonly endpoint: string;
  /** The token that it was opened with. */
  readonly credentials: Metadata;
  /** A response is due: probes the endpoint if it is late, until the result is called. */
  expectResponse(): Stop;
}
