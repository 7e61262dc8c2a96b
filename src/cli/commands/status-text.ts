/** Formats the error of a failed RPC, for the output of commands and for the clients of a proxy. */

import type { ClientError } from '../../client/errors.ts';

/** Formats a gRPC status like grpc-go, where failing to connect shows as DeadlineExceeded. */
export function statusText({ code, text, isUnsent }: ClientError): string {
  if (isUnsent && code === 'UNAVAILABLE') {
    const why = `latest balancer error: connection error: desc = "transport: ${text}"`;
    return `rpc error: code = DeadlineExceeded desc = ${why}`;
  }
  const name = code.toLowerCase().replace(/(^|_)(.)/g, (_, __, letter) => letter.toUpperCase());
  return `rpc error: code = ${name} desc = ${text}`;
}
