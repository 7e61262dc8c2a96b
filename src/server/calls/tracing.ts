/**
 * Distributed tracing behind etcd's flags: a span for every call that is sampled, and one for the
 * work that it asks for, as etcd exports them. A caller's trace goes on here when it says so.
 *
 * Without the flag there is no tracer, and calls do not come by. Spans wait in a bounded queue;
 * what does not fit is not exported, and no call ever waits for the collector.
 */

import type { Boundary } from '../../base/boundary.ts';
import { bytesFromU64 } from '../../base/bytes.ts';
import { Code, codeOf } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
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

/** OpenTelemetry's defaults for a batch. */
const EXPORT_INTERVAL_MS = 5000;
const BATCH_SPANS = 512;
const EXPORT_TIMEOUT_MS = 10_000;
const RATE_MAX = 1_000_000;
/** The names under which etcd's spans are known. */
const WORK: Scope = { name: 'go.etcd.io/etcd', version: '' };
const CALLS: Scope = {
  name: 'go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc',
  version: '0.68.0',
};

type Told = Pick<Span, 'attributes' | 'events' | 'failure'>;
type OpenSpan = Omit<Span, 'endNs' | keyof Told>;

interface Context {
  readonly traceId: Uint8Array;
  readonly parentId: Uint8Array | null;
}

export class Tracer {
  readonly #log: Log;
  readonly #boundary: Boundary;
  readonly #exporter: SpanExporter;
  readonly #resource: Attributes;
  /** Of a million calls, how many are sampled. */
  readonly #rate: bigint;
  /** Wall clock less monotonic clock, so that a span cannot end before it began. */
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

  /** `null` when this call is not sampled. */
  call(method: Method, caller: Caller): CallSpan | null {
    return this.guard(() => {
      const context = this.#sample(caller.metadata('traceparent'));
      return context === null ? null : new CallSpan(this, method, context);
    });
  }

  /** A call does not suffer from what is told of it. */
  guard<T>(tell: () => T): T | null {
    return this.#boundary.run('tracing', tell);
  }

  open(kind: 'server' | 'internal', name: string, { traceId, parentId }: Context): OpenSpan {
    const spanId = bytesFromU64(systemRandom.u64());
    const scope = kind === 'server' ? CALLS : WORK;
    return { scope, kind, name, traceId, spanId, parentId, startNs: this.nowNs() };
  }

  end(span: OpenSpan, told: Told): void {
    if (this.#waiting.length >= limits.tracedSpansMax) return;
    this.#waiting.push({ ...span, ...told, endNs: this.nowNs() });
    if (this.#waiting.length >= BATCH_SPANS) this.#export();
  }

  nowNs(): bigint {
    const ms = this.#epochMs + systemClock.monotonic();
    const whole = Math.floor(ms);
    return BigInt(whole) * 1_000_000n + BigInt(Math.floor((ms - whole) * 1_000_000));
  }

  /** Called often with the monotonic time. */
  tick(nowMs: number): void {
    if (nowMs < this.#nextExportMs) return;
    this.#nextExportMs = nowMs + EXPORT_INTERVAL_MS;
    this.#export();
  }

  /** Exports what is left, as long as the collector takes it. */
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
      // Once until it works again: a collector that is away must not fill the log.
      if (!this.#hasFailed) {
        const text = error instanceof Error ? error.message : String(error);
        this.#log.warn('failed to export traces', { error: text, spans: batch.length });
      }
      this.#hasFailed = true;
    }
  }

  /** W3C trace context: who began the trace has decided. */
  #sample(traceparent: string | null): Context | null {
    const given = /^[0-9a-f]{2}-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})/.exec(
      traceparent ?? '',
    );
    if (given !== null && !/^0+$/.test(given[1] ?? '') && !/^0+$/.test(given[2] ?? '')) {
      const isSampled = (Number.parseInt(given[3] ?? '', 16) & 1) === 1;
      if (!isSampled) return null;
      const [traceId, parentId] = [Buffer.from(given[1] ?? '', 'hex'), given[2] ?? ''];
      return { traceId, parentId: Buffer.from(parentId, 'hex') };
    }
    const low = systemRandom.u64();
    if ((low >> 1n) * BigInt(RATE_MAX) >= this.#rate << 63n) return null;
    const high = bytesFromU64(systemRandom.u64());
    return { traceId: Buffer.concat([high, bytesFromU64(low)]), parentId: null };
  }
}

/** One call, with the work that it asks for below it. */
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

  /** The span of one request; what it returns ends it. */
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
      // The method will say so.
      if (error instanceof DecodeError) return null;
      throw error;
    }
  }
}

/** OpenTelemetry: the other codes are the caller's doing. */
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

/** `null` unless traces are wanted. */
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

/** The gate, with a span for every call that comes by and is sampled. */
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
      // A keep-alive is done with its answer; other streams are done when they end.
      const answersEach = method.name === 'LeaseKeepAlive';
      const open = (seen: Output<Uint8Array>) => gate.stream(method, caller, seen);
      return tracedStream(span, { output, answersEach }, open);
    },
  };
}

function tracedUnary(
  span: CallSpan,
  endWork: (() => void) | null,
  call: () => Uint8Array | Promise<Uint8Array>,
): Uint8Array | Promise<Uint8Array> {
  const end = (code: Code, message: string): void => {
    endWork?.();
    span.end(code, message);
  };
  const succeed = (answer: Uint8Array): Uint8Array => {
    end(Code.OK, '');
    return answer;
  };
  const fail = (error: unknown): never => {
    end(codeOf(error), messageOf(error));
    throw error;
  };
  try {
    const answer = call();
    return answer instanceof Promise ? answer.then(succeed, fail) : succeed(answer);
  } catch (error) {
    return fail(error);
  }
}

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : '';
}

function tracedStream(
  span: CallSpan,
  { output, answersEach }: { readonly output: Output<Uint8Array>; readonly answersEach: boolean },
  open: (output: Output<Uint8Array>) => Input<Uint8Array>,
): Input<Uint8Array> {
  const works: (() => void)[] = [];
  const end = (code: Code, message: string): void => {
    for (const endWork of works.splice(0)) endWork();
    span.end(code, message);
  };
  const input = open({
    send(message) {
      if (answersEach) works.shift()?.();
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
      const endWork = works.length < limits.tracedWorksMax ? span.work(request) : null;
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

/** What a span tells of a request: etcd's names for the attributes of the work. */
interface Work {
  readonly attributes: Attributes;
  /** It goes through the log. */
  readonly isProposed: boolean;
}

const UNDESCRIBED: Work = { attributes: [], isProposed: false };

/** By the name that the table gives to the work. `null`: a message without a span of its own. */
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

/** Of the first put; -1 without one. */
function firstLease(ops: readonly RequestOp[]): bigint {
  for (const { request } of ops) {
    if (request?.case === 'requestPut') return BigInt(request.value.lease);
  }
  return -1n;
}

/** Attributes are text; what is no UTF-8 is shown with replacement characters. */
function utf8(key: Key): string {
  return Buffer.from(key, 'latin1').toString('utf8');
}
