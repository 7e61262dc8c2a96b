/** Dispatches gRPC calls from the HTTP/2 transport to the service methods. */

import { Code, EtcdError } from '../../base/errors.ts';
import type { Message } from '../../base/message.ts';
import { Election, Lock } from '../../codec/gen/methods.ts';
import type { GrpcCall } from '../../h2/grpc-call.ts';
import type { Caller } from './access.ts';
import { type Calls, type ResponseSink, StreamCall, UnaryCall } from './calls.ts';
import type { Method } from './rpc.ts';

/** While one of these calls waits, it holds up to twice the memory of a watch stream. */
const HEAVY_PATHS = new Set<string>([
  Lock.Lock.path,
  Election.Campaign.path,
  Election.Observe.path,
]);

export function callWeight(path: string): number {
  return HEAVY_PATHS.has(path) ? 2 : 1;
}

export function createGrpc(served: readonly Method[], calls: Calls): (call: GrpcCall) => void {
  const methods = new Map(served.map((method) => [method.path, method]));
  return (call) => {
    const method = methods.get(call.path);
    if (method === undefined) return refuseUnknown(methods, call);
    const caller = new GrpcCaller(call);
    call.onCancel = () => calls.boundary.run(method.path, () => caller.cancel());
    let served: Pick<UnaryCall, 'message' | 'halfClose'>;
    if (method.kind === 'unary') {
      call.truncatedCode = Code.UNKNOWN;
      served = new UnaryCall(calls, method, caller, (outcome) => {
        if (call.cancelled) return;
        if (outcome instanceof EtcdError) call.end(outcome.code, outcome.message);
        else call.reply(outcome);
      });
    } else {
      served = new StreamCall(calls, method, caller, new GrpcResponseSink(call));
    }
    call.onMessage = (request) => served.message(request);
    call.onHalfClose = () => served.halfClose();
  };
}

function refuseUnknown(methods: ReadonlyMap<string, Method>, call: GrpcCall): void {
  const [, service = '', name = ''] = /^\/(.*)\/([^/]*)$/.exec(call.path) ?? [];
  const known = methods.keys().some((path) => path.startsWith(`/${service}/`));
  const text = known
    ? `unknown method ${name} for service ${service}`
    : `unknown service ${service}`;
  call.end(Code.UNIMPLEMENTED, service === '' ? `malformed method name: "${call.path}"` : text);
}

class GrpcResponseSink implements ResponseSink {
  readonly #call: GrpcCall;
  #waiting: (() => void)[] = [];

  constructor(call: GrpcCall) {
    this.#call = call;
    call.onDrain = () => {
      for (const fn of this.#waiting.splice(0)) fn();
    };
  }

  get bufferedBytes(): number {
    return this.#call.bufferedBytes;
  }

  send(message: Message): void {
    if (!this.#call.cancelled) this.#call.send(message);
  }

  onDrain(fn: () => void): void {
    this.#waiting.push(fn);
  }

  end(error: EtcdError | null): void {
    if (!this.#call.cancelled) this.#call.end(error?.code ?? Code.OK, error?.message ?? '');
  }
}

class GrpcCaller implements Caller {
  readonly overGateway = false;
  readonly #call: GrpcCall;
  #onCancel: Set<() => void> | null = null;

  constructor(call: GrpcCall) {
    this.#call = call;
  }

  get cancelled(): boolean {
    return this.#call.cancelled;
  }

  get account(): GrpcCall['account'] {
    return this.#call.account;
  }

  get address(): string {
    return this.#call.peer;
  }

  metadata(name: string): string | null {
    return this.#call.metadata.get(name) ?? null;
  }

  get commonName(): string {
    // As in etcd, ignore the certificate of a call that a gateway has relayed, because it
    // identifies the gateway and not the client.
    return this.#call.metadata.has('grpcgateway-accept') ? '' : this.#call.commonName;
  }

  onCancel(fn: () => void): () => void {
    this.#onCancel ??= new Set();
    this.#onCancel.add(fn);
    return () => this.#onCancel?.delete(fn);
  }

  cancel(): void {
    const waiting = this.#onCancel;
    this.#onCancel = null;
    if (waiting !== null) for (const fn of waiting) fn();
  }
}
