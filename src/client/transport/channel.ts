/**
 * A gRPC channel to one endpoint, built on grpc-js, with grpc-go's error texts. The caller handles
 * deadlines and reconnects, because grpc-js times them with `Date`, which tests may fake.
 */

import { isIP, type Socket } from 'node:net';
import type * as Grpc from '@grpc/grpc-js';
import type { Stop } from '../../base/ports.ts';
import { systemClock, timerMs } from '../../platform/clock.ts';
import { tunnelOn } from '../../platform/http-tunnel.ts';
import { isolatedRequire } from '../../platform/isolated-require.ts';
import { type Mistake, mistakeIn } from '../../tls/option-mistakes.ts';
import { ClientError, codeName, type Peer, tlsOptionError } from '../errors.ts';
import type {
  Channel,
  ChannelOptions,
  ChannelStream,
  Metadata,
  StreamListener,
} from '../runtime.ts';
import {
  type Address,
  addressOf,
  addressText,
  dialErrorText,
  lookupErrorText,
  peerOf,
} from './address.ts';
import { tlsHandshake } from './handshake.ts';
import { unaryOver } from './unary.ts';

export type { KeepAlive, TlsOptions } from '../runtime.ts';

const WINDOW_BYTES = 4 * 1024 * 1024;

let grpc: typeof Grpc;

export async function loadGrpc(): Promise<void> {
  grpc ??=
    (isolatedRequire('@grpc/grpc-js') as typeof Grpc | null) ?? (await import('@grpc/grpc-js'));
}

export async function openGrpcChannel(url: string, options: ChannelOptions): Promise<Channel> {
  await loadGrpc();
  return new GrpcChannel(url, options);
}

class GrpcChannel implements Channel {
  readonly #address: Address;
  readonly #channel: Grpc.Channel;
  readonly #mistake: Mistake | null;
  #wasRefused = false;
  #socket: Socket | null = null;
  peer: Peer | null = null;

  constructor(url: string, options: ChannelOptions) {
    const { tls, keepAlive, responseBytesMax = -1, proxyEnv = {}, address } = options;
    this.#address = addressOf(url, tls !== undefined, proxyEnv, address);
    const { authority, host, isSecure, proxy } = this.#address;
    this.#mistake = isSecure && tls ? mistakeIn(tls) : null;
    const secure = (socket: Socket): Promise<Socket> =>
      tlsHandshake(socket, host, tls ?? {}, () => {
        this.#wasRefused = true;
      });
    const credentials = credentialsOf(isSecure ? secure : null, async (socket) => {
      this.#socket = socket;
      this.peer = peerOf(socket, isSecure);
      if (proxy !== null) await tunnelOn(socket, proxy, authority);
    });
    this.#channel = new grpc.Channel(targetOf(this.#address), credentials, {
      'grpc.max_receive_message_length': responseBytesMax,
      'grpc.max_send_message_length': -1,
      'grpc-node.flow_control_window': WINDOW_BYTES,
      'grpc.initial_reconnect_backoff_ms': 50,
      'grpc.max_reconnect_backoff_ms': 1000,
      'grpc.dns_min_time_between_resolutions_ms': 1000,
      'grpc.keepalive_time_ms': timerMs(keepAlive.intervalMs),
      'grpc.keepalive_timeout_ms': timerMs(keepAlive.timeoutMs),
      // Do not share the connection with other clients, so that `close` really closes it.
      'grpc.use_local_subchannel_pool': 1,
      // The caller decides which calls are safe to retry.
      'grpc.enable_retries': 0,
      // The proxy rules of grpc-js differ from Go's, and it always reads them from `process.env`.
      'grpc.enable_http_proxy': 0,
      ...(proxy === null && address === undefined ? {} : { 'grpc.default_authority': authority }),
      'grpc.service_config_disable_resolution': 1,
      'grpc.enable_channelz': 0,
    });
  }

  get isConnected(): boolean {
    return this.#channel.getConnectivityState(false) === grpc.connectivityState.READY;
  }

  async connect(): Promise<void> {
    if (this.#mistake?.isFatal) throw tlsOptionError(this.#mistake.text);
    const channel = this.#channel;
    const { READY, SHUTDOWN, TRANSIENT_FAILURE } = grpc.connectivityState;
    for (;;) {
      // This check comes first, because grpc-js would dial again for a channel that is closed.
      if (channel.getConnectivityState(false) === SHUTDOWN) {
        throw new ClientError({ code: 'UNAVAILABLE', text: 'connection closed', isUnsent: true });
      }
      channel.getConnectivityState(true);
      const state = channel.getConnectivityState(false);
      if (state === READY) return;
      if (state === TRANSIENT_FAILURE) break;
      await new Promise((resolve) => {
        channel.watchConnectivityState(state, Number.POSITIVE_INFINITY, resolve);
      });
    }
    if (this.#mistake !== null && this.#wasRefused) throw tlsOptionError(this.#mistake.text);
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
    const problem = this.#connectionErrorText(details);
    if (problem !== null) {
      return new ClientError({ code: 'UNAVAILABLE', text: problem, isUnsent: true });
    }
    if (
      code === grpc.status.RESOURCE_EXHAUSTED &&
      details.startsWith('Bandwidth exhausted') &&
      !this.isConnected
    ) {
      // This is how grpc-js reports a GOAWAY for too many pings. As in grpc-go, it counts as a lost
      // connection. A retry can succeed, because grpc-js has now doubled its ping interval.
      const text = 'the server closed the connection with ENHANCE_YOUR_CALM, as for too_many_pings';
      return new ClientError({ code: 'UNAVAILABLE', text, peer: this.peer });
    }
    const [pattern, replacement] = GO_ERROR_TEXTS.find(([pattern]) => pattern.test(details)) ?? [
      /^/,
      '',
    ];
    return new ClientError({
      code: codeName(code),
      text: details.replace(pattern, replacement),
      isUnsent: details === 'Stream refused by server',
      peer: this.peer,
    });
  }

  /** Returns the dial error if the call failed for lack of a connection, otherwise null. */
  #connectionErrorText(details: string): string | null {
    if (details.startsWith('Name resolution failed')) return lookupErrorText(this.#address);
    const [, reason] =
      /^No connection established\. Last error: (?:Error: )?(.*?)\. Resolution/s.exec(details) ??
      [];
    return reason === undefined ? null : dialErrorText(this.#address, reason);
  }
}

type GrpcCall = ReturnType<Grpc.Channel['createCall']>;

/** Wraps a grpc-js call, which allows only one pending write and one pending read. */
class GrpcStream implements ChannelStream {
  readonly #call: GrpcCall;
  readonly #unsent: (readonly [Uint8Array, Stop | undefined])[] = [];
  #isWriting = false;
  #isHalfCloseDue = false;
  #isReading = false;
  #isPaused = false;
  #isFinished = false;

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
    // Cancel again: grpc-js opens the stream a few microtasks after `start`, even if cancelled.
    systemClock.defer(cancel);
  }

  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    this.#isPaused = false;
    if (this.#isReading || this.#isFinished) return;
    this.#isReading = true;
    this.#call.startRead();
  }

  received(): void {
    this.#isReading = false;
    if (!this.#isPaused) this.resume();
  }

  /** Marks the stream as finished. Returns false if it already was. */
  finish(): boolean {
    const wasOpen = !this.#isFinished;
    this.#isFinished = true;
    return wasOpen;
  }

  #write(): void {
    if (this.#isFinished) return;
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
 * Returns credentials that run our own TLS handshake on the sockets that grpc-js opens. This is the
 * only hook that can report exact certificate errors and the peer's address.
 */
function credentialsOf(
  secure: ((socket: Socket) => Promise<Socket>) | null,
  prepare: (socket: Socket) => Promise<void>,
): Grpc.ChannelCredentials {
  return new (class extends grpc.ChannelCredentials {
    override _isSecure(): boolean {
      return secure !== null;
    }

    override _equals(other: Grpc.ChannelCredentials): boolean {
      return this === other;
    }

    override _createSecureConnector(): Grpc.experimental.SecureConnector {
      return {
        async connect(socket) {
          await prepare(socket);
          if (secure === null) return { socket, secure: false };
          return { socket: await secure(socket), secure: true };
        },
        waitForReady: async () => undefined,
        getCallCredentials: () => grpc.CallCredentials.createEmpty(),
        destroy: () => undefined,
      };
    }
  })();
}

function targetOf({ firstHop }: Address): string {
  if ('path' in firstHop) return `unix:${firstHop.path}`;
  const scheme = isIP(firstHop.host) === 0 ? 'dns' : `ipv${isIP(firstHop.host)}`;
  return `${scheme}:${addressText(firstHop.host, firstHop.port)}`;
}

function metadataOf(pairs: Metadata): Grpc.Metadata {
  const metadata = new grpc.Metadata();
  for (const [name, value] of Object.entries(pairs)) metadata.set(name, value);
  return metadata;
}

/** Maps the error texts of grpc-js to those of grpc-go. Other texts pass through unchanged. */
const GO_ERROR_TEXTS: readonly (readonly [RegExp, string])[] = [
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
