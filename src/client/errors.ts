/**
 * What a call of the client ends with when it fails. The message has etcd's own text first and then
 * what to do; `code` is the name of the gRPC code. It knows nothing of connections.
 */

import { Code, errors } from '../base/errors.ts';

export type CodeName = keyof typeof Code;

/** The other end of the connection over which an answer came. */
export interface Peer {
  readonly address: string;
  readonly localAddress: string;
  readonly isSecure: boolean;
}

export interface Failure {
  readonly code: CodeName;
  /** etcd's text, or gRPC's where no etcd has answered. */
  readonly text: string;
  /** The method, as in `KV/Put`; empty where there was none. */
  readonly method?: string;
  /** It never left this process, so nobody can have carried it out. */
  readonly isUnsent?: boolean;
  /** It changes something, and whether that has happened is not known. */
  readonly isOutcomeUnknown?: boolean;
  readonly peer?: Peer | null;
}

export class ClientError extends Error {
  override readonly name: string = 'ClientError';
  readonly code: CodeName;
  readonly text: string;
  readonly method: string;
  readonly isUnsent: boolean;
  readonly isOutcomeUnknown: boolean;
  /** Null where nobody has answered. */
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

  /** The same error text as etcd's for `known`, whichever way it came. */
  is(known: Error): boolean {
    return this.text.endsWith(known.message);
  }
}

/** History before `compactRevision` is gone, and with it what was asked for. */
export class CompactedError extends ClientError {
  override readonly name = 'CompactedError';
  readonly compactRevision: number;

  constructor(compactRevision: number) {
    super({ code: 'OUT_OF_RANGE', text: errors.compacted.message, method: 'Watch/Watch' });
    this.compactRevision = compactRevision;
  }
}

/** A lease has ended, and with it every key, lock and leadership that was bound to it. */
export class LeaseEndedError extends ClientError {
  override readonly name = 'LeaseEndedError';

  constructor(why: string) {
    super({ code: 'NOT_FOUND', text: why });
  }
}

const UNKNOWN_OUTCOME =
  'It may have been carried out or not: read before you repeat it, or pass `repeatable: true` ' +
  'where doing it twice does no harm';

const ADVICE: { readonly [code in CodeName]?: string } = {
  UNAVAILABLE: 'Is etcd running at these endpoints, and does it have a quorum?',
  DEADLINE_EXCEEDED: 'A larger `timeoutMs` waits longer',
  UNAUTHENTICATED: 'Pass `username` and `password` to `connect`',
  PERMISSION_DENIED: 'The user needs a role that permits this: `client.auth.grantPermission`',
};

const ADVICE_BY_TEXT: readonly (readonly [Error, string])[] = [
  [errors.userEmpty, 'Pass `username` and `password` to `connect`'],
  [errors.authFailed, 'Check `username` and `password`'],
  [errors.leaseNotFound, 'The lease has ended: ask for a new one with `client.lease`'],
  [errors.compacted, 'Read the present state, and go on from its revision'],
  [errors.noSpace, 'Compact, defragment, then `client.maintenance.disarm`'],
  [errors.requestTooLarge, 'Split it, or raise --max-request-bytes of the server'],
  [errors.tooManyOps, 'Split it, or raise --max-txn-ops of the server'],
];

function adviceFor(text: string): string | undefined {
  return ADVICE_BY_TEXT.find(([{ message }]) => text.endsWith(message))?.[1];
}

/** A watch is refused with a text alone, which may be wrapped; the catalogue knows its code. */
export function refusal(reason: string, method: string): ClientError {
  const known = Object.values(errors).find(({ message }) => reason.endsWith(message));
  return new ClientError({ code: codeName(known?.code), text: known?.message ?? reason, method });
}

export function codeName(code: number | undefined): CodeName {
  const found = Object.entries(Code).find(([, value]) => value === code);
  return (found?.[0] ?? 'UNKNOWN') as CodeName;
}

/** A copy of `error` with more known about it. */
export function amended(error: ClientError, changes: Partial<Failure>): ClientError {
  return new ClientError({ ...error, ...changes });
}

export function closedError(): ClientError {
  return new ClientError({ code: 'CANCELED', text: 'the client is closed' });
}

export function deadlineError(): ClientError {
  return new ClientError({ code: 'DEADLINE_EXCEEDED', text: errors.deadlineExceeded.message });
}
