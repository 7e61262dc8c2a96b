import { onTestFinished } from 'vitest';

/** Speeds up a test that provokes thousands of errors, most of whose cost is their stack traces. */
export function omitStackTraces(): void {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 0;
  onTestFinished(() => {
    Error.stackTraceLimit = stackTraceLimit;
  });
}
