/**
 * The client's dependencies on its environment: time, randomness and channels. The client uses
 * timers and sockets only through this interface, which the test kit and the simulator replace.
 */

import type { ConnectionOptions } from 'node:tls';
import type { Clock, Random, Stop } from '../base/ports.ts';
import type { ClientError, Peer } from './errors.ts';
import type { RetryTraits } from './transport/background.ts';

export interface ClientRuntime {
  readonly clock: Pick<Clock, 'monotonic' | 'every'>;
  readonly random: Random;
  /**
   * Creates a channel without dialing. It is called when an endpoint is first used, and again after
   * that channel was closed.
   */
  readonly openChannel: (url: string, options: ChannelOptions) => Channel | Promise<Channel>;
  /** Each live lease registers here, so that an embedded server can report its expiry at once. */
  readonly trackLease?: ((id: bigint, expire: () => void) => Stop) | undefined;
  /**
   * Registers `reset`, to be called when the store is replaced. It fails every call, watch, lease
   * and lock with the non-transient `error`, and drops token and channels. The client stays usable.
   */
  readonly onReset?: ((reset: (error: ClientError) => void) => Stop) | undefined;
  /** Registers `avoid`, which the test kit calls to steer the client off unreachable endpoints. */
  readonly onCutOff?: ((avoid: (urls: readonly string[]) => void) => Stop) | undefined;
  /** Returns headers for all attempts of a new call, by which the test kit recognizes a retry. */
  readonly markCall?: ((traits: RetryTraits) => Metadata) | undefined;
  /** Runs before each call, stream and watch. It throws if simulated code uses a real client. */
  readonly checkCaller?: (() => void) | undefined;
  /**
   * Receives errors that user callbacks throw and that no caller may ever see. The simulator uses
   * it to fail the simulation.
   */
  readonly onCallbackError?: ((error: unknown) => void) | undefined;
}

/** Options of Node's `tls.connect`; `ca`, `cert` and `key` are PEM. */
export type TlsOptions = Pick<
  ConnectionOptions,
  'ca' | 'cert' | 'key' | 'secureContext' | 'servername' | 'rejectUnauthorized'
>;

/** HTTP/2 pings, which detect a dead connection while a call or watch is open. */
export interface KeepAlive {
  /** Time between pings. By default etcd disconnects clients that ping more than once in 5 s. */
  readonly intervalMs: number;
  /** The connection is dropped if a ping is not acknowledged within this time. */
  readonly timeoutMs: number;
}

export interface ChannelOptions {
  readonly tls: TlsOptions | undefined;
  readonly keepAlive: KeepAlive;
  readonly responseBytesMax: number | undefined;
  /** The address to dial instead of the URL's host. TLS still verifies the URL's host name. */
  readonly address?: string | undefined;
  readonly proxyEnv?: Readonly<Record<string, string | undefined>> | undefined;
}

export type Metadata = Readonly<Record<string, string>>;

/**
 * Carries encoded messages to one endpoint, without deadlines or retries. Paths have no leading
 * slash. Callbacks never run synchronously. A lost connection fails its calls with UNAVAILABLE.
 */
export interface Channel {
  readonly isConnected: boolean;
  /** The connection's addresses, for error reports. */
  readonly peer?: Peer | null;
  /**
   * Connects, or rejects with a `ClientError` whose `isUnsent` is true. It has no timeout, so it
   * may stay pending until `close` is called.
   */
  connect(): Promise<void>;
  /** Sends one request and half-closes. Returns a function that cancels the call. */
  unary(
    path: string,
    request: Uint8Array,
    metadata: Metadata,
    resolve: (response: Uint8Array) => void,
    reject: (error: ClientError) => void,
  ): Stop;
  stream(path: string, metadata: Metadata, listener: StreamListener): ChannelStream;
  close(): void;
}

export interface StreamListener<Res = Uint8Array> {
  message(response: Res): void;
  /** Called once, after the last message. Null means OK. */
  end(error: ClientError | null): void;
}

export interface ChannelStream<Req = Uint8Array> {
  /** `onSent` runs when the transport has taken the message. */
  send(request: Req, onSent?: () => void): void;
  halfClose(): void;
  cancel(): void;
  /** Stops reading responses, for backpressure. An in-process channel may ignore it. */
  pause(): void;
  resume(): void;
}
