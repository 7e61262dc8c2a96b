/** Validates the headers and trailers of a response, and extracts its status. */

import { type CodeName, codeName } from '../../../client/errors.ts';
import { goQuoteBytes } from '../../../config/go-text.ts';
import type { HeaderField } from '../../../h2/hpack-static-table.ts';
import { percentDecode } from '../../../h2/status-text.ts';
import type { Failure } from './failures.ts';

type Fields = readonly HeaderField[];

/** Maps HTTP statuses to gRPC codes, as in gRPC's doc/http-grpc-status-mapping.md. */
const CODE_OF_HTTP_STATUS: Readonly<Record<string, CodeName>> = {
  400: 'INTERNAL',
  401: 'UNAUTHENTICATED',
  403: 'PERMISSION_DENIED',
  404: 'UNIMPLEMENTED',
  429: 'UNAVAILABLE',
  502: 'UNAVAILABLE',
  503: 'UNAVAILABLE',
  504: 'UNAVAILABLE',
};
const NAME = /^[!-9;-@[-~]+$/;

function field(fields: Fields, wanted: string): string | undefined {
  return fields.findLast(({ name }) => name === wanted)?.value;
}

/**
 * Returns how a header block violates RFC 9113, 8.1 to 8.3, or null if it is valid. `isFirst` is
 * true for response headers and false for trailers.
 */
export function malformation(fields: Fields, isFirst: boolean, isLast: boolean): string | null {
  if (!isFirst && !isLast) return 'a HEADERS frame cannot appear in the middle of a stream';
  for (const [i, { name, value }] of fields.entries()) {
    if (isFirst && i === 0 && name === ':status') continue;
    if (!NAME.test(name)) return `invalid header field name ${goQuoteBytes(name)}`;
    if (/[\0\r\n]/.test(value)) return `invalid header field value for ${goQuoteBytes(name)}`;
  }
  if (!isFirst) return null;
  const status = field(fields, ':status') ?? '';
  if (!/^\d{3}$/.test(status)) return 'malformed header: missing HTTP status';
  if (!isLast || !isInformational(fields)) return null;
  const header = `informational header with status code ${status}`;
  return `protocol error: ${header} must not have END_STREAM set`;
}

export function isInformational(fields: Fields): boolean {
  return field(fields, ':status')?.startsWith('1') === true;
}

/** Returns the failure for a non-gRPC response, such as a proxy's error page; otherwise null. */
export function httpFailure(fields: Fields): Failure | null {
  const type = field(fields, 'content-type');
  if (/^application\/grpc($|[+;])/.test(type ?? '')) return null;
  const status = field(fields, ':status') ?? '';
  const phrase = process.getBuiltinModule('node:http').STATUS_CODES[status] ?? '';
  const problem =
    type === undefined
      ? 'malformed header: missing HTTP content-type'
      : `transport: received unexpected content-type ${goQuoteBytes(type)}`;
  return {
    code: CODE_OF_HTTP_STATUS[status] ?? 'UNKNOWN',
    text: `unexpected HTTP status code received from server: ${status} (${phrase}); ${problem}`,
  };
}

export function statusOf(trailers: Fields): Failure | null {
  const status = field(trailers, 'grpc-status');
  if (status === undefined) return { code: 'INTERNAL', text: 'the trailers have no grpc-status' };
  if (!/^\d+$/.test(status)) {
    return { code: 'UNKNOWN', text: `transport: malformed grpc-status: ${goQuoteBytes(status)}` };
  }
  const text = percentDecode(field(trailers, 'grpc-message') ?? '');
  return Number(status) === 0 ? null : { code: codeName(Number(status)), text };
}
