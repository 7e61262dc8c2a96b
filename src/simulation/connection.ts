/**
 * A simulated connection from a worker to a member. As with TCP, data arrives in order, waits while
 * the link is cut, and is lost only with the connection.
 */

import { must } from '../base/assert.ts';
import { crc32c } from '../base/bytes.ts';
import { EtcdError } from '../base/errors.ts';
import type { Stop } from '../base/ports.ts';
import { ClientError, codeName } from '../client/errors.ts';
import type { ChannelOptions, ChannelStream, Metadata, StreamListener } from '../client/runtime.ts';
import { type Caller, LOCAL_CALLER } from '../server/calls/access.ts';
import { StreamCall, UnaryCall } from '../server/calls/calls.ts';
import type { Method } from '../server/calls/rpc.ts';
import type { Life } from './life.ts';
import type { Frontend } from './member-network.ts';
import type { Link, Network } from './network.ts';
import { rpcName } from './schedule.ts';
import type { Detail } from './trace.ts';

const RETRANSMIT_MS = 200;

/** The worker's end. */
export interface Origin {
  readonly network: Network;
  /** Its address in the network. */
  readonly number: number;
  readonly life: Life;
  readonly connections: Set<Connection>;
  note(text: string, isRoutine?: boolean, detail?: Detail): void;
  /** A unary request is leaving. True if a fault has taken it off the connection. */
  onRequest(rpc: string, request: SentRequest): boolean;
  /** A response is on its way, which is a good moment for a fault. */
  onResponse(rpc: string): void;
}

export interface SentRequest {
  /** The member that it was sent to. */
  readonly url: string;
  readonly path: string;
  readonly metadata: Metadata;
  readonly bytes: Uint8Array;
  /** Ends the call for the worker. */
  fail(error: ClientError): void;
}

/** Runs `packet` at the other end. */
type Pipe = (packet: () => void) => void;

function pipe(network: Network, link: Link, from: Life, to: Life): Pipe {
  const queue: (() => void)[] = [];
  // Each arrival delivers the oldest packet, so jitter cannot reorder them.
  const arrive = (): void => {
    if (link.isCut || network.chance(link.lost)) network.timeline.after(RETRANSMIT_MS, arrive);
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
  /** Ends each open call. */
  readonly #calls = new Set<(error: ClientError) => void>();
  readonly #cleanups: readonly Stop[];
  isOpen = true;

  constructor(origin: Origin, frontend: Frontend, options: ChannelOptions, onClose: () => void) {
    const { network, number, life } = origin;
    const member = frontend.machine.number;
    this.#origin = origin;
    this.#frontend = frontend;
    this.#options = options;
    this.#toMember = pipe(network, network.link(number, member), life, frontend.life);
    this.#toWorker = pipe(network, network.link(member, number), frontend.life, life);
    origin.connections.add(this);
    this.#cleanups = [
      frontend.life.onEnd(() => this.#toWorker(() => this.reset())),
      life.clock.every(options.keepAlive.intervalMs, () => this.#keepAlive()),
      () => life.after(0, onClose),
    ];
  }

  ping(acknowledged: () => void): void {
    this.#toMember(() => this.#toWorker(acknowledged));
  }

  /** Open calls fail. Requests that were already sent still reach the member. */
  reset(): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.#origin.connections.delete(this);
    for (const cleanup of this.#cleanups) cleanup();
    const text = 'error reading from server: EOF';
    for (const fail of this.#calls) fail(new ClientError({ code: 'UNAVAILABLE', text }));
  }

  call(path: string, metadata: Metadata, listener: StreamListener): ChannelStream {
    const { life, network } = this.#origin;
    const { answerBytesMax = Number.POSITIVE_INFINITY } = this.#options;
    const method = must(this.#frontend.methods.get(path), 'members serve every client method');
    const caller = remoteCaller(metadata);
    const fail = (error: ClientError): void => {
      if (!this.#calls.delete(fail)) return;
      this.#toMember(caller.cancel);
      life.after(0, () => listener.end(error));
    };
    this.#calls.add(fail);
    const receiver: StreamListener = {
      message: (response) => {
        if (response.length > answerBytesMax) fail(tooLarge(response.length, answerBytesMax));
        if (this.#calls.has(fail)) listener.message(response);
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
        if (onSent !== undefined) life.after(0, onSent);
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

  /** Runs in the member's process. */
  #serve(method: Method, caller: Caller, receiver: StreamListener): UnaryCall | StreamCall {
    const { life, calls } = this.#frontend;
    const send = (response: Uint8Array): void => {
      if (life.isOver || caller.cancelled) return;
      const copy = Buffer.from(response);
      this.#origin.network.trace.mix(crc32c(copy));
      this.#toWorker(() => {
        receiver.message(copy);
        if (method.kind === 'unary') receiver.end(null);
      });
      this.#origin.onResponse(rpcName(method.path));
    };
    const end = (error: EtcdError | null): void => {
      if (life.isOver || caller.cancelled) return;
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
    const stop = this.#origin.life.clock.every(this.#options.keepAlive.timeoutMs, () => {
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
