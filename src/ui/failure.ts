/** The errors of the member's responses, and what the web UI says about any error. */

/** The gRPC status codes that the web UI tells apart. */
export const Code = { NOT_FOUND: 5, DENIED: 7, OUT_OF_RANGE: 11, UNAUTHENTICATED: 16 } as const;

export const NOT_FOR_LEARNER = 'rpc not supported for learner';

/** The codes that leave open whether a write was applied. 0 is a proxy's error, without a code. */
const UNCERTAIN: readonly number[] = [0, 1, 2, 4, 13, 14];

/** An error response from the member, with its gRPC status code. */
export class GatewayError extends Error {
  override readonly name = 'GatewayError';
  readonly code: number;

  constructor(message: string, code: number) {
    super(message.replace(/^etcdserver: /, ''));
    this.code = code;
  }
}

export function hasCode(error: unknown, code: number): boolean {
  return error instanceof GatewayError && error.code === code;
}

/** Returns a rejection handler that turns one status code into null. */
export function nullIf(code: number): (error: unknown) => null {
  return (error) => {
    if (hasCode(error, code)) return null;
    throw error;
  };
}

export function textOfError(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  if (error.name === 'TimeoutError') return 'request timed out';
  return error.name === 'TypeError' ? 'cannot reach the member' : error.message;
}

/** Rethrows the error of a write, and adds a warning unless the member has refused the write. */
export function failWrite(error: unknown): never {
  if (error instanceof GatewayError && !UNCERTAIN.includes(error.code)) throw error;
  throw new Error(`${textOfError(error)}; the change may have been applied`);
}
