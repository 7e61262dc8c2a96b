/** The client's channel on the simulated network. It dials, and records calls in the timeline. */

import type { Stop } from '../../base/ports.ts';
import { ClientError } from '../../client/errors.ts';
import type {
  Channel,
  ChannelOptions,
  ChannelStream,
  Metadata,
  StreamListener,
} from '../../client/runtime.ts';
import { requestText, responseText } from './call-text.ts';
import { Connection, type Origin } from './connection.ts';
import type { Frontend } from './member-network.ts';
import { rpcName } from './schedule.ts';
import type { Detail } from './trace.ts';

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
    if (this.#connecting !== null) return this.#connecting;
    this.#origin.onCall();
    const unref = this.#origin.proc.ref();
    this.#connecting = new Promise<void>((resolve, reject) => {
      const frontend = this.#find();
      const refuse = (): void => reject(refused());
      if (frontend === undefined) return this.#origin.proc.after(REFUSAL_MS, refuse);
      this.#memberName = frontend.machine.name;
      this.#connection = new Connection(this.#origin, frontend, this.#options, refuse);
      this.#connection.ping(resolve);
    }).finally(() => {
      this.#connecting = null;
      unref();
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
    const end = (error: ClientError | null): void => {
      if (error !== null) reject(error);
    };
    const call = this.#call(path, metadata, { message: resolve, end }, request);
    call.send(request);
    call.halfClose();
    return call.cancel;
  }

  stream(path: string, metadata: Metadata, listener: StreamListener): ChannelStream {
    return this.#call(path, metadata, listener, null);
  }

  /** Starts a call and logs it in the timeline. `request` is null for a stream. */
  #call(
    path: string,
    metadata: Metadata,
    listener: StreamListener,
    request: Uint8Array | null,
  ): ChannelStream {
    const origin = this.#origin;
    origin.onCall();
    const unref = origin.proc.ref();
    if (this.#connection?.isOpen !== true) {
      origin.proc.after(REFUSAL_MS, () => {
        unref();
        listener.end(refused());
      });
      return { send() {}, halfClose() {}, cancel() {}, pause() {}, resume() {} };
    }
    const rpc = rpcName(path);
    const call = `${rpc} at ${this.#memberName}`;
    const requestDetail = request === null ? undefined : requestText(rpc, request);
    let result: Detail | undefined;
    let hasResponse = false;
    origin.note(`calls ${call}`, true, requestDetail);
    const stream = this.#connection.call(path, metadata, {
      message(response) {
        hasResponse = true;
        if (request !== null) result = responseText(rpc, response);
        else origin.note(`receives on ${call}`, true, responseText(rpc, response));
        listener.message(response);
      },
      end(error) {
        unref();
        const isCancelled = error?.code === 'CANCELED';
        if (error === null || (isCancelled && hasResponse)) {
          origin.note(`${call} finished`, true, result);
        } else {
          // Failed reads are routine: the client retries them, and uses them as health probes.
          const isRoutine = rpc === 'Range';
          origin.note(
            `${call} failed: ${isCancelled ? 'no response' : error.text}`,
            isRoutine,
            requestDetail,
          );
          origin.onProgress('failure', rpc);
        }
        listener.end(error);
      },
    });
    if (request !== null) return stream;
    return {
      ...stream,
      send(message, onSent) {
        origin.note(`sends on ${call}`, true, requestText(rpc, message));
        stream.send(message, onSent);
      },
    };
  }

  close(): void {
    this.#connection?.reset();
  }
}

function refused(): ClientError {
  const text = 'Error while dialing: connection refused';
  return new ClientError({ code: 'UNAVAILABLE', text, isUnsent: true });
}
