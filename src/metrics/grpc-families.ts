/**
 * Counters for each gRPC method. Callers look up a method's counters once, and then increment plain
 * fields. Methods of the core services are exported from the start with every code at zero, so that
 * rates and error ratios exist before the first request.
 */

import { must } from '../base/assert.ts';
import { type Families, Histogram, type LabelValues, type Sample, zeros } from './instruments.ts';

export type GrpcType = 'unary' | 'client_stream' | 'server_stream' | 'bidi_stream';

export interface GrpcMethod {
  /** The service's name with its package, such as `etcdserverpb.KV`. */
  readonly service: string;
  readonly method: string;
  readonly type: GrpcType;
  /**
   * Whether the method's counters are exported, as zeros, before its first call. False for the Lock
   * and Election services.
   */
  readonly preset: boolean;
}

/** Texts of gRPC codes 0 to 16. */
const codeTexts = [
  'OK',
  'Canceled',
  'Unknown',
  'InvalidArgument',
  'DeadlineExceeded',
  'NotFound',
  'AlreadyExists',
  'PermissionDenied',
  'ResourceExhausted',
  'FailedPrecondition',
  'Aborted',
  'OutOfRange',
  'Unimplemented',
  'Internal',
  'Unavailable',
  'DataLoss',
  'Unauthenticated',
] as const;

const UNKNOWN_CODE = 2;
const labelNames = ['grpc_method', 'grpc_service', 'grpc_type'] as const;
const handlingBounds = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10];

export class GrpcMethodMetrics {
  started = 0;
  received = 0;
  sent = 0;
  readonly #handled = zeros(codeTexts.length);
  readonly #handling: Histogram | null;

  constructor(extensive: boolean) {
    this.#handling = extensive ? new Histogram(handlingBounds) : null;
  }

  /** Records a completed call or stream. */
  handled(code: number, seconds: number): void {
    const slot = code >= 0 && code < codeTexts.length ? code : UNKNOWN_CODE;
    this.#handled[slot] = (this.#handled[slot] as number) + 1;
    this.#handling?.observe(seconds);
  }

  handledWith(code: number): number {
    return this.#handled[code] ?? 0;
  }

  get handling(): Histogram | null {
    return this.#handling;
  }
}

export interface GrpcMetrics {
  /** Returns the counters of a method, which must have been passed to `createMetrics`. */
  readonly method: (service: string, method: string) => GrpcMethodMetrics;
}

interface Entry {
  readonly spec: GrpcMethod;
  readonly labels: LabelValues;
  /** `labels` plus the label of each gRPC status code, indexed by the code. */
  readonly codeLabels: readonly LabelValues[];
  readonly counts: GrpcMethodMetrics;
}

export function grpcMetrics(
  families: Families,
  methods: readonly GrpcMethod[],
  extensive: boolean,
): GrpcMetrics {
  const counts = new Map(
    methods.map((spec) => [`${spec.service}/${spec.method}`, new GrpcMethodMetrics(extensive)]),
  );
  const countsOf = (service: string, method: string): GrpcMethodMetrics =>
    must(counts.get(`${service}/${method}`), 'the method was listed');
  let sorted: readonly Entry[] | null = null;
  // Sort on the first scrape, since most members in tests are never scraped.
  const entries = (): readonly Entry[] => {
    sorted ??= [...methods]
      .sort((a, b) => (sortKey(a) < sortKey(b) ? -1 : 1))
      .map((spec) => entryOf(spec, countsOf(spec.service, spec.method)));
    return sorted;
  };
  addTotals(families, entries);
  addHandled(families, entries);
  if (extensive) addHandling(families, entries);
  return { method: countsOf };
}

type Entries = () => readonly Entry[];

function entryOf(spec: GrpcMethod, counts: GrpcMethodMetrics): Entry {
  const labels = { grpc_method: spec.method, grpc_service: spec.service, grpc_type: spec.type };
  const codeLabels = codeTexts.map((text) => ({ grpc_code: text, ...labels }));
  return { spec, labels, codeLabels, counts };
}

function sortKey({ method, service, type }: GrpcMethod): string {
  return `${method}\xff${service}\xff${type}`;
}

function addTotals(families: Families, entries: Entries): void {
  const rows = [
    ['started', 'started', 'Total number of RPCs started on the server.'],
    ['msg_received', 'received', 'Total number of RPC stream messages received on the server.'],
    ['msg_sent', 'sent', 'Total number of gRPC stream messages sent by the server.'],
  ] as const;
  for (const [name, field, help] of rows) {
    families.add({
      name: `grpc_server_${name}_total`,
      help,
      type: 'counter',
      labelNames,
      samples: () =>
        shown(entries, ({ counts }) => counts[field] > 0).map(({ labels, counts }) => ({
          suffix: '',
          labels,
          value: counts[field],
        })),
    });
  }
}

function addHandled(families: Families, entries: Entries): void {
  const codes = codeTexts.map((text, code) => ({ text, code }));
  codes.sort((a, b) => (a.text < b.text ? -1 : 1));
  const samples = (): Sample[] =>
    codes.flatMap(({ code }) =>
      shown(entries, ({ counts }) => counts.handledWith(code) > 0).map(
        ({ codeLabels, counts }) => ({
          suffix: '',
          labels: must(codeLabels[code], 'every code has labels'),
          value: counts.handledWith(code),
        }),
      ),
    );
  families.add({
    name: 'grpc_server_handled_total',
    help: 'Total number of RPCs completed on the server, regardless of success or failure.',
    type: 'counter',
    labelNames: ['grpc_code', ...labelNames],
    samples,
  });
}

function addHandling(families: Families, entries: Entries): void {
  families.add({
    name: 'grpc_server_handling_seconds',
    help:
      'Histogram of response latency (seconds) of gRPC that had been application-level handled ' +
      'by the server.',
    type: 'histogram',
    labelNames,
    samples: () =>
      shown(entries, ({ counts }) => (counts.handling?.count ?? 0) > 0).flatMap(
        ({ labels, counts }) => counts.handling?.samples(labels) ?? [],
      ),
  });
}

function shown(entries: Entries, used: (entry: Entry) => boolean): Entry[] {
  return entries().filter((entry) => entry.spec.preset || used(entry));
}
