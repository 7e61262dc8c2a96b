/**
 * Classifies a request by its headers: a gRPC call, a plain HTTP request, an immediate error
 * response or a stream reset. The error responses follow grpc-go's in order and wording. The result
 * depends only on the fields, so it can be cached.
 */

import { Code } from '../base/errors.ts';
import { ErrorCode } from './frames.ts';
import type { Metadata } from './grpc-call.ts';
import type { HeaderField } from './hpack-static-table.ts';

export interface CallHead {
  readonly kind: 'call';
  readonly path: string;
  readonly metadata: Metadata;
  readonly timeoutMs: number | null;
  /** The request's `grpc-encoding`, or '' if it has none. */
  readonly encoding: string;
  readonly responseType: string;
}

export interface RefusedHead {
  readonly kind: 'refused';
  readonly httpStatus: number;
  readonly code: Code;
  readonly message: string;
  readonly responseType: string;
}

export interface PlainHead {
  readonly kind: 'plain';
  readonly method: string;
  readonly path: string;
  /** The regular header fields, plus `:authority` under the name `host`. */
  readonly fields: readonly HeaderField[];
  /** The response to send if the connection has no `onPlain` handler. */
  readonly refusal: RefusedHead;
}

interface ResetHead {
  readonly kind: 'reset';
  readonly error: ErrorCode;
}

export type RequestHead = CallHead | PlainHead | RefusedHead | ResetHead;

export const CONTENT_TYPE = 'application/grpc';

class FieldList implements Metadata {
  readonly #fields: readonly HeaderField[];

  constructor(fields: readonly HeaderField[]) {
    this.#fields = fields;
  }

  get(name: string): string | undefined {
    for (const field of this.#fields) if (field.name === name) return field.value;
    return undefined;
  }

  has(name: string): boolean {
    return this.get(name) !== undefined;
  }
}

const MALFORMED: ResetHead = { kind: 'reset', error: ErrorCode.PROTOCOL_ERROR };

interface ParseState {
  readonly pseudo: Map<string, string>;
  readonly metadata: HeaderField[];
  contentType: string;
  /** The gRPC content subtype, such as 'proto'. `null` until a gRPC content type is seen. */
  subtype: string | null;
  encoding: string;
  timeoutMs: number | null;
  hosts: number;
  error: string;
}

export function parseHead(fields: readonly HeaderField[]): RequestHead {
  const draft: ParseState = {
    pseudo: new Map(),
    metadata: [],
    contentType: '',
    subtype: null,
    encoding: '',
    timeoutMs: null,
    hosts: 0,
    error: '',
  };
  let pseudoOver = false;
  for (const field of fields) {
    if (!field.valid) return MALFORMED;
    if (field.name.charCodeAt(0) === COLON) {
      if (pseudoOver || !takePseudo(draft, field)) return MALFORMED;
    } else {
      pseudoOver = true;
      if (field.name === 'connection') return MALFORMED;
      takeRegular(draft, field);
    }
  }
  const head = classify(draft);
  // A request that is not valid gRPC is treated as plain HTTP, unless its content type contains
  // application/grpc. etcd's TLS ports route requests the same way.
  if (head.kind !== 'refused' || draft.contentType.includes(CONTENT_TYPE)) return head;
  return plainHead(draft, fields, head);
}

function plainHead(
  { pseudo }: ParseState,
  fields: readonly HeaderField[],
  refusal: RefusedHead,
): PlainHead {
  const plain = fields.filter(({ name }) => name.charCodeAt(0) !== COLON);
  const host = pseudo.get(':authority');
  if (host !== undefined) plain.unshift({ name: 'host', value: host, valid: true });
  const method = pseudo.get(':method') ?? '';
  const path = pseudo.get(':path') ?? '';
  return { kind: 'plain', method, path, fields: plain, refusal };
}

const COLON = 0x3a;
const PSEUDO_NAMES: readonly string[] = [':method', ':path', ':scheme', ':authority'];

/**
 * Records a pseudo-header, or returns false if it is unknown or repeated. A repeat is unsafe
 * because a proxy may have checked one copy while this server would use the other.
 */
function takePseudo({ pseudo, metadata }: ParseState, field: HeaderField): boolean {
  const { name, value } = field;
  if (!PSEUDO_NAMES.includes(name) || pseudo.has(name)) return false;
  pseudo.set(name, value);
  if (name === ':authority') metadata.push(field);
  return true;
}

function takeRegular(draft: ParseState, field: HeaderField): void {
  const { name, value } = field;
  switch (name) {
    case 'te':
    case 'grpc-message-type':
    case 'grpc-message':
    case 'grpc-status':
      return;
    case 'content-type':
      draft.subtype ??= contentSubtype(value);
      draft.contentType = value;
      break;
    case 'grpc-encoding':
      draft.encoding = value;
      return;
    case 'grpc-timeout':
      takeTimeout(draft, value);
      return;
    case 'host':
      draft.hosts++;
      break;
    default:
      if (name.endsWith('-bin')) {
        takeBinary(draft, field);
        return;
      }
  }
  draft.metadata.push(field);
}

function classify(draft: ParseState): RequestHead {
  const { pseudo, hosts, subtype, encoding } = draft;
  const method = pseudo.get(':method');
  const path = pseudo.get(':path');
  if (!method || !path || !pseudo.get(':scheme')) return MALFORMED;
  const responseType = subtype ? `${CONTENT_TYPE}+${subtype}` : CONTENT_TYPE;
  const refused = (httpStatus: number, code: Code, message: string): RefusedHead => ({
    kind: 'refused',
    httpStatus,
    code,
    message,
    responseType,
  });
  if (hosts > 1) {
    const authorities = pseudo.has(':authority') ? 1 : 0;
    const values = `num values of :authority: ${authorities}, num values of host: ${hosts}`;
    const text = `${values}, both must only have 1 value as per HTTP/2 spec`;
    return refused(400, Code.INTERNAL, text);
  }
  if (subtype === null) {
    const text = `invalid gRPC request content-type ${quote(draft.contentType)}`;
    return refused(415, Code.INVALID_ARGUMENT, text);
  }
  if (draft.error !== '') return refused(400, Code.INTERNAL, draft.error);
  if (method !== 'POST') {
    const text = `Received a HEADERS frame with :method ${quote(method)} which should be POST`;
    return refused(405, Code.INTERNAL, text);
  }
  if (draft.timeoutMs !== null && draft.timeoutMs < PASSED_TIMEOUT_MS) {
    return refused(200, Code.DEADLINE_EXCEEDED, 'context deadline exceeded');
  }
  if (!(encoding === '' || encoding === 'identity' || encoding === 'gzip')) {
    const text = `grpc: Decompressor is not installed for grpc-encoding ${quote(encoding)}`;
    return refused(200, Code.UNIMPLEMENTED, text);
  }
  const { timeoutMs } = draft;
  const metadata = new FieldList(draft.metadata);
  return { kind: 'call', path, metadata, timeoutMs, encoding, responseType };
}

/** Returns the subtype of a gRPC content type ('' for none), or `null` for any other type. */
function contentSubtype(type: string): string | null {
  if (type === CONTENT_TYPE) return '';
  if (!type.startsWith(CONTENT_TYPE)) return null;
  const separator = type[CONTENT_TYPE.length];
  if (separator !== '+' && separator !== ';') return null;
  return type.slice(CONTENT_TYPE.length + 1);
}

/** The milliseconds in each unit of a gRPC timeout. */
export const TIMEOUT_UNITS: Readonly<Record<string, number>> = {
  H: 3_600_000,
  M: 60_000,
  S: 1000,
  m: 1,
  u: 1e-3,
  n: 1e-6,
};
/**
 * A call whose `grpc-timeout` is below this fails at once with DeadlineExceeded, because in etcd
 * such a timeout expires before the handler runs.
 */
const PASSED_TIMEOUT_MS = 0.01;
/** A `grpc-timeout` has at most eight digits and a unit. */
const TIMEOUT_LENGTH_MAX = 9;

function takeTimeout(draft: ParseState, text: string): void {
  const unitMs = TIMEOUT_UNITS[text.slice(-1)];
  const digits = text.slice(0, -1);
  const malformed = (reason: string): void => {
    draft.error = `malformed grpc-timeout: ${reason}`;
  };
  if (text.length < 2) {
    malformed(`transport: timeout string is too short: ${quote(text)}`);
  } else if (text.length > TIMEOUT_LENGTH_MAX) {
    malformed(`transport: timeout string is too long: ${quote(text)}`);
  } else if (unitMs === undefined) {
    malformed(`transport: timeout unit is not recognized: ${quote(text)}`);
  } else if (!/^[0-9]+$/.test(digits)) {
    malformed(`strconv.ParseUint: parsing ${quote(digits)}: invalid syntax`);
  } else {
    draft.timeoutMs = Number(digits) * unitMs;
  }
}

/** Base64, padded or not. */
const BASE64 = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}(?:==)?|[A-Za-z0-9+/]{3}=?)?$/;

function takeBinary(draft: ParseState, { name, value, valid }: HeaderField): void {
  if (BASE64.test(value)) {
    const decoded = Buffer.from(value, 'base64').toString('latin1');
    draft.metadata.push({ name, value: decoded, valid });
    return;
  }
  const at = /^[A-Za-z0-9+/]*/.exec(value)?.[0].length ?? 0;
  const text = `malformed binary metadata ${quote(value)} in header ${quote(name)}`;
  draft.error = `${text}: illegal base64 data at input byte ${at}`;
}

/** Quotes a header value like Go's %q. The value has no control characters except tab. */
function quote(latin1: string): string {
  return JSON.stringify(Buffer.from(latin1, 'latin1').toString('utf8'));
}
