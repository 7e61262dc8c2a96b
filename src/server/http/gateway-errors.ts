/** The JSON gateway's error responses: HTTP statuses, bodies and messages. */

import { Code, EtcdError } from '../../base/errors.ts';

/** gRPC code to HTTP status, as grpc-gateway v2 maps them. */
const HTTP_STATUS: Readonly<Record<Code, number>> = {
  [Code.OK]: 200,
  [Code.CANCELED]: 499,
  [Code.UNKNOWN]: 500,
  [Code.INVALID_ARGUMENT]: 400,
  [Code.DEADLINE_EXCEEDED]: 504,
  [Code.NOT_FOUND]: 404,
  [Code.ALREADY_EXISTS]: 409,
  [Code.PERMISSION_DENIED]: 403,
  [Code.RESOURCE_EXHAUSTED]: 429,
  [Code.FAILED_PRECONDITION]: 400,
  [Code.ABORTED]: 409,
  [Code.OUT_OF_RANGE]: 400,
  [Code.UNIMPLEMENTED]: 501,
  [Code.INTERNAL]: 500,
  [Code.UNAVAILABLE]: 503,
  [Code.DATA_LOSS]: 500,
  [Code.UNAUTHENTICATED]: 401,
};

export function httpStatus(code: Code): number {
  return HTTP_STATUS[code];
}

/**
 * Includes the error fields of all gateways from etcd 3.4 to 3.7, in 3.4's order, so that clients
 * of any version find the field they expect. If `isStrict`, it has only those of 3.7.
 */
export function errorBody({ code, message }: EtcdError, isStrict = false): object {
  if (isStrict) return { code, message };
  return { error: message, message, code };
}

/**
 * Returns the body of an error inside a stream. Unless `isStrict` is set, it also has the fields
 * that etcd 3.4 and 3.5 use there.
 */
export function streamErrorBody({ code, message }: EtcdError, isStrict = false): object {
  if (isStrict) return { code, message };
  return { code, message, grpc_code: code, http_code: httpStatus(code) };
}

/** etcd's gateway is a gRPC client, so an oversized request gets gRPC's error message. */
export function oversized(bytes: number, bytesMax: number): EtcdError {
  const text = `grpc: received message larger than max (${bytes} vs. ${bytesMax})`;
  return new EtcdError(Code.RESOURCE_EXHAUSTED, text);
}
