/** The retry policy: which requests and errors allow a retry, and which outcomes are unknown. */

import { Code, errors } from '../../base/errors.ts';
import type { Random } from '../../base/ports.ts';
import {
  AlarmAction,
  decodeAlarmRequest,
  decodeLeaseGrantRequest,
} from '../../codec/gen/etcdserverpb.ts';
import { decode } from '../../codec/wire.ts';
import { ClientError } from '../errors.ts';
import { unaryMethods } from '../rpc.ts';

const BACKOFF_MS_MIN = 25;
const BACKOFF_MS_MAX = 500;

/** Exponential backoff, with jitter so that clients do not all reconnect at the same time. */
export function backoffMs(failures: number, random: Random): number {
  const ms = Math.min(BACKOFF_MS_MIN * 2 ** failures, BACKOFF_MS_MAX);
  return ms - random.below(ms / 5);
}

/**
 * Detects requests that are idempotent but still unsafe to retry, because the first attempt could
 * arrive after the retry has succeeded, and undo a later write.
 */
export class LateRequests {
  #choosesLeaseIds = false;

  isUnsafeToRetry(path: string, request: Uint8Array): boolean {
    switch (path) {
      case unaryMethods.alarm.path:
        return decode(decodeAlarmRequest, request).action !== AlarmAction.GET;
      case unaryMethods.leaseGrant.path: {
        // With a client-chosen ID, a late grant could recreate a revoked lease, and a late
        // revocation could revoke a newer lease with the same ID.
        const hasId = decode(decodeLeaseGrantRequest, request).id !== 0n;
        this.#choosesLeaseIds ||= hasId;
        return hasId;
      }
      case unaryMethods.leaseRevoke.path:
        return this.#choosesLeaseIds;
      default:
        return false;
    }
  }
}

/** Errors of a shutdown or election that Go's etcd and its proxy do not report as UNAVAILABLE. */
const TRANSIENT_TEXTS = [
  'stream terminated by RST_STREAM',
  'raft: stopped',
  'raft proposal dropped',
  'not a primary lessor',
  'context canceled',
  'client connection is closing',
  'Call cancelled',
  // UNAVAILABLE errors are matched by text too, because the proxy turns most codes into UNKNOWN.
  ...Object.values(errors).flatMap(({ code, message }) =>
    code === Code.UNAVAILABLE ? [message] : [],
  ),
];

/** Whether the member or connection failed rather than the request, so a retry may succeed. */
export function isTransient(error: unknown): boolean {
  if (!(error instanceof ClientError)) return false;
  return error.code === 'UNAVAILABLE' || TRANSIENT_TEXTS.some((text) => error.text.includes(text));
}

/** Whether the error leaves it unknown if a write that reached the endpoint was applied. */
export function isInconclusive(error: unknown): boolean {
  if (!(error instanceof ClientError)) return false;
  if (error.code === 'DEADLINE_EXCEEDED' || error.is(errors.deadlineExceeded)) return true;
  return error.code === 'INTERNAL' || isTransient(error);
}

/** Whether the client should prefer other endpoints after this error. */
export function isEndpointFault(error: ClientError): boolean {
  return isInconclusive(error) || error.is(errors.notSupportedForLearner);
}
