/**
 * What a service is to a transport: methods over bytes. Each is a row of the generated table with
 * the function of its name: the request is decoded, the caller judged by the row's rule, the
 * function called, its answer encoded. gRPC and the JSON gateway call the same methods; no service
 * knows which of them did.
 */

import { types } from 'node:util';
import { must } from '../../base/assert.ts';
import { Code, EtcdError, errors } from '../../base/errors.ts';
import type { MethodSchema, ServiceSchema } from '../../codec/schema.ts';
import {
  DecodeError,
  decode,
  encode,
  encodeInSteps,
  type Reader,
  type Writer,
} from '../../codec/wire.ts';
import { breathe, inTurns } from '../../platform/clock.ts';
import type { Access, Caller } from './access.ts';

/** The answering half of a stream. */
export interface Output<Res> {
  send(response: Res): void;
  /** Bytes accepted and not yet taken by the network; a producer holds back while it is high. */
  readonly bufferedBytes: number;
  /** Called when `bufferedBytes` has fallen again. */
  onDrain(fn: () => void): void;
  /** Ends the stream: `null` means OK, and what is no `EtcdError` is a bug and told as Internal. */
  end(error: unknown): void;
}

/** The asking half of a stream, called by the transport. */
export interface Input<Req> {
  message(request: Req): void;
  halfClose(): void;
  /** The caller is gone or the stream is over; called exactly once, after which nothing follows. */
  close(): void;
}

export interface UnaryMethod extends MethodSchema {
  readonly kind: 'unary';
  /** Rejects or throws an `EtcdError`, which is a `MalformedRequest` for bytes that are none. */
  call(request: Uint8Array, caller: Caller): Uint8Array | Promise<Uint8Array>;
}

export interface StreamMethod extends MethodSchema {
  readonly kind: 'server-stream' | 'bidi';
  open(caller: Caller, output: Output<Uint8Array>): Input<Uint8Array>;
}

export type Method = UnaryMethod | StreamMethod;

type RequestOf<M> = M extends { readonly request: { readonly decode: (r: Reader) => infer Req } }
  ? Req
  : never;
type ResponseOf<M> = M extends {
  readonly response: { readonly encode: (w: Writer, response: infer Res) => void };
}
  ? Res
  : never;

type Unary<Req, Res> = (request: Req, caller?: Caller) => Promise<Res>;
/** Has its answer at once, at times. */
type Prompt<Req, Res> = (request: Req, caller?: Caller) => Res | Promise<Res>;
/**
 * One request, many responses; the stream ends as the promise settles. What it resolves to is the
 * last response, which may be long.
 */
type ServerStream<Req, Res> = (
  request: Req,
  caller: Caller,
  output: Output<Res>,
) => Promise<void> | Promise<Res | null>;
type Bidi<Req, Res> = (caller: Caller, output: Output<Res>) => Input<Req>;

type FunctionOf<M extends MethodSchema, IsPrompt> = {
  readonly unary: IsPrompt extends true
    ? Prompt<RequestOf<M>, ResponseOf<M>>
    : Unary<RequestOf<M>, ResponseOf<M>>;
  readonly 'server-stream': ServerStream<RequestOf<M>, ResponseOf<M>>;
  readonly bidi: Bidi<RequestOf<M>, ResponseOf<M>>;
}[M['kind']];

/** The functions of a service: `MemberAdd` of the table is `memberAdd`. `P` names prompt ones. */
export type Service<S extends ServiceSchema, P = never> = {
  readonly [N in keyof S as Uncapitalize<N & string>]: FunctionOf<S[N], N extends P ? true : false>;
};

/** Yields to other work while a long response is encoded. */
type Pause = () => Promise<void>;

export function methodsOf<S extends ServiceSchema>(
  table: S,
  service: Service<S, keyof S>,
  access: Access,
  pause: Pause = breathe,
): readonly Method[] {
  // The types have checked each function against its row, and cannot follow any further.
  const functions = service as unknown as Readonly<Record<string, unknown>>;
  return Object.values(table).map((row): Method => {
    const name = row.name.slice(0, 1).toLowerCase() + row.name.slice(1);
    const run = must(functions[name], `a function ${name}`);
    if (row.kind === 'unary') return unary(row, run as Prompt<unknown, never>, access, pause);
    if (row.kind === 'bidi') return bidi(row, run as Bidi<unknown, never>, access);
    return serverStream(row, run as ServerStream<unknown, never>, access, pause);
  });
}

/** The bytes of a request are no message of its kind. */
export class MalformedRequest extends EtcdError {
  constructor(text: string, { message }: DecodeError) {
    super(Code.INTERNAL, `grpc: ${text}: ${message}`);
  }
}

/** `complaint`: how gRPC words it, which differs between unary calls and streams. */
export function requestOf<Req>(
  decoder: (r: Reader) => Req,
  bytes: Uint8Array,
  complaint = 'error unmarshalling request',
): Req {
  try {
    return decode(decoder, bytes);
  } catch (error) {
    if (error instanceof DecodeError) throw new MalformedRequest(complaint, error);
    throw error;
  }
}

const STREAM_COMPLAINT = 'failed to unmarshal the received message';

function unary(
  row: MethodSchema,
  run: Prompt<unknown, never>,
  access: Access,
  pause: Pause,
): UnaryMethod {
  const { request, response } = row;
  const encoded = (answer: never) => encodedInTurns(response.encode, answer, pause);
  const answer = (asked: unknown, caller: Caller): Uint8Array | Promise<Uint8Array> => {
    const answered = run(asked, caller);
    return answered instanceof Promise ? answered.then(encoded) : encoded(answered);
  };
  return {
    ...row,
    kind: 'unary',
    call(bytes, caller) {
      const asked = requestOf(request.decode, bytes);
      const admitted = access.admit(row, caller);
      if (admitted === null) return answer(asked, caller);
      return admitted.then(() => answer(asked, caller));
    },
  };
}

/** A long answer gives way to others on the way. */
function encodedInTurns<Res>(
  encoder: (w: Writer, response: Res) => void,
  response: Res,
  pause: Pause,
): Uint8Array | Promise<Uint8Array> {
  const bytes = encodeInSteps(encoder, response);
  return types.isUint8Array(bytes) ? bytes : inTurns(bytes, pause);
}

const noRequest = new EtcdError(
  Code.INTERNAL,
  'cardinality violation: received no request message from non-client-streaming RPC',
);
const severalRequests = new EtcdError(
  Code.INTERNAL,
  'cardinality violation: received multiple request messages for non-client-streaming RPC',
);

/**
 * etcd: the method runs once the caller has ended its side, since only then is it certain that
 * there is no second request.
 */
function serverStream(
  row: MethodSchema,
  run: ServerStream<unknown, never>,
  access: Access,
  pause: Pause,
): StreamMethod {
  return {
    ...row,
    kind: 'server-stream',
    open(caller, output) {
      let asked: { readonly request: unknown } | null = null;
      const answer = async (request: unknown): Promise<void> => {
        await access.admit(row, caller);
        if (caller.cancelled) return;
        const { encode } = row.response;
        const last = await run(request, caller, new EncodedOutput(output, encode));
        if (last) output.send(await encodedInTurns(encode, last, pause));
      };
      return {
        message(bytes) {
          const request = requestOf(row.request.decode, bytes, STREAM_COMPLAINT);
          if (asked !== null) throw severalRequests;
          asked = { request };
        },
        halfClose() {
          if (asked === null) throw noRequest;
          answer(asked.request).then(
            () => output.end(null),
            (error: unknown) => output.end(error),
          );
        },
        close() {},
      };
    },
  };
}

function bidi(row: MethodSchema, run: Bidi<unknown, never>, access: Access): StreamMethod {
  return {
    ...row,
    kind: 'bidi',
    open(caller, output) {
      // The table has none that is judged before its first request.
      if (access.admit(row, caller) !== null) throw errors.permissionDenied;
      const input = run(caller, new EncodedOutput(output, row.response.encode));
      return {
        message: (bytes) => input.message(requestOf(row.request.decode, bytes, STREAM_COMPLAINT)),
        halfClose: () => input.halfClose(),
        close: () => input.close(),
      };
    },
  };
}

/** Resolves when the output has room again, or the caller is gone. */
export function drained<Res>(output: Output<Res>, caller: Caller): Promise<void> {
  if (caller.cancelled) return Promise.resolve();
  return new Promise((resolve) => {
    const stop = caller.onCancel(resolve);
    output.onDrain(() => {
      stop();
      resolve();
    });
  });
}

/**
 * A class, as whatever there is one of for each stream: an object with a getter of its own gets a
 * shape of its own, which slows down all who use such objects and outlives it for long.
 */
class EncodedOutput<Res> implements Output<Res> {
  readonly #output: Output<Uint8Array>;
  readonly #encoder: (w: Writer, response: Res) => void;

  constructor(output: Output<Uint8Array>, encoder: (w: Writer, response: Res) => void) {
    this.#output = output;
    this.#encoder = encoder;
  }

  get bufferedBytes(): number {
    return this.#output.bufferedBytes;
  }

  send(response: Res): void {
    let bytes: Uint8Array;
    try {
      // What is sent to many is encoded once.
      bytes = types.isUint8Array(response) ? response : encode(this.#encoder, response);
    } catch (error) {
      // Who sends may be in the middle of something that concerns others too.
      return this.#output.end(error);
    }
    this.#output.send(bytes);
  }

  onDrain(fn: () => void): void {
    this.#output.onDrain(fn);
  }

  end(error: unknown): void {
    this.#output.end(error);
  }
}
