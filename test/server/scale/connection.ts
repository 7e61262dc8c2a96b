// A gRPC connection for the loads, on etcdctl's transport. It never retries or reconnects.
// With test/support/grpc.ts, a put would cost the load more CPU time than it costs the member.
import type { Key } from '../../../src/base/types.ts';
import { SocketChannel } from '../../../src/cli/etcdctl/transport/channel.ts';
import { type Method, streamMethods } from '../../../src/client/rpc.ts';
import { eventParts, WATCH_DEFAULTS } from '../../../src/client/watch/events.ts';
import type { WatchCreateRequest } from '../../../src/codec/gen/etcdserverpb.ts';
import { keyOf } from '../../../src/codec/key-value.ts';

const keepAlive = { intervalMs: Number.POSITIVE_INFINITY, timeoutMs: 0 };

export class Connection {
  readonly #channel: SocketChannel;

  private constructor(url: string) {
    const options = { keepAlive, tls: undefined, responseBytesMax: undefined };
    this.#channel = new SocketChannel(url, options, console);
  }

  static async open(url: string): Promise<Connection> {
    const connection = new Connection(url);
    await connection.#channel.connect();
    return connection;
  }

  /** Resolves with the encoded response, which most loads need not decode. */
  call<Req>(method: Method<Req, unknown>, request: NoInfer<Partial<Req>>): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      this.#channel.unary(method.path, method.encode(request), {}, resolve, reject);
    });
  }

  /**
   * Resolves once all watches are created, on one stream. The process fails if the stream ends, a
   * watch is cancelled, or an event is not of the `expected` type.
   */
  watch(
    requests: readonly Partial<WatchCreateRequest>[],
    onEvent: (pair: Uint8Array, watchId: number, previous: Uint8Array | null) => void,
    expected = 'PUT',
  ): Promise<void> {
    const { path, encode, decode } = streamMethods.watch;
    let creating = requests.length;
    return new Promise((resolve) => {
      const message = (bytes: Uint8Array): void => {
        const { created, canceled, watchId, events } = decode(bytes);
        if (canceled) throw new Error(`watch ${watchId} was cancelled`);
        if (created && --creating === 0) resolve();
        for (const event of events) {
          const { type, pair, previous } = eventParts(event);
          if (type !== expected) throw new Error(`watch ${watchId} received a ${type}`);
          onEvent(pair, watchId, previous);
        }
      };
      const end = (cause: unknown): void => {
        throw new Error('a watch stream ended', { cause });
      };
      const stream = this.#channel.stream(path, {}, { message, end });
      for (const request of requests) {
        const value = { ...WATCH_DEFAULTS, ...request };
        stream.send(encode({ requestUnion: { case: 'createRequest', value } }));
      }
    });
  }

  /** Watches one key, and returns a function that waits for its next event. */
  async watchKey(key: Key): Promise<() => Promise<void>> {
    let onEvent = (): void => undefined;
    await this.watch([{ key, watchId: 1 }], (pair) => {
      if (keyOf(pair) !== key) throw new Error(`the watch of ${key} received ${keyOf(pair)}`);
      onEvent();
    });
    return () =>
      new Promise((resolve) => {
        onEvent = resolve;
      });
  }
}
