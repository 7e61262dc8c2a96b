/**
 * The client's error types. A message starts with etcd's own text, followed by advice if there is
 * any. `code` is the name of the gRPC status code.
 */

import { Code, errors } from '../base/errors.ts';
import { checkCalls, ONE_ARGUMENT } from './arguments.ts';

/** The name of a gRPC status code, such as `'UNAVAILABLE'` or `'DEADLINE_EXCEEDED'`. */
export type CodeName = keyof typeof Code;

/** The connection that a call used: its remote and local addresses, and whether it has TLS. */
export interface Peer {
  /** The remote address, as `host:port`. */
  readonly address: string;
  /** The local address, as `host:port`. */
  readonly localAddress: string;
  /** Whether the connection uses TLS. */
  readonly isSecure: boolean;
}

interface Failure {
  readonly code: CodeName;
  /** The server's error text, or the transport's if the server did not respond. */
  readonly text: string;
  /** The RPC, such as `KV/Put`. Empty if the error does not come from an RPC. */
  readonly method?: string;
  /** The request was not sent, or its HTTP/2 stream was refused, so it was not executed. */
  readonly isUnsent?: boolean;
  /** The request was a write that may or may not have been applied. */
  readonly isOutcomeUnknown?: boolean;
  readonly peer?: Peer | null;
}

/**
 * The errors that etcd can return, by name. The client rejects with a `ClientError`, never with
 * these objects themselves, so compare with `error.is(etcdErrors.leaseNotFound)`.
 */
export const etcdErrors: { readonly [Name in keyof typeof errors]: Error } = errors;

/**
 * A call failed, because the server refused it, could not be reached or did not respond in time.
 *
 * @example
 * ```ts
 * import { ClientError, etcdErrors } from 'etcd-node';
 *
 * try {
 *   await client.put('jobs/1', 'running', { lease: 42n });
 * } catch (error) {
 *   if (!(error instanceof ClientError && error.is(etcdErrors.leaseNotFound))) throw error;
 *   console.log('the lease has expired');
 * }
 * ```
 */
export class ClientError extends Error {
  override readonly name: string = 'ClientError';
  /** The name of the gRPC status code, such as `UNAVAILABLE`. */
  readonly code: CodeName;
  /** The server's or transport's text, without the advice that `message` adds. */
  readonly text: string;
  /** The RPC that failed, such as `KV/Put`. Empty if the error does not come from an RPC. */
  readonly method: string;
  /** The request was not sent, or its HTTP/2 stream was refused, so it was not applied. */
  readonly isUnsent: boolean;
  /** The request was a write that may or may not have been applied. */
  readonly isOutcomeUnknown: boolean;
  /** The connection that the call used, or null if there was none. */
  readonly peer: Peer | null;

  constructor(failure: Failure) {
    const { code, text, method = '', isUnsent = false, isOutcomeUnknown = false } = failure;
    const advice = isOutcomeUnknown ? UNKNOWN_OUTCOME : (adviceFor(text) ?? ADVICE[code]);
    const where = method === '' ? code : `${code} in ${method}`;
    super(`${text} (${where})${advice === undefined ? '' : `. ${advice}`}`);
    this.code = code;
    this.text = text;
    this.method = method;
    this.isUnsent = isUnsent;
    this.isOutcomeUnknown = isOutcomeUnknown;
    this.peer = failure.peer ?? null;
  }

  /** Whether this is the given entry of `etcdErrors`. */
  is(known: Error): boolean {
    return this.text.endsWith(known.message);
  }
}

checkCalls('error.', ClientError.prototype, { is: ONE_ARGUMENT });

/** The revision that a read or watch needs has been compacted. */
export class CompactedError extends ClientError {
  override readonly name = 'CompactedError';
  /** The oldest available revision. etcd reports it only to watches; otherwise it is 0. */
  readonly compactRevision: number;

  constructor(compactRevision: number, failure?: Failure) {
    super(
      failure ?? { code: 'OUT_OF_RANGE', text: errors.compacted.message, method: 'Watch/Watch' },
    );
    this.compactRevision = compactRevision;
  }
}

/** A watch reconnected to a store with a lower revision or another history, as after a restore. */
export class RevisionRollbackError extends ClientError {
  override readonly name = 'RevisionRollbackError';
  /** The store's current revision. */
  readonly revision: number;

  constructor(seen: number, revision: number) {
    const what =
      revision < seen
        ? `the store went back from revision ${seen} to ${revision}`
        : `the store was replaced after revision ${seen}`;
    const text = `${what}; read the keys again`;
    super({ code: 'OUT_OF_RANGE', text, method: 'Watch/Watch' });
    this.revision = revision;
  }
}

/** A lease expired or was revoked, or a lock or leadership was lost or released. */
export class LeaseEndedError extends ClientError {
  override readonly name = 'LeaseEndedError';

  constructor(why: string) {
    super({ code: 'NOT_FOUND', text: why });
  }
}

const UNKNOWN_OUTCOME =
  'The request may or may not have been applied: check before retrying, or pass ' +
  '`repeatable: true` if it is idempotent';

const ADVICE: { readonly [code in CodeName]?: string } = {
  UNAVAILABLE: 'Is etcd running at these endpoints, and does it have a quorum?',
  DEADLINE_EXCEEDED: 'A larger `timeoutMs` waits longer',
  UNAUTHENTICATED: 'Pass `username` and `password` to `connect`',
  PERMISSION_DENIED: 'The user needs a role that permits this: `client.auth.grantPermission`',
};

const ADVICE_BY_TEXT: readonly (readonly [Error, string])[] = [
  [errors.userEmpty, 'Pass `username` and `password` to `connect`'],
  [errors.authFailed, 'Check `username` and `password`'],
  [
    errors.leaseNotFound,
    'The lease has expired or was revoked: grant a new one with `client.lease`',
  ],
  [errors.compacted, 'Read the current state and continue from its revision'],
  [errors.noSpace, 'Compact, defragment, then `client.maintenance.disarm`'],
  [errors.requestTooLarge, 'Split it, or raise --max-request-bytes of the server'],
  [errors.tooManyOps, 'Split it, or raise --max-txn-ops of the server'],
];

function adviceFor(text: string): string | undefined {
  return ADVICE_BY_TEXT.find(([{ message }]) => text.endsWith(message))?.[1];
}

/**
 * Builds an error from a watch's cancel reason. The reason is only text, so the status code is
 * found by matching it against etcd's error messages.
 */
export function errorFromCancelReason(reason: string, method: string): ClientError {
  const known = Object.values(errors).find(({ message }) => reason.endsWith(message));
  const code = reason.includes('code = Unavailable') ? 'UNAVAILABLE' : codeName(known?.code);
  return new ClientError({ code, text: known?.message ?? reason, method });
}

export function codeName(code: number | undefined): CodeName {
  const found = Object.entries(Code).find(([, value]) => value === code);
  return (found?.[0] ?? 'UNKNOWN') as CodeName;
}

/** Returns a copy of `error` with `changes`. etcd's compaction error becomes a `CompactedError`. */
export function amended(error: ClientError, changes: Partial<Failure>): ClientError {
  const failure = { ...error, ...changes };
  return error.is(errors.compacted) ? new CompactedError(0, failure) : new ClientError(failure);
}

export function closedError(): ClientError {
  return new ClientError({ code: 'CANCELED', text: 'the client is closed' });
}

/** Returns the error for an invalid `tls` option, which retrying cannot fix. */
export function tlsOptionError(text: string): ClientError {
  return new ClientError({ code: 'INVALID_ARGUMENT', text, isUnsent: true });
}

export function isTlsOptionError({ code, isUnsent }: ClientError): boolean {
  return code === 'INVALID_ARGUMENT' && isUnsent;
}

export function deadlineError(): ClientError {
  return new ClientError({ code: 'DEADLINE_EXCEEDED', text: errors.deadlineExceeded.message });
}

/** Whether a read or watch failed because its revision is compacted or in the future. */
export function lacksRevision(error: unknown): boolean {
  return (
    error instanceof CompactedError || (error instanceof ClientError && error.is(errors.futureRev))
  );
}

/** Ignores a `ClientError` and rethrows anything else. Used for best-effort calls. */
export function expectClientError(error: unknown): void {
  if (!(error instanceof ClientError)) throw error;
}
