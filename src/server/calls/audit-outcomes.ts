/** Derives the audited outcome of a request from its error or from its stream's responses. */

import { Code, codeOf, EtcdError, errors } from '../../base/errors.ts';
import { contiguous, type Message } from '../../base/message.ts';
import {
  decodeLeaseKeepAliveResponse,
  decodeWatchRequest,
  decodeWatchResponse,
} from '../../codec/gen/etcdserverpb.ts';
import { Lease, Watch } from '../../codec/gen/methods.ts';
import { DecodeError, decode } from '../../codec/wire.ts';
import type { StreamMethod } from './rpc.ts';

export interface Outcome {
  readonly code: Code;
  /** The error message, if it is a fixed one from `errors`. Others may quote the request. */
  readonly error?: string;
  readonly watchId?: number;
}

export const OK: Outcome = { code: Code.OK };
const CATALOGUE = new Map(Object.values(errors).map((error) => [error.message, error]));

/** Returns the outcome to log for a request that ended with `error`, which is `null` on success. */
export function outcomeOf(error: unknown): Outcome {
  const code = codeOf(error);
  return error instanceof EtcdError && CATALOGUE.has(error.message)
    ? { code, error: error.message }
    : { code };
}

interface StreamProtocol {
  /** Whether this request gets a response that gives its outcome. Responses come in order. */
  awaitsResponse(request: Uint8Array): boolean;
  /**
   * Returns the outcome that a response reports, or `null` if there is nothing to log. `isReply` is
   * true if the outcome belongs to the oldest request that still awaits a response.
   */
  read(response: Message): { readonly isReply: boolean; readonly outcome: Outcome } | null;
}

const ACCEPTED = { isReply: true, outcome: OK };
const ANY_STREAM: StreamProtocol = { awaitsResponse: () => true, read: () => ACCEPTED };

const KEEP_ALIVE: StreamProtocol = {
  awaitsResponse: () => true,
  read(response) {
    if (decode(decodeLeaseKeepAliveResponse, contiguous(response)).ttl > 0) return ACCEPTED;
    return { isReply: true, outcome: outcomeOf(errors.leaseNotFound) };
  },
};

/** A watch response longer than this is assumed to hold only events, and is not decoded. */
const CONTROL_BYTES_MAX = 512;

const WATCH: StreamProtocol = {
  awaitsResponse(request) {
    try {
      return decode(decodeWatchRequest, request).requestUnion?.case === 'createRequest';
    } catch (error) {
      // A malformed request fails the stream, and that error becomes its outcome.
      if (error instanceof DecodeError) return true;
      throw error;
    }
  },
  read(response) {
    if (response.length > CONTROL_BYTES_MAX) return null;
    const { created, canceled, cancelReason, compactRevision, watchId } = decode(
      decodeWatchResponse,
      contiguous(response),
    );
    if (created)
      return { isReply: true, outcome: canceled ? refusal(cancelReason) : { ...OK, watchId } };
    const reason = compactRevision > 0 ? errors.compacted.message : cancelReason;
    return reason === '' ? null : { isReply: false, outcome: { ...refusal(reason), watchId } };
  },
};

/** Parses a watch's cancel reason, which is an error message or a formatted gRPC status. */
function refusal(reason: string): Outcome {
  const error = CATALOGUE.get(reason.replace(/^rpc error: .*? desc = /, ''));
  return error === undefined ? { code: Code.INVALID_ARGUMENT } : outcomeOf(error);
}

export function protocolOf({ path }: StreamMethod): StreamProtocol {
  if (path === Watch.Watch.path) return WATCH;
  return path === Lease.LeaseKeepAlive.path ? KEEP_ALIVE : ANY_STREAM;
}
