/** Reads the arguments with which a test or a hook is declared. */

import { ValueError } from '../../../base/value-error.ts';
import type { RunnerOptions } from './types.ts';

export type Callback = (...args: unknown[]) => unknown;

export interface Declaration {
  readonly name: string;
  readonly body: Callback;
  readonly runnerOptions: RunnerOptions;
  readonly etcdOptions: object;
  /** The stack of this error leads to the line that declares the test. */
  readonly origin: Error;
}

/** Reads `[options,] body[, timeout]`. `runnerNames` are the options that the runner has. */
export function readDeclaration(
  name: string,
  args: readonly unknown[],
  runnerNames: readonly string[],
): Declaration {
  const [options, body, timeout] = typeof args[0] === 'function' ? [{}, ...args] : args;
  if (typeof body !== 'function') throw new ValueError(`test ${name} needs a function`);
  if (timeout instanceof Object) {
    throw new ValueError(`the options of test ${name} must come before its function`);
  }
  const { runnerOptions, etcdOptions } = splitOptions(options as object, runnerNames);
  runnerOptions['timeout'] ??= timeout;
  return { name, body: body as Callback, runnerOptions, etcdOptions, origin: new Error() };
}

/** Every option that the runner does not have goes to etcd, which refuses unknown ones. */
export function splitOptions(
  options: object,
  runnerNames: readonly string[],
): Record<'runnerOptions' | 'etcdOptions', Record<string, unknown>> {
  const entries = Object.entries(options);
  return {
    runnerOptions: Object.fromEntries(entries.filter(([name]) => runnerNames.includes(name))),
    etcdOptions: Object.fromEntries(entries.filter(([name]) => !runnerNames.includes(name))),
  };
}

export function checkSetUp(hook: unknown, timeout: unknown): void {
  if (typeof hook === 'function' && timeout === undefined) return;
  throw new ValueError("beforeEach() takes only a function, which shares the test's timeout");
}

/** Runs a fixture step. An error gets `origin`'s stack appended, to point to the user's test. */
export async function attributedTo<T>(
  origin: Error | undefined,
  step: () => T | Promise<T>,
): Promise<T> {
  try {
    return await step();
  } catch (error) {
    if (Error.isError(error)) error.stack += origin?.stack?.replace(/.*/, '') ?? '';
    throw error;
  }
}
