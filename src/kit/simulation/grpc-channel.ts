/**
 * A channel for the grpc-js option `channelFactoryOverride`, on the simulated network. Everything
 * above the channel stays real: serialization, interceptors, streams and error objects.
 */

import { Code } from '../../base/errors.ts';
import type { Stop } from '../../base/ports.ts';
import type { ClientError } from '../../client/errors.ts';
import type { Channel, ChannelOptions, ChannelStream } from '../../client/runtime.ts';
import { after } from '../../platform/clock.ts';
import type { SimProcess } from './process.ts';

interface GrpcMetadata {
  getMap(): Record<string, string>;
  getOptions(): { readonly waitForReady?: boolean };
}

interface GrpcListener {
  onReceiveMetadata(metadata: GrpcMetadata): void;
  onReceiveMessage(message: Uint8Array): void;
  onReceiveStatus(status: { code: number; details: string; metadata: GrpcMetadata }): void;
}

const STATE = { idle: 0, ready: 2, shutdown: 4 } as const;
const STREAMING = /\/(Watch|LeaseKeepAlive|Snapshot)$/;
const RECONNECT_MS = 1000;
const NEVER_MS = 2 ** 31 - 1;

/** Reads grpc-js options, with its defaults (no pings). Zero or less disables a setting. */
export function channelOptionsOf(options: Readonly<Record<string, unknown>>): ChannelOptions {
  const setting = (name: string, fallback: number): number | undefined => {
    const value = Number(options[`grpc.${name}`] ?? fallback);
    return value > 0 ? value : undefined;
  };
  return {
    tls: undefined,
    keepAlive: {
      intervalMs: setting('keepalive_time_ms', -1) ?? NEVER_MS,
      timeoutMs: setting('keepalive_timeout_ms', 20_000) ?? NEVER_MS,
    },
    responseBytesMax: setting('max_receive_message_length', 4 * 1024 * 1024),
  };
}

/**
 * Creates a grpc-js channel over a simulated connection. As in grpc-js, channels share their
 * connection, and closing a channel does not cancel its open calls.
 */
export function grpcChannel(target: string, connection: Channel, proc: SimProcess): object {
  let isClosed = false;
  return {
    getTarget: () => target,
    getConnectivityState() {
      if (isClosed) return STATE.shutdown;
      return connection.isConnected ? STATE.ready : STATE.idle;
    },
    createCall(path: string, deadline: Date | number) {
      if (isClosed) throw new Error('Channel has been shut down');
      return new Call({ target, connection, proc, path: path.slice(1), deadline });
    },
    close() {
      isClosed = true;
    },
  };
}

interface CallParts {
  readonly target: string;
  readonly connection: Channel;
  readonly proc: SimProcess;
  readonly path: string;
  readonly deadline: Date | number;
}

type Sender = Pick<ChannelStream, 'send' | 'halfClose'>;

class Call {
  readonly #parts: CallParts;
  /** Operations queued until connected. Bounded, because grpc-js writes one message at a time. */
  readonly #unsent: ((sender: Sender) => void)[] = [];
  readonly #cleanups: Stop[] = [];
  #sender: Sender | null = null;
  #report: ((code: number, details: string) => void) | null = null;
  #isOver = false;

  constructor(parts: CallParts) {
    this.#parts = parts;
  }

  start(metadata: GrpcMetadata, listener: GrpcListener): void {
    const { proc, deadline } = this.#parts;
    const empty = (): GrpcMetadata => Reflect.construct(metadata.constructor, []);
    this.#report = (code, details) =>
      listener.onReceiveStatus({ code, details, metadata: empty() });
    const leftMs = Number(deadline) - proc.clock.now();
    const expire = (): void => this.cancelWithStatus(Code.DEADLINE_EXCEEDED, 'Deadline exceeded');
    if (leftMs <= 0) return expire();
    if (leftMs < NEVER_MS) this.#cleanups.push(after(proc.clock, leftMs, expire));
    let messages = 0;
    void this.#connect(metadata, (message) => {
      if (messages++ === 0) listener.onReceiveMetadata(empty());
      listener.onReceiveMessage(message);
    });
  }

  sendMessageWithContext({ callback }: { readonly callback?: Stop }, message: Uint8Array): void {
    this.#whenConnected((sender) => sender.send(message, callback));
  }

  halfClose(): void {
    this.#whenConnected((sender) => sender.halfClose());
  }

  /** Finishes the call with a status. Successful calls finish here too. */
  cancelWithStatus(code: number, details: string): void {
    if (this.#isOver) return;
    this.#isOver = true;
    for (const cleanup of this.#cleanups) cleanup();
    const { proc } = this.#parts;
    const unref = proc.ref();
    // A call that fails before it is sent takes 1 ms. Otherwise a retry loop would run forever
    // without simulated time advancing.
    proc.after(this.#sender === null ? 1 : 0, () => {
      unref();
      this.#report?.(code, details);
    });
  }

  getPeer(): string {
    return this.#parts.target;
  }

  /** Flow control is not simulated. */
  startRead(): void {}

  /** Call credentials need TLS, which is not simulated. */
  setCredentials(): void {}

  async #connect(metadata: GrpcMetadata, receive: (message: Uint8Array) => void): Promise<void> {
    const { connection, proc } = this.#parts;
    this.#cleanups.push(proc.ref());
    while (!connection.isConnected && !this.#isOver) {
      await connection.connect().catch(async () => {
        if (metadata.getOptions().waitForReady) await proc.sleep(RECONNECT_MS);
        else this.cancelWithStatus(Code.UNAVAILABLE, 'No connection established');
      });
    }
    if (this.#isOver) return;
    this.#sender = this.#open(metadata.getMap(), receive);
    for (const step of this.#unsent.splice(0)) step(this.#sender);
  }

  #open(metadata: Record<string, string>, message: (bytes: Uint8Array) => void): Sender {
    const { connection, path } = this.#parts;
    const end = (error: ClientError | null): void =>
      this.cancelWithStatus(Code[error?.code ?? 'OK'], error?.text ?? 'OK');
    if (STREAMING.test(path)) {
      const stream = connection.stream(path, metadata, { message, end });
      this.#cleanups.push(stream.cancel);
      return stream;
    }
    const respond = (response: Uint8Array): void => {
      message(response);
      end(null);
    };
    return {
      send: (request) =>
        this.#cleanups.push(connection.unary(path, request, metadata, respond, end)),
      halfClose() {},
    };
  }

  #whenConnected(step: (sender: Sender) => void): void {
    if (this.#isOver) return;
    if (this.#sender === null) this.#unsent.push(step);
    else step(this.#sender);
  }
}
