/**
 * `etcdserverpb.Request`, the log entry of the v2 store. It appears in three forms:
 *
 * - `bare`: the message alone, as etcd up to 3.5 writes it. Later releases panic on it.
 * - `nested`: field 2 of an `InternalRaftRequest`. etcd 3.4 and 3.5 apply it, 3.6 panics, and 3.7
 *   skips the field.
 * - `private`: a field of `InternalRaftRequest` that no etcd knows, so all of them skip it.
 *
 * The last two also carry an empty lease checkpoint, a no-op for members that skip the field.
 */

import { encodeInternalRaftRequest } from './gen/etcdserverpb.ts';
import { decode, encode, type Reader, type Writer } from './wire.ts';

type V2Form = 'bare' | 'nested' | 'private';

export interface V2Request {
  readonly id: bigint;
  readonly method: string;
  readonly path: string;
  readonly value: string;
  readonly dir: boolean;
  readonly prevValue: string;
  readonly prevIndex: bigint;
  readonly prevExist: boolean | null;
  /** When the key expires, in Unix nanoseconds, or 0 if it has no TTL. */
  readonly expiration: bigint;
  readonly since: number;
  readonly recursive: boolean;
  /** Unix nanoseconds up to which a SYNC expires keys. */
  readonly time: bigint;
  readonly refresh: boolean;
}

export const EMPTY_V2_REQUEST: V2Request = {
  id: 0n,
  method: '',
  path: '',
  value: '',
  dir: false,
  prevValue: '',
  prevIndex: 0n,
  prevExist: null,
  expiration: 0n,
  since: 0,
  recursive: false,
  time: 0n,
  refresh: false,
};

const TAG = {
  id: 0x08,
  method: 0x12,
  path: 0x1a,
  value: 0x22,
  dir: 0x28,
  prevValue: 0x32,
  prevIndex: 0x38,
  prevExist: 0x40,
  expiration: 0x48,
  wait: 0x50,
  since: 0x58,
  recursive: 0x60,
  sorted: 0x68,
  quorum: 0x70,
  time: 0x78,
  stream: 0x80,
  refresh: 0x88,
} as const;
/**
 * The tags of the `InternalRaftRequest` fields that can wrap a v2 request: etcd's field 2, and our
 * own field 2002. An entry with a wrapped request starts with one of these tags.
 */
const FORM_TAG = { nested: 0x12, private: (2002 << 3) | 2 } as const;
const PRIVATE_BYTES = [(FORM_TAG.private & 0x7f) | 0x80, FORM_TAG.private >> 7] as const;
const VARINT_BYTES_MAX = 10;
const METHODS: ReadonlySet<string> = new Set(['PUT', 'POST', 'DELETE', 'QGET', 'GET', 'SYNC']);

/**
 * Whether a log entry holds a v2 request. Such an entry starts with a `FORM_TAG` if the request is
 * wrapped, and otherwise with the request's ID and a method name such as PUT.
 */
export function isV2Request(data: Uint8Array): boolean {
  if (data[0] === FORM_TAG.nested) return true;
  if (data[0] !== TAG.id) return data[0] === PRIVATE_BYTES[0] && data[1] === PRIVATE_BYTES[1];
  let at = 1;
  while (at <= VARINT_BYTES_MAX && ((data[at] ?? 0) & 0x80) !== 0) at++;
  at++;
  if (data[at] !== TAG.method) return false;
  const start = at + 2;
  const name = data.subarray(start, start + (data[at + 1] ?? 0));
  return METHODS.has(Buffer.from(name).toString('latin1'));
}

/** Decodes an entry that `isV2Request` accepted. Throws `DecodeError`. */
export function decodeV2Request(data: Uint8Array): V2Request {
  return decode(read, data[0] === TAG.id ? data : decode(readFirstField, data));
}

function readFirstField(r: Reader): Uint8Array {
  r.tag();
  return r.bytes();
}

function read(r: Reader): V2Request {
  const request = { ...EMPTY_V2_REQUEST };
  while (!r.done) {
    const tag = r.tag();
    if (tag === TAG.id) request.id = r.uint64Exact();
    else if (tag === TAG.method) request.method = readText(r);
    else if (tag === TAG.path) request.path = readText(r);
    else if (tag === TAG.value) request.value = readText(r);
    else if (tag === TAG.dir) request.dir = r.bool();
    else if (tag === TAG.prevValue) request.prevValue = readText(r);
    else if (tag === TAG.prevIndex) request.prevIndex = r.uint64Exact();
    else if (tag === TAG.prevExist) request.prevExist = r.bool();
    else if (tag === TAG.expiration) request.expiration = r.int64Exact();
    else if (tag === TAG.since) request.since = r.uint64();
    else if (tag === TAG.recursive) request.recursive = r.bool();
    else if (tag === TAG.time) request.time = r.int64Exact();
    else if (tag === TAG.refresh) request.refresh = r.bool();
    else r.discard(tag);
  }
  return request;
}

/** Unlike `Reader.string`, accepts invalid UTF-8, which etcd 3.4 lets into its log. */
function readText(r: Reader): string {
  const { buffer, byteOffset, length } = r.bytes();
  return length === 0 ? '' : Buffer.from(buffer, byteOffset, length).toString();
}

export function encodeV2Request(request: V2Request, form: V2Form): Uint8Array {
  if (form === 'bare') return encode(write, request);
  return encode((w) => {
    w.uint32(FORM_TAG[form]);
    const start = w.open();
    write(w, request);
    w.close(start);
    encodeInternalRaftRequest(w, {
      id: 0n,
      header: { id: request.id, username: '', authRevision: 0 },
      request: { case: 'leaseCheckpoint', value: { checkpoints: [] } },
    });
  }, null);
}

/** etcd: all fields but the two nullable ones are written even when they are empty. */
function write(w: Writer, request: V2Request): void {
  const field = (tag: number): Writer => {
    w.uint32(tag);
    return w;
  };
  field(TAG.id).int64Exact(request.id);
  field(TAG.method).string(request.method);
  field(TAG.path).string(request.path);
  field(TAG.value).string(request.value);
  field(TAG.dir).bool(request.dir);
  field(TAG.prevValue).string(request.prevValue);
  field(TAG.prevIndex).int64Exact(request.prevIndex);
  if (request.prevExist !== null) field(TAG.prevExist).bool(request.prevExist);
  field(TAG.expiration).int64Exact(request.expiration);
  field(TAG.wait).bool(false);
  field(TAG.since).int64(request.since);
  field(TAG.recursive).bool(request.recursive);
  field(TAG.sorted).bool(false);
  field(TAG.quorum).bool(false);
  field(TAG.time).int64Exact(request.time);
  field(TAG.stream).bool(false);
  if (request.refresh) field(TAG.refresh).bool(true);
}
