/**
 * Binds service functions to the generated method table, producing methods that take and return
 * bytes. Each method decodes the request, enforces its access rule, calls the function of the same
 * name and encodes the response. gRPC and the JSON gateway call the same methods.
 */

import { types } from 'node:util';
import { must } from '../../base/assert.ts';
import { Code, EtcdError, errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { contiguous, type Message, Pieces } from '../../base/message.ts';
import type { MethodSchema, ServiceSchema } from '../../codec/schema.ts';
import {
  DecodeError,
  decode,
  encodeInPieces,
  encodeInSteps,
  type Reader,
  type Writer,
} from '../../codec/wire.ts';
import { inTurns, yieldToLoop } from '../../platform/clock.ts';
import type { Access, Caller } from './access.ts';

/** The response side of a stream. */
export interface Output<Res> {
  readonly send: (response: Res) => void;
  /** Bytes queued and not yet sent. A producer should pause while this is high. */
  readonly bufferedBytes: number;
  /** Calls `fn` once, when the buffered responses have drained. */
  onDrain(fn: () => void): void;
  /** Ends the stream. `null` means OK, and any error but an `EtcdError` is sent as Internal. */
  end(error: unknown): void;
}

/** The request side of a stream, called by the transport. */
export interface Input<Req> {
  message(request: Req): void;
  halfClose(): void;
  /** Called exactly once, when the stream ends or is cancelled. No other call follows it. */
  close(): void;
}

export interface UnaryMethod extends MethodSchema {
  readonly kind: 'unary';
  /** Fails with an `EtcdError`, which is a `MalformedRequest` if the bytes cannot be decoded. */
  call(request: Uint8Array, caller: Caller): Message | Promise<Message>;
}

export interface StreamMethod extends MethodSchema {
  readonly kind: 'server-stream' | 'bidi';
  open(caller: Caller, output: Output<Message>): Input<Uint8Array>;
}

export type Method = UnaryMethod | StreamMethod;

/** Whether the method streams one finite result in chunks, unlike an open-ended one like Watch. */
export function isDownload({ name }: StreamMethod): boolean {
  return name === 'RangeStream' || name === 'Snapshot';
}

type RequestOf<M> = M extends { readonly request: { readonly decode: (r: Reader) => infer Req } }
  ? Req
  : never;
type ResponseOf<M> = M extends {
  readonly response: { readonly encode: (w: Writer, response: infer Res) => void };
}
  ? Res
  : never;

type Unary<Req, Res> = (request: Req, caller?: Caller) => Promise<Res>;
type MaybeSyncUnary<Req, Res> = (request: Req, caller?: Caller) => Res | Promise<Res>;
/**
 * A server-streaming handler. The stream ends when the promise settles. If it resolves to a
 * response, that one is sent last and is encoded in steps, so it may be large.
 */
type ServerStream<Req, Res> = (
  request: Req,
  caller: Caller,
  output: Output<Res>,
) => Promise<void> | Promise<Res | null>;
type Bidi<Req, Res> = (caller: Caller, output: Output<Res>) => Input<Req>;

type FunctionOf<M extends MethodSchema, MayBeSync> = {
  readonly unary: MayBeSync extends true
    ? MaybeSyncUnary<RequestOf<M>, ResponseOf<M>>
    : Unary<RequestOf<M>, ResponseOf<M>>;
  readonly 'server-stream': ServerStream<RequestOf<M>, ResponseOf<M>>;
  readonly bidi: Bidi<RequestOf<M>, ResponseOf<M>>;
}[M['kind']];

/**
 * The handlers of service `S`, such as `memberAdd` for the method `MemberAdd`. `P` names the unary
 * methods whose handlers may return a response directly instead of a promise.
 */
export type Service<S extends ServiceSchema, P = never> = {
  readonly [N in keyof S as Uncapitalize<N & string>]: FunctionOf<S[N], N extends P ? true : false>;
};

/** Yields to other work while a long response is encoded. */
type Pause = () => Promise<void>;

export function methodsOf<S extends ServiceSchema>(
  table: S,
  service: Service<S, keyof S>,
  access: Access,
  pause: Pause = yieldToLoop,
): readonly Method[] {
  // `Service<S>` has already type-checked each handler. The lookup by name needs a cast.
  const functions = service as unknown as Readonly<Record<string, unknown>>;
  return Object.values(table).map((row): Method => {
    const name = row.name.slice(0, 1).toLowerCase() + row.name.slice(1);
    const run = must(functions[name], `a function ${name}`);
    if (row.kind === 'unary')
      return unary(row, run as MaybeSyncUnary<unknown, never>, access, pause);
    if (row.kind === 'bidi') return bidi(row, run as Bidi<unknown, never>, access);
    return serverStream(row, run as ServerStream<unknown, never>, access, pause);
  });
}

export class MalformedRequest extends EtcdError {
  constructor(text: string, { message }: DecodeError) {
    super(Code.INTERNAL, `grpc: ${text}: ${message}`);
  }
}

/** Decodes a request. `errorPrefix` is grpc-go's error prefix, which differs for streams. */
export function requestOf<Req>(
  decoder: (r: Reader) => Req,
  bytes: Uint8Array,
  errorPrefix = 'error unmarshalling request',
): Req {
  try {
    return decode(decoder, bytes);
  } catch (error) {
    if (error instanceof DecodeError) throw new MalformedRequest(errorPrefix, error);
    throw error;
  }
}

const STREAM_ERROR_PREFIX = 'failed to unmarshal the received message';

function unary(
  row: MethodSchema,
  run: MaybeSyncUnary<unknown, never>,
  access: Access,
  pause: Pause,
): UnaryMethod {
  const { request, response } = row;
  const encoded = (answer: never) => encodeYielding(response.encode, answer, pause);
  const answer = (decoded: unknown, caller: Caller): Message | Promise<Message> => {
    const result = run(decoded, caller);
    return result instanceof Promise ? result.then(encoded) : encoded(result);
  };
  return {
    ...row,
    kind: 'unary',
    call(bytes, caller) {
      const decoded = requestOf(request.decode, bytes);
      const admitted = access.admit(row, caller);
      if (admitted === null) return answer(decoded, caller);
      return admitted.then(() => answer(decoded, caller));
    },
  };
}

function encodeYielding<Res>(
  encoder: (w: Writer, response: Res) => void,
  response: Res,
  pause: Pause,
): Message | Promise<Message> {
  const bytes = encodeInSteps(encoder, response);
  if (!('length' in bytes)) return inTurns(bytes, pause);
  // Copying a small response costs less than keeping track of its pieces.
  return bytes.length <= limits.smallResponseBytesMax ? contiguous(bytes) : bytes;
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
 * As in etcd, the handler runs only after the client half-closes, because only then is it certain
 * that there is no second request.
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
      let decoded: { readonly request: unknown } | null = null;
      const answer = async (request: unknown): Promise<void> => {
        await access.admit(row, caller);
        if (caller.cancelled) return;
        const { encode } = row.response;
        const last = await run(request, caller, new EncodedOutput(output, encode));
        if (last) output.send(await encodeYielding(encode, last, pause));
      };
      return {
        message(bytes) {
          const request = requestOf(row.request.decode, bytes, STREAM_ERROR_PREFIX);
          if (decoded !== null) throw severalRequests;
          decoded = { request };
          if (caller.account !== undefined) caller.account.requestBytes = bytes.length;
        },
        halfClose() {
          if (decoded === null) throw noRequest;
          const end = (error: unknown): void => {
            // Release any response memory that the handler reserved after its stream had ended.
            caller.account?.release();
            output.end(error);
          };
          answer(decoded.request).then(() => end(null), end);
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
      // A bidirectional method must authorize each request itself. If `admit` returns anything but
      // `null`, the method relies on being checked here instead, so deny it.
      if (access.admit(row, caller) !== null) throw errors.permissionDenied;
      const input = run(caller, new EncodedOutput(output, row.response.encode));
      return new DecodedInput(input, row.request.decode);
    },
  };
}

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

/** Decodes the requests of a stream. A class needs less memory than closures do. */
class DecodedInput<Req> implements Input<Uint8Array> {
  readonly #input: Input<Req>;
  readonly #decoder: (r: Reader) => Req;

  constructor(input: Input<Req>, decoder: (r: Reader) => Req) {
    this.#input = input;
    this.#decoder = decoder;
  }

  message(bytes: Uint8Array): void {
    this.#input.message(requestOf(this.#decoder, bytes, STREAM_ERROR_PREFIX));
  }

  halfClose(): void {
    this.#input.halfClose();
  }

  close(): void {
    this.#input.close();
  }
}

/**
 * Encodes the responses of a stream. This is a class because V8 gives each object literal with a
 * getter its own long-lived hidden class, which slows down all code that uses such objects.
 */
class EncodedOutput<Res> implements Output<Res> {
  readonly #output: Output<Message>;
  readonly #encoder: (w: Writer, response: Res) => void;

  constructor(output: Output<Message>, encoder: (w: Writer, response: Res) => void) {
    this.#output = output;
    this.#encoder = encoder;
  }

  get bufferedBytes(): number {
    return this.#output.bufferedBytes;
  }

  send(response: Res): void {
    let bytes: Message;
    try {
      // A response shared by many streams arrives already encoded.
      const isEncoded = types.isUint8Array(response) || response instanceof Pieces;
      bytes = isEncoded ? response : encodeInPieces(this.#encoder, response);
    } catch (error) {
      // Fail only this stream: the sender may be in the middle of serving others.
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
