/** The client's channel on the simulated network. It dials, and records calls in the timeline. */

import type { Stop } from '../base/ports.ts';
import { ClientError } from '../client/errors.ts';
import type {
  Channel,
  ChannelOptions,
  ChannelStream,
  Metadata,
  StreamListener,
} from '../client/runtime.ts';
import { Connection, type Origin } from './connection.ts';
import type { Frontend } from './member-network.ts';

/** Time until a dial is refused. */
const REFUSAL_MS = 1;

export class SimulatedChannel implements Channel {
  readonly #origin: Origin;
  readonly #find: () => Frontend | undefined;
  readonly #options: ChannelOptions;
  #connection: Connection | null = null;
  #connecting: Promise<void> | null = null;
  #memberName = '';

  /** `find` returns the member that currently listens at the endpoint. */
  constructor(origin: Origin, find: () => Frontend | undefined, options: ChannelOptions) {
    this.#origin = origin;
    this.#find = find;
    this.#options = options;
  }

  get isConnected(): boolean {
    return this.#connecting === null && this.#connection?.isOpen === true;
  }

  connect(): Promise<void> {
    if (this.isConnected) return Promise.resolve();
    this.#connecting ??= new Promise<void>((resolve, reject) => {
      const frontend = this.#find();
      const refuse = (): void => reject(refused());
      if (frontend === undefined) return this.#origin.life.after(REFUSAL_MS, refuse);
      this.#memberName = frontend.machine.name;
      this.#connection = new Connection(this.#origin, frontend, this.#options, refuse);
      this.#connection.ping(resolve);
    }).finally(() => {
      this.#connecting = null;
    });
    return this.#connecting;
  }

  unary(
    path: string,
    request: Uint8Array,
    metadata: Metadata,
    resolve: (response: Uint8Array) => void,
    reject: (error: ClientError) => void,
  ): Stop {
    const call = this.stream(path, metadata, {
      message: resolve,
      end(error) {
        if (error !== null) reject(error);
      },
    });
    call.send(request);
    call.halfClose();
    return call.cancel;
  }

  stream(path: string, metadata: Metadata, listener: StreamListener): ChannelStream {
    const origin = this.#origin;
    if (this.#connection?.isOpen !== true) {
      origin.life.after(REFUSAL_MS, () => listener.end(refused()));
      return { send() {}, halfClose() {}, cancel() {}, pause() {}, resume() {} };
    }
    const call = `${path.slice(path.indexOf('/') + 1)} at ${this.#memberName}`;
    // The client retries reads by itself, and probes endpoints with them.
    const isRead = path.endsWith('/Range');
    let hasResponse = false;
    origin.note(`calls ${call}`, true);
    return this.#connection.call(path, metadata, {
      message(response) {
        hasResponse = true;
        listener.message(response);
      },
      end(error) {
        const isCancelled = error?.code === 'CANCELED';
        if (error === null || (isCancelled && hasResponse)) origin.note(`${call} finished`, true);
        else origin.note(`${call} failed: ${isCancelled ? 'no response' : error.text}`, isRead);
        listener.end(error);
      },
    });
  }

  close(): void {
    this.#connection?.reset();
  }
}

function refused(): ClientError {
  const text = 'Error while dialing: connection refused';
  return new ClientError({ code: 'UNAVAILABLE', text, isUnsent: true });
}
