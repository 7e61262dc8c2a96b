/** One channel to one endpoint, with the calls in flight on it. */

import type { Stop } from '../../base/ports.ts';
import { ClientError } from '../errors.ts';
import type { Channel, Metadata } from '../runtime.ts';
import { SINGLE_REQUEST_HEADER } from './background.ts';

interface InFlight {
  readonly onRetire: ((error: ClientError) => void) | undefined;
}

export class Link {
  readonly url: string;
  readonly channel: Channel;
  readonly #close: () => void;
  readonly #calls = new Set<InFlight>();
  #isRetired = false;

  constructor(url: string, channel: Channel, close: () => void) {
    this.url = url;
    this.channel = channel;
    this.#close = close;
  }

  get isRetired(): boolean {
    return this.#isRetired;
  }

  /**
   * Counts a call as in flight until the returned function is called. A call that can fail over
   * passes `onRetire`, which is called when the client stops using this link.
   */
  track(onRetire?: (error: ClientError) => void): Stop {
    if (this.#isRetired) throw this.#retiredError(true);
    const call = { onRetire };
    this.#calls.add(call);
    return () => {
      if (this.#calls.delete(call) && this.#isRetired && this.#calls.size === 0) this.#close();
    };
  }

  /** Stops accepting calls. The channel closes once calls that cannot fail over have finished. */
  retire(): void {
    if (this.#isRetired) return;
    this.#isRetired = true;
    if (this.#calls.size === 0) this.#close();
    for (const { onRetire } of this.#calls) onRetire?.(this.#retiredError(false));
  }

  /** Sends one request and receives one response. Returns a function that cancels the call. */
  sendUnary(
    { path, isBidi }: { readonly path: string; readonly isBidi: boolean },
    request: Uint8Array,
    metadata: Metadata,
    resolve: (response: Uint8Array) => void,
    reject: (error: ClientError) => void,
  ): Stop {
    if (!isBidi) return this.channel.unary(path, request, metadata, resolve, reject);
    // Half-close only after the response arrives, or etcd's grpc-proxy would drop the stream.
    let hasResponse = false;
    const headers = { ...metadata, [SINGLE_REQUEST_HEADER]: 'true' };
    const stream = this.channel.stream(path, headers, {
      message(response) {
        if (!hasResponse) stream.halfClose();
        hasResponse = true;
        resolve(response);
      },
      end(error) {
        if (!hasResponse) reject(error ?? new ClientError({ code: 'UNAVAILABLE', text: 'EOF' }));
      },
    });
    stream.send(request);
    return () => stream.cancel();
  }

  #retiredError(isUnsent: boolean): ClientError {
    const text = `${this.url} stopped responding or is no longer an endpoint`;
    return new ClientError({ code: 'UNAVAILABLE', text, isUnsent });
  }
}
