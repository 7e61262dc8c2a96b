/**
 * The connection for watches with a token. Its flow-control window is small, because each paused
 * stream buffers that much.
 *
 * A stream that moves has to present its token again, which may have expired. So it stays on its
 * member through elections, slow responses and changes of the endpoints.
 */

import { limits } from '../../base/limits.ts';
import type { Stop } from '../../base/ports.ts';
import type { OpenStream, StreamHandler, StreamOptions } from '../../client/requester.ts';
import type { Method } from '../../client/rpc.ts';
import type { ClientRuntime } from '../../client/runtime.ts';
import { Connection, type ConnectionOptions } from '../../client/transport/connection.ts';

export class TokenConnection extends Connection {
  readonly #main: Connection;
  /** The endpoint of each open stream, by the function that interrupts that stream. */
  readonly #streams = new Map<Stop, string>();

  constructor(main: Connection, options: ConnectionOptions) {
    const openChannel: ClientRuntime['openChannel'] = (url, given) =>
      main.runtime.openChannel(url, { ...given, windowBytes: limits.proxyWatchWindowBytes });
    super(main.endpoints.urls, options, { ...main.runtime, openChannel });
    this.#main = main;
  }

  /** The endpoints that have streams, although the main connection has left them. */
  get formerEndpoints(): readonly string[] {
    const [current] = this.#main.endpoints.urls;
    return [...new Set(this.#streams.values())].filter((url) => url !== current);
  }

  /** Opens the stream on the member of the main connection, which has just accepted the token. */
  override async open<Req, Res>(
    method: Method<Req, Res>,
    handler: StreamHandler<Res>,
    options: StreamOptions = {},
  ): Promise<OpenStream<Req>> {
    const endpoint =
      options.endpoint ?? (await this.#main.endpoints.connect(undefined, this.timeoutMs)).url;
    this.endpoints.replace([endpoint]);
    const end = (error: unknown): void => {
      this.#streams.delete(interrupt);
      handler.end(error);
    };
    const interrupt = (): void => {
      stream.cancel();
      end(null);
    };
    // The caller's next attempt chooses the endpoint again.
    const onRetry = (error: Error): never => {
      throw error;
    };
    const pinned = { ...options, endpoint, needsLeader: false, onRetry };
    const stream = await super.open(method, { ...handler, end }, pinned);
    if (options.signal?.aborted !== true) this.#streams.set(interrupt, endpoint);
    return stream;
  }

  /** Ends the streams on `endpoint`. Their watches resume on the member of the main connection. */
  leave(endpoint: string): void {
    for (const [interrupt, url] of [...this.#streams]) if (url === endpoint) interrupt();
  }
}
