/**
 * Builds the call log's record of one call.
 *
 * Safety: only the fields named here are copied from a message. Values, headers and the requests of
 * the Auth service are never read, so a record cannot contain a password or a token.
 */

import { type Message, partsOf } from '../../../base/message.ts';
import { EMPTY_KEY, type Key } from '../../../base/types.ts';
import { keyTextOf } from '../../../client/kv/pairs.ts';
import type { RequestOp, TxnRequest } from '../../../codec/gen/etcdserverpb.ts';
import type { MethodSchema } from '../../../codec/schema.ts';
import { DecodeError, decode, Reader } from '../../../codec/wire.ts';
import type { Call } from './types.ts';

export type Origin = Pick<Call, 'member' | 'client' | 'link' | 'protocol'>;

export interface Span {
  readonly key: Key;
  readonly rangeEnd: Key;
}

/** The request fields that the call log records. Each request type has only some of them. */
interface Request extends Partial<Span>, Partial<TxnRequest> {
  readonly name?: Key;
  readonly leader?: Request | null;
  readonly id?: bigint;
  readonly lease?: bigint;
  readonly revision?: number;
  readonly startRevision?: number;
}

const SERVICES_READ = new Set([
  'etcdserverpb.KV',
  'etcdserverpb.Lease',
  'v3lockpb.Lock',
  'v3electionpb.Election',
]);
/** The methods that can change keys. A `txn` can if it contains a put or a delete. */
export const WRITE_METHODS: ReadonlySet<string> = new Set(
  'put deleteRange leaseRevoke lock unlock campaign proclaim resign'.split(' '),
);
/**
 * The protobuf tags of a response's header and of its second field, which is `succeeded` for a txn
 * and the lease ID for a grant.
 */
const TAG_HEADER = 10;
const TAG_SECOND = 16;
/** The tag of `header.revision`. Decoding the whole header would allocate two bigints per call. */
const TAG_REVISION = 24;
const NO_SPANS: readonly Span[] = [];

export class CallRecord {
  readonly type = 'call';
  readonly origin: Origin;
  readonly method: string;
  readonly isBackground: boolean;
  id = 0;
  timeMs = 0;
  spans: readonly Span[] = NO_SPANS;
  lease: bigint | null = null;
  requestedRevision: number | null = null;
  outcome: Call['outcome'] = 'PENDING';
  error: string | null = null;
  revision: number | null = null;
  succeeded: boolean | null = null;
  fault: Call['fault'] = null;
  isAbandoned = false;
  /** Whether the request can change keys. */
  isWrite: boolean;
  /** Whether the executed call failed, or was a transaction that took a read-only branch. */
  wroteNothing = false;
  #branchWrites: { readonly success: boolean; readonly failure: boolean } | null = null;

  constructor(origin: Origin, method: string, isBackground: boolean) {
    this.origin = origin;
    this.method = method;
    this.isBackground = isBackground;
    this.isWrite = WRITE_METHODS.has(method);
  }

  get isFinished(): boolean {
    return this.outcome !== 'PENDING' && this.outcome !== 'HELD';
  }

  readRequest({ service, request }: MethodSchema, bytes: Uint8Array): this {
    if (!SERVICES_READ.has(service)) return this;
    return this.readFields((decodeOrNull(request.decode, bytes) ?? {}) as Request);
  }

  readFields(request: Request): this {
    this.spans = spansOf(request);
    this.lease = request.lease || request.id || null;
    this.requestedRevision = request.revision || request.startRevision || null;
    if (this.method === 'txn') {
      const success = hasWrite(request.success);
      const failure = hasWrite(request.failure);
      this.#branchWrites = { success, failure };
      this.isWrite = success || failure;
    }
    return this;
  }

  /** Records the revision, and a txn's result or a granted lease, without decoding the rest. */
  readResponse(response: Message): void {
    // The first chunk is enough, because the recorded fields precede any long value.
    const [bytes = new Uint8Array()] = partsOf(response);
    // Skip responses that do not start with a header. A streamed range has other data in field 1.
    if (bytes[0] !== TAG_HEADER || this.method === 'rangeStream' || this.method === 'list') return;
    const reader = new Reader(bytes);
    reader.tag();
    const outer = reader.enter();
    while (!reader.done) {
      const tag = reader.tag();
      if (tag === TAG_REVISION) this.revision = reader.int64();
      else reader.discard(tag);
    }
    reader.leave(outer);
    const hasSecond = !reader.done && reader.tag() === TAG_SECOND;
    if (this.method === 'txn') {
      this.succeeded = hasSecond && reader.bool();
      this.wroteNothing = !this.#branchWrites?.[this.succeeded ? 'success' : 'failure'];
    } else if (this.method === 'leaseGrant' && hasSecond) this.lease = reader.int64Exact();
  }

  toCall(): Call {
    const { origin, spans, lease, isWrite: _, wroteNothing: __, ...plain }: CallRecord = this;
    const byName = spans.map((span) => [JSON.stringify(span), span] as const);
    const distinct = [...new Map(byName).values()];
    return {
      ...plain,
      ...origin,
      keys: distinct.map(({ key }) => keyTextOf(key)),
      rangeEnds: distinct.map(({ rangeEnd }) => keyTextOf(rangeEnd)),
      lease: lease === null ? null : String(lease),
    };
  }
}

/** Decodes a request, or returns null if it is malformed. The server reports that error itself. */
export function decodeOrNull<T>(decoder: (reader: Reader) => T, bytes: Uint8Array): T | null {
  try {
    return decode(decoder, bytes);
  } catch (error) {
    if (error instanceof DecodeError) return null;
    throw error;
  }
}

function hasWrite(branch: readonly RequestOp[] = []): boolean {
  // Recursion could overflow the stack, because the client controls how deeply transactions nest.
  const branches = [branch];
  for (const operations of branches) {
    for (const { request } of operations) {
      if (request?.case === 'requestPut' || request?.case === 'requestDeleteRange') return true;
      if (request?.case === 'requestTxn')
        branches.push(request.value.success, request.value.failure);
    }
  }
  return false;
}

function spansOf(request: Request): readonly Span[] {
  const { name } = request;
  if (name !== undefined) {
    // A lock or election matches by its name, and by the keys that it keeps under that name.
    return [
      { key: name, rangeEnd: EMPTY_KEY },
      { key: `${name}/` as Key, rangeEnd: `${name}0` as Key },
    ];
  }
  const key = request.key ?? request.leader?.key;
  if (key !== undefined) return [{ key, rangeEnd: request.rangeEnd ?? EMPTY_KEY }];
  // Recursion could overflow the stack, because the client controls how deeply transactions nest.
  const spans: Span[] = [];
  const parts = [request];
  for (const part of parts) {
    if (part.key !== undefined) spans.push({ key: part.key, rangeEnd: part.rangeEnd ?? EMPTY_KEY });
    const { compare = [], success = [], failure = [] } = part;
    for (const comparison of compare) parts.push(comparison);
    for (const operation of [...success, ...failure]) parts.push(operation.request?.value ?? {});
  }
  return spans;
}
