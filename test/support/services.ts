/** The services of a lone member, called as transports call them, without a network. */

import { must } from '../../src/base/assert.ts';
import { Boundary } from '../../src/base/boundary.ts';
import { contiguous, type Message } from '../../src/base/message.ts';
import type { OrderPolicy } from '../../src/base/order-policy.ts';
import type { Stop } from '../../src/base/ports.ts';
import { decode, encode, type Reader, type Writer } from '../../src/codec/wire.ts';
import { type Log, silentLog } from '../../src/log/log.ts';
import { Observation } from '../../src/member/observation/observation.ts';
import { createApi, type PeerCalls } from '../../src/member/services.ts';
import type { Caller } from '../../src/server/calls/access.ts';
import type { Input, Method, Output } from '../../src/server/calls/rpc.ts';
import { authOptions } from './auth.ts';
import { type LoneOptions, LoneReplica, TICK_MS } from './lone-replica.ts';

export class FakeCaller implements Caller {
  readonly headers = new Map<string, string>();
  commonName = '';
  overGateway = false;
  cancelled = false;
  #waiting = new Set<() => void>();

  metadata(name: string): string | null {
    return this.headers.get(name) ?? null;
  }

  onCancel(fn: () => void): Stop {
    this.#waiting.add(fn);
    return () => this.#waiting.delete(fn);
  }

  /** The number of listeners that are still registered. */
  get listenerCount(): number {
    return this.#waiting.size;
  }

  cancel(): void {
    this.cancelled = true;
    const waiting = [...this.#waiting];
    this.#waiting.clear();
    for (const fn of waiting) fn();
  }
}

/** Collects a stream's responses. A test sets `bufferedBytes` to simulate backpressure. */
export class FakeOutput<Res> implements Output<Message> {
  readonly sent: Res[] = [];
  readonly bytes: number[] = [];
  bufferedBytes = 0;
  /** `undefined` while it is open. */
  ended: unknown = undefined;
  readonly #decode: (reader: Reader) => Res;
  #waiting: (() => void)[] = [];

  constructor(decoder: (reader: Reader) => Res) {
    this.#decode = decoder;
  }

  send(message: Message): void {
    this.bytes.push(message.length);
    this.sent.push(decode(this.#decode, contiguous(message)));
  }

  onDrain(fn: () => void): void {
    this.#waiting.push(fn);
  }

  drain(): void {
    this.bufferedBytes = 0;
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const fn of waiting) fn();
  }

  end(error: unknown): void {
    this.ended = error;
  }

  /** What was sent since the last call. */
  take(): Res[] {
    return this.sent.splice(0);
  }
}

export interface ServiceOptions extends LoneOptions {
  /** Stubs for calls to other members. By default, none is reachable. */
  readonly peerCalls?: Partial<PeerCalls>;
  readonly log?: Log;
  readonly orderPolicy?: OrderPolicy;
  readonly isDamaged?: () => boolean;
  readonly isRestored?: () => boolean;
  readonly needsEtcd34Entries?: boolean | null;
}

export interface OpenStream<Req, Res> {
  readonly input: Input<Req>;
  readonly output: FakeOutput<Res>;
  readonly caller: FakeCaller;
}

const unreached = (): Promise<never> => Promise.reject(new Error('no other member'));
const NOBODY: PeerCalls = {
  leaseKeepAlive: unreached,
  leaseTimeToLive: unreached,
  promote: unreached,
  version: unreached,
};

/** Creates the services on the `given` replica, or on a new one. */
export async function startServices(
  {
    peerCalls,
    orderPolicy,
    log = silentLog(),
    isDamaged = () => false,
    isRestored = () => false,
    needsEtcd34Entries = false,
    ...options
  }: ServiceOptions = {},
  given: LoneReplica | null = null,
) {
  const auth = authOptions();
  const member = given ?? (await LoneReplica.start({ ...options, auth }));
  const { storage, clock } = member;
  const { config } = member.options;
  const observation = new Observation(config, log, new Boundary(log));
  const yields = { count: 0, between: () => {} };
  const served = createApi({
    config,
    clock,
    random: { below: () => 0, u64: () => 0n },
    yieldToLoop: () =>
      new Promise((resolve) => {
        yields.count++;
        clock.defer(() => {
          yields.between();
          resolve();
        });
      }),
    log,
    store: storage,
    auth,
    observation,
    isDamaged,
    isRestored,
    orderPolicy,
    pacesWatches: true,
    clusterVersion: { needsEtcd34Entries: async () => needsEtcd34Entries },
    peers: { ...NOBODY, ...peerCalls },
  });
  const { services, methods, backgroundTasks } = served;
  clock.every(TICK_MS, () => backgroundTasks['leases']?.(clock.monotonic()));
  const { replica, size, space } = storage;
  const { store, hub } = member.state;
  const run = <T>(promise: T | Promise<T>): Promise<T> =>
    member.whileRunning(Promise.resolve(promise));
  const parts = {
    member,
    replica,
    store,
    hub,
    clock,
    size,
    space,
    yields,
    run,
    served,
    observation,
  };
  return { ...parts, ...services, passwords: auth.passwords, ...callsOf(methods) };
}

function callsOf(methods: readonly Method[]) {
  const method = (name: string): Method =>
    must(
      methods.find((candidate) => candidate.name === name),
      'a method of this name',
    );
  return {
    /** Opens a stream; requests are encoded as a client would do it. */
    open<Req, Res>(
      name: string,
      encoder: (writer: Writer, request: Req) => void,
      decoder: (reader: Reader) => Res,
    ): OpenStream<Req, Res> {
      const stream = method(name);
      if (stream.kind === 'unary') throw new Error(`${name} is unary`);
      const caller = new FakeCaller();
      const output = new FakeOutput(decoder);
      const raw = stream.open(caller, output);
      return {
        caller,
        output,
        input: {
          message: (request) => raw.message(encode(encoder, request)),
          halfClose: () => raw.halfClose(),
          close: () => raw.close(),
        },
      };
    },

    /** Calls a unary method with an encoded request, and decodes the response. */
    async call<Req, Res>(
      name: string,
      shape: {
        readonly encode: (writer: Writer, request: Req) => void;
        readonly decode: (reader: Reader) => Res;
      },
      request: Req,
      caller: Caller = new FakeCaller(),
    ): Promise<Res> {
      const unary = method(name);
      if (unary.kind !== 'unary') throw new Error(`${name} is a stream`);
      return decode(
        shape.decode,
        contiguous(await unary.call(encode(shape.encode, request), caller)),
      );
    },
  };
}

export type Services = Awaited<ReturnType<typeof startServices>>;
