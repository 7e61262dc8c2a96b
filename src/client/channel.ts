/**
 * gRPC to one endpoint over grpc-js, with connection errors worded as in Go. Deadlines and
 * reconnects are left to the caller: grpc-js would time them with a `Date` that tests fake.
 */

import { isIP, type Socket } from 'node:net';
import type * as Grpc from '@grpc/grpc-js';
import type { Stop } from '../base/ports.ts';
import { systemClock, timerMs } from '../platform/clock.ts';
import { tunnelOn } from '../platform/http-tunnel.ts';
import { isolatedRequire } from '../platform/isolated-require.ts';
import {
  type Address,
  addressOf,
  addressText,
  dialProblem,
  lookupProblem,
  peerOf,
} from './address.ts';
import { ClientError, codeName, type Peer } from './errors.ts';
import { secured } from './handshake.ts';
import type {
  Channel,
  ChannelOptions,
  ChannelStream,
  Metadata,
  StreamListener,
  TlsOptions,
} from './runtime.ts';
import { unaryOver } from './unary.ts';

export type { KeepAlive, TlsOptions } from './runtime.ts';

const WINDOW_BYTES = 4 * 1024 * 1024;

let grpc: typeof Grpc;

export async function openGrpcChannel(url: string, options: ChannelOptions): Promise<Channel> {
  grpc ??=
    (isolatedRequire('@grpc/grpc-js') as typeof Grpc | null) ?? (await import('@grpc/grpc-js'));
  return new GrpcChannel(url, options);
}

class GrpcChannel implements Channel {
  readonly #address: Address;
  readonly #channel: Grpc.Channel;
  #socket: Socket | null = null;
  peer: Peer | null = null;

  constructor(url: string, { tls, keepAlive, answerBytesMax = -1, proxyEnv = {} }: ChannelOptions) {
    this.#address = addressOf(url, tls !== undefined, proxyEnv);
    const { authority, host, isSecure, proxy } = this.#address;
    const credentials = credentialsOf(host, isSecure ? (tls ?? {}) : null, async (socket) => {
      this.#socket = socket;
      this.peer = peerOf(socket, isSecure);
      if (proxy !== null) await tunnelOn(socket, proxy, authority);
    });
    this.#channel = new grpc.Channel(targetOf(this.#address), credentials, {
      'grpc.max_receive_message_length': answerBytesMax,
      'grpc.max_send_message_length': -1,
      'grpc-node.flow_control_window': WINDOW_BYTES,
      'grpc.initial_reconnect_backoff_ms': 50,
      'grpc.max_reconnect_backoff_ms': 1000,
      'grpc.dns_min_time_between_resolutions_ms': 1000,
      'grpc.keepalive_time_ms': timerMs(keepAlive.intervalMs),
      'grpc.keepalive_timeout_ms': timerMs(keepAlive.timeoutMs),
      // What is closed is closed, even if another client has the same endpoint.
      'grpc.use_local_subchannel_pool': 1,
      // Which calls may be repeated is decided by the caller.
      'grpc.enable_retries': 0,
      // grpc-js has other rules than Go, and reads them from `process.env`.
      'grpc.enable_http_proxy': 0,
      ...(proxy === null ? {} : { 'grpc.default_authority': authority }),
      'grpc.service_config_disable_resolution': 1,
      'grpc.enable_channelz': 0,
    });
  }

  get isConnected(): boolean {
    return this.#channel.getConnectivityState(false) === grpc.connectivityState.READY;
  }

  async connect(): Promise<void> {
    const channel = this.#channel;
    const { READY, SHUTDOWN, TRANSIENT_FAILURE } = grpc.connectivityState;
    for (;;) {
      channel.getConnectivityState(true);
      const state = channel.getConnectivityState(false);
      if (state === READY) return;
      if (state === SHUTDOWN) {
        throw new ClientError({ code: 'UNAVAILABLE', text: 'connection closed', isUnsent: true });
      }
      if (state === TRANSIENT_FAILURE) break;
      await new Promise((resolve) => {
        channel.watchConnectivityState(state, Number.POSITIVE_INFINITY, resolve);
      });
    }
    // grpc-js reports why it could not connect only by failing a call.
    await new Promise((resolve, reject) => {
      this.unary('grpc.health.v1.Health/Check', Buffer.alloc(0), {}, resolve, reject);
    });
  }

  unary(
    path: string,
    request: Uint8Array,
    metadata: Metadata,
    resolve: (response: Uint8Array) => void,
    reject: (error: ClientError) => void,
  ): Stop {
    return unaryOver(this, path, request, metadata, resolve, reject);
  }

  stream(path: string, metadata: Metadata, listener: StreamListener): ChannelStream {
    const call = this.#channel.createCall(`/${path}`, Number.POSITIVE_INFINITY, null, null, null);
    const stream = new GrpcStream(call);
    call.start(metadataOf(metadata), {
      onReceiveMetadata: () => undefined,
      onReceiveMessage(bytes: Buffer) {
        listener.message(bytes);
        stream.received();
      },
      onReceiveStatus: (end) => {
        if (stream.finish()) listener.end(end.code === grpc.status.OK ? null : this.#errorOf(end));
      },
    });
    stream.resume();
    return stream;
  }

  close(): void {
    this.#channel.close();
    this.#socket?.destroy();
  }

  #errorOf({ code, details }: Pick<Grpc.StatusObject, 'code' | 'details'>): ClientError {
    const problem = this.#connectionProblem(details);
    if (problem !== null) {
      return new ClientError({ code: 'UNAVAILABLE', text: problem, isUnsent: true });
    }
    const [pattern, words] = GO_WORDS.find(([pattern]) => pattern.test(details)) ?? [/^/, ''];
    return new ClientError({
      code: codeName(code),
      text: details.replace(pattern, words),
      isUnsent: details === 'Stream refused by server',
      peer: this.peer,
    });
  }

  /** Why a call has found no connection to leave by; null: it has left. */
  #connectionProblem(details: string): string | null {
    if (details.startsWith('Name resolution failed')) return lookupProblem(this.#address);
    const [, reason] =
      /^No connection established\. Last error: (?:Error: )?(.*?)\. Resolution/s.exec(details) ??
      [];
    return reason === undefined ? null : dialProblem(this.#address, reason);
  }
}

type GrpcCall = ReturnType<Grpc.Channel['createCall']>;

/** A call of grpc-js takes one write and one read at a time. */
class GrpcStream implements ChannelStream {
  readonly #call: GrpcCall;
  readonly #unsent: (readonly [Uint8Array, Stop | undefined])[] = [];
  #isWriting = false;
  #isHalfCloseDue = false;
  #isReading = false;
  #isPaused = false;
  #isOver = false;

  constructor(call: GrpcCall) {
    this.#call = call;
  }

  send(request: Uint8Array, onSent?: Stop): void {
    this.#unsent.push([request, onSent]);
    this.#write();
  }

  halfClose(): void {
    this.#isHalfCloseDue = true;
    this.#write();
  }

  cancel(): void {
    if (!this.finish()) return;
    const cancel = (): void =>
      this.#call.cancelWithStatus(grpc.status.CANCELLED, 'context canceled');
    cancel();
    // grpc-js opens the HTTP/2 stream a few promises after `start`, even if it was cancelled since.
    systemClock.defer(cancel);
  }

  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    this.#isPaused = false;
    if (this.#isReading || this.#isOver) return;
    this.#isReading = true;
    this.#call.startRead();
  }

  received(): void {
    this.#isReading = false;
    if (!this.#isPaused) this.resume();
  }

  /** True the first time. */
  finish(): boolean {
    const wasOpen = !this.#isOver;
    this.#isOver = true;
    return wasOpen;
  }

  #write(): void {
    if (this.#isOver) return;
    const next = this.#isWriting ? undefined : this.#unsent.shift();
    if (next !== undefined) {
      const [{ buffer, byteOffset, length }, onSent] = next;
      const callback = (): void => {
        this.#isWriting = false;
        this.#write();
        onSent?.();
      };
      this.#isWriting = true;
      this.#call.sendMessageWithContext({ callback }, Buffer.from(buffer, byteOffset, length));
    }
    if (!this.#isHalfCloseDue || this.#unsent.length > 0) return;
    this.#isHalfCloseDue = false;
    this.#call.halfClose();
  }
}

/**
 * Secures the connections that grpc-js has made: only here it can be said what is wrong with a
 * certificate, and who is at the other end.
 */
function credentialsOf(
  host: string,
  tls: TlsOptions | null,
  prepare: (socket: Socket) => Promise<void>,
): Grpc.ChannelCredentials {
  return new (class extends grpc.ChannelCredentials {
    override _isSecure(): boolean {
      return tls !== null;
    }

    override _equals(other: Grpc.ChannelCredentials): boolean {
      return this === other;
    }

    override _createSecureConnector(): Grpc.experimental.SecureConnector {
      return {
        async connect(socket) {
          await prepare(socket);
          if (tls === null) return { socket, secure: false };
          return { socket: await secured(socket, host, tls), secure: true };
        },
        waitForReady: async () => undefined,
        getCallCredentials: () => grpc.CallCredentials.createEmpty(),
        destroy: () => undefined,
      };
    }
  })();
}

function targetOf({ first }: Address): string {
  if ('path' in first) return `unix:${first.path}`;
  const scheme = isIP(first.host) === 0 ? 'dns' : `ipv${isIP(first.host)}`;
  return `${scheme}:${addressText(first.host, first.port)}`;
}

function metadataOf(pairs: Metadata): Grpc.Metadata {
  const metadata = new grpc.Metadata();
  for (const [name, value] of Object.entries(pairs)) metadata.set(name, value);
  return metadata;
}

/** What grpc-js says of itself, and Go. Other texts are the server's. */
const GO_WORDS: readonly (readonly [RegExp, string])[] = [
  [/^(Connection dropped|(read|write) E[A-Z]+)$/, 'error reading from server: EOF'],
  [
    /^Received message larger than max \((\d+) vs/,
    'grpc: received message larger than max ($1 vs.',
  ],
  [/^Received HTTP status code/, 'unexpected HTTP status code received from server:'],
  [
    /^Received RST_STREAM with code (\d+).*$/s,
    'stream terminated by RST_STREAM with error code: $1',
  ],
];
