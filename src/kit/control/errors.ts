/** The errors of the control API, by HTTP status. */

import { AssertionError } from '../../base/assert.ts';
import { ValueError } from '../../base/value-error.ts';
import { EmbeddedOnlyError } from '../embed/embedded-only-error.ts';
import { UnhitFaultError } from '../embed/unhit-fault-error.ts';

export const STATUSES = {
  400: 'A field, name or operation is wrong, or the member is stopped',
  401: 'The token is missing or wrong',
  403: 'The request comes from a web page',
  404: 'The object is closed or never existed',
  405: 'The path does not take this method',
  409: 'The operation failed, or would have no effect in the current state',
  413: 'The body is too large',
  422: 'The store or cluster is closed or reset, but a fault has tested nothing, so the test must fail',
  429: 'A limit is reached',
  500: 'A bug in the server',
  501: 'The operation needs the embedded server, but the members are another program. The field program can keep them embedded',
  504: 'The operation has not finished in time, and is still running',
} as const;

export class ControlError extends Error {
  readonly status: keyof typeof STATUSES;

  constructor(status: keyof typeof STATUSES, message: string) {
    super(message);
    this.status = status;
  }
}

/** Returns the response that reports an error. */
export function refusalOf(error: unknown): { status: number; json: string } {
  const status = statusOf(error);
  const { message = String(error), stack = message } = Object(error) as Partial<Error>;
  return { status, json: JSON.stringify({ error: status === 500 ? stack : message }) };
}

function statusOf(error: unknown): ControlError['status'] {
  if (error instanceof ControlError) return error.status;
  if (error instanceof ValueError) return 400;
  if (error instanceof UnhitFaultError) return 422;
  if (error instanceof EmbeddedOnlyError) return 501;
  return [AssertionError, TypeError, RangeError].some((bug) => error instanceof bug) ? 500 : 409;
}
