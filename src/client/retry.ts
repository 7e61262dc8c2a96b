/** Which requests and failures allow a retry, and what a failure says about a call's outcome. */

import { Code, errors } from '../base/errors.ts';
import type { Random } from '../base/ports.ts';
import {
  AlarmAction,
  decodeAlarmRequest,
  decodeLeaseGrantRequest,
} from '../codec/gen/etcdserverpb.ts';
import { decode } from '../codec/wire.ts';
import { ClientError } from './errors.ts';
import { unaryMethods } from './rpc.ts';

const BACKOFF_MS_MIN = 25;
const BACKOFF_MS_MAX = 500;

/** Exponential, with jitter so that clients do not return to a restarted member all at once. */
export function backoffMs(failures: number, random: Random): number {
  const ms = Math.min(BACKOFF_MS_MIN * 2 ** failures, BACKOFF_MS_MAX);
  return ms - random.below(ms / 5);
}

/** Finds the requests of idempotent methods that would undo a later one if they arrived late. */
export class LateRequests {
  #choosesLeaseIds = false;

  areHarmful(path: string, request: Uint8Array): boolean {
    switch (path) {
      case unaryMethods.alarm.path:
        return decode(decodeAlarmRequest, request).action !== AlarmAction.GET;
      case unaryMethods.leaseGrant.path: {
        // It would bring back a revoked lease, and a revocation would hit the next one of that id.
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

/** Go's etcd and its proxy report these without UNAVAILABLE during shutdown or an election. */
const TRANSIENT_TEXTS = [
  'stream terminated by RST_STREAM',
  'raft: stopped',
  'raft proposal dropped',
  'not a primary lessor',
  'context canceled',
  'client connection is closing',
  'Call cancelled',
  // The proxy turns the code of most errors into UNKNOWN.
  ...Object.values(errors).flatMap(({ code, message }) =>
    code === Code.UNAVAILABLE ? [message] : [],
  ),
];

/** The member or the connection failed, not the request: another attempt may succeed. */
export function isTransient(error: unknown): boolean {
  if (!(error instanceof ClientError)) return false;
  return error.code === 'UNAVAILABLE' || TRANSIENT_TEXTS.some((text) => error.text.includes(text));
}

/** The endpoint gave no verdict, so a write that reached it may or may not have been applied. */
export function isInconclusive(error: unknown): boolean {
  if (!(error instanceof ClientError)) return false;
  if (error.code === 'DEADLINE_EXCEEDED' || error.is(errors.deadlineExceeded)) return true;
  return error.code === 'INTERNAL' || isTransient(error);
}

/** Other endpoints should be preferred after this error. */
export function isEndpointFault(error: ClientError): boolean {
  return isInconclusive(error) || error.is(errors.notSupportedForLearner);
}
