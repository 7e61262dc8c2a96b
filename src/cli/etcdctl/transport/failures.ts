/** Stream and connection failures, with grpc-go's status codes and messages. */

import type { CodeName } from '../../../client/errors.ts';
import { goQuoteBytes } from '../../../config/go-text.ts';
import { type ConnectionError, ErrorCode } from '../../../h2/frames.ts';

export interface Failure {
  readonly code: CodeName;
  readonly text: string;
  /** The server has not processed the request. */
  readonly isUnsent?: boolean;
}

const NAMES = new Map<number, string>(
  Object.entries(ErrorCode).map(([name, code]) => [code, name]),
);
const CODE_OF_RESET: Readonly<Record<number, CodeName>> = {
  [ErrorCode.FLOW_CONTROL_ERROR]: 'RESOURCE_EXHAUSTED',
  [ErrorCode.REFUSED_STREAM]: 'UNAVAILABLE',
  [ErrorCode.CANCEL]: 'CANCELED',
  [ErrorCode.ENHANCE_YOUR_CALM]: 'RESOURCE_EXHAUSTED',
  [ErrorCode.INADEQUATE_SECURITY]: 'PERMISSION_DENIED',
};
const SOCKET_ERRORS: Readonly<Record<string, string>> = {
  ECONNRESET: 'connection reset by peer',
  ETIMEDOUT: 'connection timed out',
  EPIPE: 'broken pipe',
};

function nameOf(code: number): string {
  return NAMES.get(code) ?? `unknown error code 0x${code.toString(16)}`;
}

export function resetFailure(code: number): Failure {
  return {
    code: CODE_OF_RESET[code] ?? (NAMES.has(code) ? 'INTERNAL' : 'UNKNOWN'),
    text: `stream terminated by RST_STREAM with error code: ${nameOf(code)}`,
    isUnsent: code === ErrorCode.REFUSED_STREAM,
  };
}

export function goAwayText(code: number, debug: string): string {
  return `code: ${nameOf(code)}${debug === '' ? '' : `, debug data: ${goQuoteBytes(debug)}`}`;
}

export function lostFailure(cause: string, goAway: string | null): Failure {
  if (goAway === null) return { code: 'UNAVAILABLE', text: cause };
  const closing = `closing transport due to: connection error: desc = ${goQuoteBytes(cause)}`;
  return { code: 'UNAVAILABLE', text: `${closing}, received prior goaway: ${goAway}` };
}

export function unsentFailure(goAway: string | null): Failure {
  const text = goAway === null ? 'the connection is closing' : `received goaway: ${goAway}`;
  return { code: 'UNAVAILABLE', text, isUnsent: true };
}

export function violationText({ code, message }: ConnectionError): string {
  return `connection error: ${nameOf(code)} (${message})`;
}

export function socketErrorText({
  code = '',
  syscall = 'read',
  message,
}: NodeJS.ErrnoException): string {
  if (code in SOCKET_ERRORS) return `${syscall}: ${SOCKET_ERRORS[code]}`;
  const [, alert] = /^ERR_SSL_.*_ALERT_(.*)/.exec(code) ?? [];
  if (alert === undefined) return message.trim();
  return `remote error: tls: ${alert.toLowerCase().replaceAll('_', ' ')}`;
}
