/** One channel to one endpoint, with the calls in flight on it. */

import type { Stop } from '../base/ports.ts';
import { SINGLE_REQUEST_HEADER } from './background.ts';
import { ClientError } from './errors.ts';
import type { Channel, Metadata } from './runtime.ts';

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

  /** Counts a call until the result is called. Calls that can move elsewhere pass `onRetire`. */
  track(onRetire?: (error: ClientError) => void): Stop {
    if (this.#isRetired) throw this.#retiredError(true);
    const call = { onRetire };
    this.#calls.add(call);
    return () => {
      if (this.#calls.delete(call) && this.#isRetired && this.#calls.size === 0) this.#close();
    };
  }

  /** Takes no new calls, and closes once those that cannot be retried elsewhere have finished. */
  retire(): void {
    if (this.#isRetired) return;
    this.#isRetired = true;
    if (this.#calls.size === 0) this.#close();
    for (const { onRetire } of this.#calls) onRetire?.(this.#retiredError(false));
  }

  /** One request and its response. The result cancels the call. */
  ask(
    { path, isBidi }: { readonly path: string; readonly isBidi: boolean },
    request: Uint8Array,
    metadata: Metadata,
    resolve: (response: Uint8Array) => void,
    reject: (error: ClientError) => void,
  ): Stop {
    if (!isBidi) return this.channel.unary(path, request, metadata, resolve, reject);
    // etcd's grpc-proxy drops a stream that is half-closed before the response.
    let isAnswered = false;
    const headers = { ...metadata, [SINGLE_REQUEST_HEADER]: 'true' };
    const stream = this.channel.stream(path, headers, {
      message(response) {
        if (!isAnswered) stream.halfClose();
        isAnswered = true;
        resolve(response);
      },
      end(error) {
        if (!isAnswered) reject(error ?? new ClientError({ code: 'UNAVAILABLE', text: 'EOF' }));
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
