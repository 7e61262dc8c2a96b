/**
 * A simulated connection from a worker to a member. As with TCP, data arrives in order, waits while
 * the link is cut, and is lost only with the connection.
 */

import { must } from '../../base/assert.ts';
import { crc32c } from '../../base/crc32c.ts';
import { EtcdError } from '../../base/errors.ts';
import { type Message, partsOf } from '../../base/message.ts';
import type { Stop } from '../../base/ports.ts';
import { ClientError, codeName } from '../../client/errors.ts';
import type {
  ChannelOptions,
  ChannelStream,
  Metadata,
  StreamListener,
} from '../../client/runtime.ts';
import { type Caller, LOCAL_CALLER } from '../../server/calls/access.ts';
import { StreamCall, UnaryCall } from '../../server/calls/calls.ts';
import type { Method } from '../../server/calls/rpc.ts';
import type { Frontend } from './member-network.ts';
import { type Link, type Network, RETRANSMIT_MS } from './network.ts';
import type { SimProcess } from './process.ts';
import { rpcName } from './schedule.ts';
import type { Detail } from './trace.ts';

/** A call's stage: its response is in flight, the response has arrived, or the call has failed. */
export type Progress = 'response' | 'arrival' | 'failure';

/** The worker's end of a connection. */
export interface Origin {
  readonly network: Network;
  /** The worker's address in the simulated network. */
  readonly number: number;
  readonly proc: SimProcess;
  readonly connections: Set<Connection>;
  note(text: string, isRoutine?: boolean, detail?: Detail): void;
  /** Called for each unary request. Returns true if a fault has taken over its delivery. */
  onRequest(rpc: string, request: SentRequest): boolean;
  /** Called as a call progresses, so that a fault can be injected at that moment. */
  onProgress(progress: Progress, rpc: string): void;
  /** Called when the worker starts a call, or opens a connection for one. */
  onCall(): void;
}

export interface SentRequest {
  /** The client URL of the member that the request was sent to. */
  readonly url: string;
  readonly path: string;
  readonly metadata: Metadata;
  readonly bytes: Uint8Array;
  /** Fails the call on the worker's side. */
  fail(error: ClientError): void;
}

/** One direction of a connection. It runs `packet` in the receiving process. */
type Pipe = (packet: () => void) => void;

function pipe(network: Network, link: Link, from: SimProcess, to: SimProcess): Pipe {
  const queue: (() => void)[] = [];
  // Each arrival delivers the oldest packet, so jitter cannot reorder them.
  const arrive = (): void => {
    if (link.stops() || network.chance(link.lost)) network.timeline.after(RETRANSMIT_MS, arrive);
    else to.run(() => queue.shift()?.());
  };
  return (packet) => {
    queue.push(packet);
    network.timeline.after(from.lagMs + network.travelMs(link), arrive);
  };
}

export class Connection {
  readonly #origin: Origin;
  readonly #frontend: Frontend;
  readonly #options: ChannelOptions;
  readonly #toMember: Pipe;
  readonly #toWorker: Pipe;
  /** For each open call, the function that fails it. */
  readonly #calls = new Set<(error: ClientError) => void>();
  readonly #cleanups: readonly Stop[];
  isOpen = true;

  constructor(origin: Origin, frontend: Frontend, options: ChannelOptions, onClose: () => void) {
    const { network, number, proc } = origin;
    const member = frontend.machine.number;
    this.#origin = origin;
    this.#frontend = frontend;
    this.#options = options;
    this.#toMember = pipe(network, network.link(number, member), proc, frontend.proc);
    this.#toWorker = pipe(network, network.link(member, number), frontend.proc, proc);
    origin.connections.add(this);
    this.#cleanups = [
      frontend.proc.onExit(() => this.#toWorker(() => this.reset())),
      proc.clock.every(options.keepAlive.intervalMs, () => this.#keepAlive()),
      () => proc.after(0, onClose),
    ];
  }

  ping(acknowledged: () => void): void {
    this.#toMember(() => this.#toWorker(acknowledged));
  }

  /** Closes the connection and fails its calls. Requests already sent still reach the member. */
  reset(): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.#origin.connections.delete(this);
    for (const cleanup of this.#cleanups) cleanup();
    const text = 'error reading from server: EOF';
    for (const fail of this.#calls) fail(new ClientError({ code: 'UNAVAILABLE', text }));
  }

  call(path: string, metadata: Metadata, listener: StreamListener): ChannelStream {
    const { proc, network } = this.#origin;
    const { responseBytesMax = Number.POSITIVE_INFINITY } = this.#options;
    const method = must(this.#frontend.methods.get(path), 'members serve every client method');
    const caller = remoteCaller(metadata);
    const fail = (error: ClientError): void => {
      if (!this.#calls.delete(fail)) return;
      this.#toMember(caller.cancel);
      proc.after(0, () => listener.end(error));
    };
    this.#calls.add(fail);
    const receiver: StreamListener = {
      message: (response) => {
        if (response.length > responseBytesMax) fail(tooLarge(response.length, responseBytesMax));
        if (!this.#calls.has(fail)) return;
        listener.message(response);
        this.#origin.onProgress('arrival', rpcName(path));
      },
      end: (error) => {
        if (this.#calls.delete(fail)) listener.end(error);
      },
    };
    let served: UnaryCall | StreamCall;
    this.#toMember(() => {
      served = this.#serve(method, caller, receiver);
    });
    return {
      send: (request, onSent) => {
        if (!this.#calls.has(fail)) return;
        const copy = Buffer.from(request);
        network.trace.mix(crc32c(copy));
        const sent = { url: this.#frontend.machine.clientUrl, path, metadata, bytes: copy, fail };
        const isTaken = method.kind === 'unary' && this.#origin.onRequest(rpcName(path), sent);
        if (!isTaken) this.#toMember(() => served.message(copy));
        if (onSent !== undefined) proc.after(0, onSent);
      },
      halfClose: () => {
        if (method.kind !== 'unary') this.#toMember(() => served.halfClose());
      },
      cancel: () => {
        if (!this.#calls.has(fail)) return;
        fail(new ClientError({ code: 'CANCELED', text: 'context canceled' }));
      },
      pause() {},
      resume() {},
    };
  }

  /** Starts the server side of a call. It runs in the member's process. */
  #serve(method: Method, caller: Caller, receiver: StreamListener): UnaryCall | StreamCall {
    const { proc, calls } = this.#frontend;
    const send = (response: Message): void => {
      if (proc.hasExited || caller.cancelled) return;
      const copy = Buffer.concat(partsOf(response));
      this.#origin.network.trace.mix(crc32c(copy));
      this.#toWorker(() => {
        receiver.message(copy);
        if (method.kind === 'unary') receiver.end(null);
      });
      this.#origin.onProgress('response', rpcName(method.path));
    };
    const end = (error: EtcdError | null): void => {
      if (proc.hasExited || caller.cancelled) return;
      const status = error && new ClientError({ code: codeName(error.code), text: error.message });
      this.#toWorker(() => receiver.end(status));
    };
    if (method.kind !== 'unary') {
      return new StreamCall(calls, method, caller, { send, end, bufferedBytes: 0, onDrain() {} });
    }
    return new UnaryCall(calls, method, caller, (outcome) =>
      outcome instanceof EtcdError ? end(outcome) : send(outcome),
    );
  }

  #keepAlive(): void {
    if (this.#calls.size === 0) return;
    const stop = this.#origin.proc.clock.every(this.#options.keepAlive.timeoutMs, () => {
      stop();
      this.reset();
    });
    this.ping(stop);
  }
}

function tooLarge(bytes: number, max: number): ClientError {
  const text = `grpc: received message larger than max (${bytes} vs. ${max})`;
  return new ClientError({ code: 'RESOURCE_EXHAUSTED', text });
}

export function remoteCaller(metadata: Metadata): Caller & { readonly cancel: () => void } {
  const listeners = new Set<() => void>();
  const caller = {
    ...LOCAL_CALLER,
    metadata: (name: string) => metadata[name] ?? null,
    onCancel(fn: () => void): Stop {
      listeners.add(fn);
      return () => listeners.delete(fn);
    },
    cancel(): void {
      caller.cancelled = true;
      for (const fn of [...listeners]) fn();
    },
  };
  return caller;
}
