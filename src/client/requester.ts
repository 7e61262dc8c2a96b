/** The interface through which keys, watches, leases and locks use a connection or a namespace. */

import type { Stop } from '../base/ports.ts';
import type { WatchCreateRequest, WatchResponse } from '../codec/gen/etcdserverpb.ts';
import type { ClientError } from './errors.ts';
import type { CallOptions } from './options.ts';
import type { Method } from './rpc.ts';
import type { ChannelStream, ClientRuntime, Metadata } from './runtime.ts';
import type { RetryTraits } from './transport/background.ts';
import type { Login } from './transport/login.ts';
import type { Waits } from './waits.ts';

export interface Requester {
  readonly runtime: ClientRuntime;
  readonly waits: Waits;
  /** The default timeout of a call. */
  readonly timeoutMs: number;
  /** The namespace's key prefix, as a latin1 string. */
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
   * The last revision delivered before an outage. With `reportsResume`, an extra message carries it
   * when the watch resumes, so that the reader can check whether the store was replaced.
   */
  readonly resumedAfter?: number;
}

/** Receives a watch's responses. It is never called synchronously by `watch` or after `cancel`. */
export interface WatchSink {
  /** A `created` response arrives once, even if the watch resumes. A `canceled` one is the last. */
  message(response: WatchMessage): void;
  fail(error: unknown): void;
}

/** The timeout covers only creating the watch. After that, it reconnects indefinitely. */
export interface SubscribeOptions extends Pick<CallOptions, 'signal' | 'timeoutMs' | 'endpoint'> {
  /** Gives the watch its own stream, so that its progress requests involve no other watch. */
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

export interface SendOptions extends CallOptions, RetryTraits {
  /** Metadata to send instead of the client's token, such as the token of a proxy's caller. */
  readonly metadata?: Metadata | undefined;
  /** Called before each attempt is sent. */
  readonly onSend?: () => void;
  /** Called for each attempt whose outcome is unknown, and which may still be applied later. */
  readonly onUnanswered?: () => void;
  /** Marks a request that the application is not waiting for. See `background.ts`. */
  readonly isBackground?: boolean;
  readonly onRetry?: (error: ClientError) => void;
}

export interface StreamOptions extends SendOptions {
  /** Fail when the member loses its leader, instead of going silent. */
  readonly needsLeader?: boolean | undefined;
}

export interface StreamHandler<Res> {
  message(response: Res): void;
  /** Called once when the stream ends, unless it was cancelled. `error` is null on success. */
  end(error: unknown): void;
  /**
   * Whether the stream can be reopened on another endpoint. If so, the client fails it when its
   * endpoint stalls.
   */
  canMove(): boolean;
}

export interface OpenStream<Req> extends ChannelStream<Partial<Req>> {
  send(request: Partial<Req>, onSent?: () => void, isBackground?: boolean): void;
  readonly endpoint: string;
  /** The auth metadata that the stream was opened with. */
  readonly credentials: Metadata;
  /**
   * Declares that a response is due, so that the endpoint's health is probed if it is late. Call
   * the returned function when the response arrives.
   */
  expectResponse(): Stop;
}
