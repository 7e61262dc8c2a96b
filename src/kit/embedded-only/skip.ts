/** Makes each test runner report a running test as skipped, although an error is about to end it. */

import type { TestContext } from 'node:test';
import { type CircusTest, circusState } from './circus.ts';

/** Marks a test as skipped. It may throw the runner's own error for that. */
export type Skip = (reason: string) => void;

/** For a test whose error the kit cannot catch. Node forgives that only in a test that is to do. */
export function skipUnderNode(context: TestContext, reason: string): void {
  if (Reflect.get(context, 'error')) return;
  context.todo(reason);
  context.skip(reason);
}

/** Jest cannot skip a running test, so this changes the outcome that Jest is about to record. */
export function skipUnderJest(test: CircusTest, reason: string): void {
  if (test.errors.length > 0) return;
  process.stderr.write(`The test "${test.name}" is skipped: ${reason}\n`);
  Object.defineProperty(test, 'status', {
    configurable: true,
    get: () => 'skip',
    set: () => void test.errors.splice(0),
  });
}

interface VitestWorker {
  readonly current?: { readonly concurrent?: boolean; readonly context?: { skip: Skip } };
}

/** Skips the test that is running, for code that has no fixture. Outside a test it does nothing. */
export function skipRunningTest(reason: string): void {
  const { current }: VitestWorker = Reflect.get(globalThis, '__vitest_worker__') ?? {};
  if (!current?.concurrent) current?.context?.skip(reason);
  const test = circusState()?.currentlyRunningTest;
  if (test && !test.concurrent) skipUnderJest(test, reason);
  const context = process.getBuiltinModule('node:test').getTestContext?.();
  if (context !== undefined && 'todo' in context) skipUnderNode(context, reason);
}
