/**
 * OpenTelemetry tracing, configured by etcd's flags. As in etcd, a sampled call gets a server span.
 * KV, Watch and some Lease calls get child spans too. `traceparent` continues the caller's trace.
 *
 * While tracing is disabled, calls bypass this module. Finished spans wait in a bounded queue and
 * are dropped if it is full, so a call never waits for the collector.
 */

import type { Boundary } from '../../base/boundary.ts';
import { bytesFromU64 } from '../../base/bytes.ts';
import { Code, codeOf, errorMessage } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { Message } from '../../base/message.ts';
import { EMPTY_KEY, type Key } from '../../base/types.ts';
import {
  type Compare,
  decodeCompactionRequest,
  decodeDeleteRangeRequest,
  decodeLeaseGrantRequest,
  decodeLeaseKeepAliveRequest,
  decodeLeaseRevokeRequest,
  decodePutRequest,
  decodeRangeRequest,
  decodeTxnRequest,
  decodeWatchRequest,
  type RangeRequest,
  type RequestOp,
} from '../../codec/gen/etcdserverpb.ts';
import {
  type Attributes,
  encodeTraces,
  type Scope,
  type Span,
  type SpanEvent,
} from '../../codec/otlp.ts';
import { DecodeError, decode } from '../../codec/wire.ts';
import type { Settings } from '../../config/flags.ts';
import type { Log } from '../../log/log.ts';
import { systemClock } from '../../platform/clock.ts';
import { createOtlpExporter, type SpanExporter } from '../../platform/otlp-exporter.ts';
import { systemRandom } from '../../platform/random.ts';
import type { Caller } from './access.ts';
import type { Input, Output, StreamMethod, UnaryMethod } from './rpc.ts';
import type { RpcGate } from './rpc-gate.ts';

type Method = UnaryMethod | StreamMethod;

/** The export interval, batch size and export timeout are OpenTelemetry's defaults. */
const EXPORT_INTERVAL_MS = 5000;
const BATCH_SPANS = 512;
const EXPORT_TIMEOUT_MS = 10_000;
const RATE_MAX = 1_000_000;
/** The instrumentation scopes that etcd uses. */
const WORK: Scope = { name: 'go.etcd.io/etcd', version: '' };
const CALLS: Scope = {
  name: 'go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc',
  version: '0.68.0',
};

type SpanDetails = Pick<Span, 'attributes' | 'events' | 'failure'>;
type OpenSpan = Omit<Span, 'endNs' | keyof SpanDetails>;

interface Context {
  readonly traceId: Uint8Array;
  readonly parentId: Uint8Array | null;
}

export class Tracer {
  readonly #log: Log;
  readonly #boundary: Boundary;
  readonly #exporter: SpanExporter;
  readonly #resource: Attributes;
  /** The number of calls sampled per million. */
  readonly #rate: bigint;
  /** The offset from monotonic to wall time. It is fixed, so a span cannot end before it starts. */
  readonly #epochMs = systemClock.now() - systemClock.monotonic();
  #waiting: Span[] = [];
  #exporting: Promise<void> | null = null;
  #nextExportMs = systemClock.monotonic() + EXPORT_INTERVAL_MS;
  #hasFailed = false;

  constructor(config: Settings, log: Log, boundary: Boundary) {
    this.#log = log;
    this.#boundary = boundary;
    this.#exporter = createOtlpExporter(config.distributedTracingAddress, EXPORT_TIMEOUT_MS);
    this.#rate = BigInt(config.distributedTracingSamplingRate);
    const { distributedTracingServiceName: name, distributedTracingInstanceId: id } = config;
    const service = ['service.name', name] as const;
    this.#resource = id === '' ? [service] : [['service.instance.id', id], service];
  }

  /** Starts the span of a call. Returns `null` if the call is not sampled. */
  call(method: Method, caller: Caller): CallSpan | null {
    return this.guard(() => {
      const context = this.#sample(caller.metadata('traceparent'));
      return context === null ? null : new CallSpan(this, method, context);
    });
  }

  /** Runs tracing code inside the error boundary, so that it cannot fail the call. */
  guard<T>(record: () => T): T | null {
    return this.#boundary.run('tracing', record);
  }

  open(kind: 'server' | 'internal', name: string, { traceId, parentId }: Context): OpenSpan {
    const spanId = bytesFromU64(systemRandom.u64());
    const scope = kind === 'server' ? CALLS : WORK;
    return { scope, kind, name, traceId, spanId, parentId, startNs: this.nowNs() };
  }

  end(span: OpenSpan, details: SpanDetails): void {
    if (this.#waiting.length >= limits.tracedSpansMax) return;
    this.#waiting.push({ ...span, ...details, endNs: this.nowNs() });
    if (this.#waiting.length >= BATCH_SPANS) this.#export();
  }

  nowNs(): bigint {
    const ms = this.#epochMs + systemClock.monotonic();
    const whole = Math.floor(ms);
    return BigInt(whole) * 1_000_000n + BigInt(Math.floor((ms - whole) * 1_000_000));
  }

  /** Exports a batch if one is due. Called periodically with the monotonic time. */
  tick(nowMs: number): void {
    if (nowMs < this.#nextExportMs) return;
    this.#nextExportMs = nowMs + EXPORT_INTERVAL_MS;
    this.#export();
  }

  /** Waits for the export in flight, exports one more batch, and closes the exporter. */
  async close(): Promise<void> {
    await this.#exporting;
    this.#export();
    await this.#exporting;
    this.#exporter.close();
  }

  #export(): void {
    if (this.#exporting !== null || this.#waiting.length === 0) return;
    const batch = this.#waiting.splice(0, BATCH_SPANS);
    this.#exporting = this.#send(batch).finally(() => {
      this.#exporting = null;
    });
  }

  async #send(batch: readonly Span[]): Promise<void> {
    try {
      await this.#exporter.export(encodeTraces(this.#resource, batch));
      this.#hasFailed = false;
    } catch (error) {
      // Warn only once per outage, so that an unreachable collector does not flood the log.
      if (!this.#hasFailed) {
        const text = errorMessage(error);
        this.#log.warn('failed to export traces', { error: text, spans: batch.length });
      }
      this.#hasFailed = true;
    }
  }

  /** Follows the sampled flag of a valid W3C `traceparent`. Otherwise samples at `#rate`. */
  #sample(traceparent: string | null): Context | null {
    const given = /^[0-9a-f]{2}-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})/.exec(
      traceparent ?? '',
    );
    if (given !== null && !/^0+$/.test(given[1] ?? '') && !/^0+$/.test(given[2] ?? '')) {
      const isSampled = (Number.parseInt(given[3] ?? '', 16) & 1) === 1;
      if (!isSampled) return null;
      const traceId = Buffer.from(given[1] ?? '', 'hex');
      const parentId = given[2] ?? '';
      return { traceId, parentId: Buffer.from(parentId, 'hex') };
    }
    const low = systemRandom.u64();
    if ((low >> 1n) * BigInt(RATE_MAX) >= this.#rate << 63n) return null;
    const high = bytesFromU64(systemRandom.u64());
    return { traceId: Buffer.concat([high, bytesFromU64(low)]), parentId: null };
  }
}

/** The server span of one call, which is the parent of the spans of its requests. */
class CallSpan {
  readonly #tracer: Tracer;
  readonly #method: Method;
  readonly #name: string;
  readonly #span: OpenSpan;
  #ended = false;

  constructor(tracer: Tracer, method: Method, context: Context) {
    this.#tracer = tracer;
    this.#method = method;
    this.#name = `${method.service}/${method.name}`;
    this.#span = tracer.open('server', this.#name, context);
  }

  /** Starts a child span for a request. Returns a function that ends it, or `null` for no span. */
  work(request: Uint8Array): (() => void) | null {
    const work = this.#tracer.guard(() => this.#describe(request));
    if (work === null) return null;
    const { traceId, spanId: parentId } = this.#span;
    const span = this.#tracer.open('internal', this.#method.work, { traceId, parentId });
    const sent: SpanEvent = { name: 'Send raft proposal', atNs: span.startNs };
    return () => {
      const received = { name: 'Receive raft result', atNs: this.#tracer.nowNs() };
      const events = work.isProposed ? [sent, received] : [];
      this.#tracer.end(span, { attributes: work.attributes, events, failure: null });
    };
  }

  end(code: Code, message: string): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#tracer.end(this.#span, {
      attributes: [
        ['rpc.method', this.#name],
        ['rpc.system.name', 'grpc'],
        ['rpc.response.status_code', CODE_NAMES[code] ?? String(code)],
      ],
      events: [],
      failure: SERVER_ERRORS.has(code) ? message : null,
    });
  }

  #describe(request: Uint8Array): Work | null {
    const { work } = this.#method;
    if (work === '') return null;
    const describe = DESCRIBERS[work];
    try {
      return describe === undefined ? UNDESCRIBED : describe(request);
    } catch (error) {
      // A malformed request gets no child span. The method reports the error when it decodes it.
      if (error instanceof DecodeError) return null;
      throw error;
    }
  }
}

/** The codes that OpenTelemetry treats as server errors. Other failures are the client's. */
const SERVER_ERRORS: ReadonlySet<Code> = new Set([
  Code.UNKNOWN,
  Code.DEADLINE_EXCEEDED,
  Code.UNIMPLEMENTED,
  Code.INTERNAL,
  Code.UNAVAILABLE,
  Code.DATA_LOSS,
]);

const CODE_NAMES: Readonly<Record<number, string>> = {
  ...Object.fromEntries(Object.entries(Code).map(([name, code]) => [code, name])),
  [Code.CANCELED]: 'CANCELLED',
};

export function openTracer(config: Settings, log: Log, boundary: Boundary): Tracer | null {
  if (!config.enableDistributedTracing) return null;
  log.debug('distributed tracing enabled', {
    address: config.distributedTracingAddress,
    'service-name': config.distributedTracingServiceName,
    'service-instance-id': config.distributedTracingInstanceId,
    'sampling-rate': config.distributedTracingSamplingRate,
  });
  return new Tracer(config, log, boundary);
}

/** Wraps `gate` so that every sampled call gets a span. */
export function traced(gate: RpcGate, tracer: Tracer): RpcGate {
  return {
    ...gate,
    unary(method, request, caller) {
      const span = tracer.call(method, caller);
      if (span === null) return gate.unary(method, request, caller);
      return tracedUnary(span, span.work(request), () => gate.unary(method, request, caller));
    },
    stream(method, caller, output) {
      const span = tracer.call(method, caller);
      if (span === null) return gate.stream(method, caller, output);
      // A keep-alive's span ends with its response. Other request spans end with the stream.
      const respondsToEach = method.name === 'LeaseKeepAlive';
      const open = (seen: Output<Message>) => gate.stream(method, caller, seen);
      try {
        return tracedStream(span, { output, respondsToEach }, open);
      } catch (error) {
        span.end(codeOf(error), messageOf(error));
        throw error;
      }
    },
  };
}

function tracedUnary(
  span: CallSpan,
  endWork: (() => void) | null,
  call: () => Message | Promise<Message>,
): Message | Promise<Message> {
  const end = (code: Code, message: string): void => {
    endWork?.();
    span.end(code, message);
  };
  const succeed = (response: Message): Message => {
    end(Code.OK, '');
    return response;
  };
  const fail = (error: unknown): never => {
    end(codeOf(error), messageOf(error));
    throw error;
  };
  try {
    const response = call();
    return response instanceof Promise ? response.then(succeed, fail) : succeed(response);
  } catch (error) {
    return fail(error);
  }
}

function messageOf(error: unknown): string {
  return Error.isError(error) ? error.message : '';
}

function tracedStream(
  span: CallSpan,
  {
    output,
    respondsToEach,
  }: { readonly output: Output<Message>; readonly respondsToEach: boolean },
  open: (output: Output<Message>) => Input<Uint8Array>,
): Input<Uint8Array> {
  const works: (() => void)[] = [];
  const end = (code: Code, message: string): void => {
    for (const endWork of works.splice(0)) endWork();
    span.end(code, message);
  };
  const input = open({
    send(message) {
      if (respondsToEach) works.shift()?.();
      output.send(message);
    },
    get bufferedBytes() {
      return output.bufferedBytes;
    },
    onDrain: (fn) => output.onDrain(fn),
    end(error) {
      end(codeOf(error), messageOf(error));
      output.end(error);
    },
  });
  return {
    message(request) {
      const endWork = works.length < limits.tracedRequestsPerStreamMax ? span.work(request) : null;
      if (endWork !== null) works.push(endWork);
      input.message(request);
    },
    halfClose: () => input.halfClose(),
    close() {
      end(Code.CANCELED, '');
      input.close();
    },
  };
}

/** The description of a request in its span, with etcd's attribute names. */
interface Work {
  readonly attributes: Attributes;
  readonly isProposed: boolean;
}

const UNDESCRIBED: Work = { attributes: [], isProposed: false };

/**
 * The functions that derive a span's attributes from an encoded request, keyed by the operation's
 * name (`MethodSchema.work`). They return `null` for a request that gets no span.
 */
const DESCRIBERS: Readonly<Record<string, (request: Uint8Array) => Work | null>> = {
  range: (bytes) => {
    const request = decode(decodeRangeRequest, bytes);
    const attributes = [...rangeAttributes(request), ['keys_only', request.keysOnly] as const];
    return { attributes, isProposed: false };
  },
  range_streaming: (bytes) => {
    const attributes = rangeAttributes(decode(decodeRangeRequest, bytes));
    return { attributes, isProposed: false };
  },
  put: (bytes) => {
    const { key } = decode(decodePutRequest, bytes);
    return { attributes: [['key', utf8(key)]], isProposed: true };
  },
  delete_range: (bytes) => {
    const { key, rangeEnd } = decode(decodeDeleteRangeRequest, bytes);
    const attributes = [
      ['range_begin', utf8(key)] as const,
      ['range_end', utf8(rangeEnd)] as const,
    ];
    return { attributes, isProposed: true };
  },
  txn: (bytes) => {
    const { compare, success, failure } = decode(decodeTxnRequest, bytes);
    const isReadOnly = [...success, ...failure].every((op) => op.request?.case === 'requestRange');
    const attributes = [
      ['compare_first_key', firstCompared(compare)] as const,
      ['success_first_key', firstKey(success)] as const,
      ['success_first_type', firstType(success)] as const,
      ['success_first_lease', firstLease(success)] as const,
      ['compare_len', BigInt(compare.length)] as const,
      ['success_len', BigInt(success.length)] as const,
      ['failure_len', BigInt(failure.length)] as const,
      ['read_only', isReadOnly] as const,
    ];
    return { attributes, isProposed: !isReadOnly };
  },
  compact: (bytes) => {
    const { physical, revision } = decode(decodeCompactionRequest, bytes);
    const attributes = [['is_physical', physical] as const, ['rev', BigInt(revision)] as const];
    return { attributes, isProposed: true };
  },
  lease_grant: (bytes) => {
    const { id, ttl } = decode(decodeLeaseGrantRequest, bytes);
    const attributes = [['id', BigInt(id)] as const, ['ttl', BigInt(ttl)] as const];
    return { attributes, isProposed: true };
  },
  lease_revoke: (bytes) => {
    const { id } = decode(decodeLeaseRevokeRequest, bytes);
    return { attributes: [['id', BigInt(id)]], isProposed: true };
  },
  lease_renew: (bytes) => {
    const { id } = decode(decodeLeaseKeepAliveRequest, bytes);
    return { attributes: [['id', BigInt(id)]], isProposed: false };
  },
  watch: (bytes) => {
    const { requestUnion } = decode(decodeWatchRequest, bytes);
    if (requestUnion?.case !== 'createRequest') return null;
    const { key, rangeEnd, startRevision, progressNotify, prevKv, fragment } = requestUnion.value;
    const attributes = [
      ['key', utf8(key)] as const,
      ['range_end', utf8(rangeEnd)] as const,
      ['start_rev', BigInt(startRevision)] as const,
      ['progress_notify', progressNotify] as const,
      ['prev_kv', prevKv] as const,
      ['fragment', fragment] as const,
    ];
    return { attributes, isProposed: false };
  },
};

function rangeAttributes({ key, rangeEnd, revision, limit, countOnly }: RangeRequest): Attributes {
  return [
    ['range_begin', utf8(key)],
    ['range_end', utf8(rangeEnd)],
    ['rev', BigInt(revision)],
    ['limit', BigInt(limit)],
    ['count_only', countOnly],
  ];
}

function firstCompared(compares: readonly Compare[]): string {
  return utf8(compares.find(({ key }) => key !== EMPTY_KEY)?.key ?? EMPTY_KEY);
}

function firstKey(ops: readonly RequestOp[]): string {
  for (const { request } of ops) {
    if (request === null || request.case === 'requestTxn') continue;
    if (request.value.key !== EMPTY_KEY) return utf8(request.value.key);
  }
  return '';
}

const TYPES = {
  requestRange: 'range',
  requestPut: 'put',
  requestDeleteRange: 'delete_range',
  requestTxn: 'txn',
} as const;

function firstType(ops: readonly RequestOp[]): string {
  const first = ops.find(({ request }) => request !== null)?.request ?? null;
  return first === null ? '' : TYPES[first.case];
}

function firstLease(ops: readonly RequestOp[]): bigint {
  for (const { request } of ops) {
    if (request?.case === 'requestPut') return BigInt(request.value.lease);
  }
  return -1n;
}

/** Converts a key to attribute text. Invalid UTF-8 becomes replacement characters. */
function utf8(key: Key): string {
  return Buffer.from(key, 'latin1').toString('utf8');
}
