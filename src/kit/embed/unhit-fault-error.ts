/** The error with which the kit fails a test that has passed without meeting one of its faults. */

/**
 * A fault has tested nothing. `close` and `reset` reject with it once they have done their work, and
 * the fixtures fail the test with it. The message names each such fault, and the reason.
 */
export class UnhitFaultError extends Error {
  override readonly name = 'UnhitFaultError';
}
