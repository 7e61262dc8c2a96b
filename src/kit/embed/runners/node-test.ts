/** Adds fixtures to the `test` of `node:test`, or to a suite. */

import { createHook } from 'node:async_hooks';
import * as native from 'node:test';
import { compileFunction } from 'node:vm';
import { type Callback, checkSetUp, type Declaration, readDeclaration } from './declaration.ts';
import type { Suite } from './suite.ts';
import { keepOpen, type Start, TestRun } from './test-run.ts';
import type { NodeTest } from './types.ts';

const OPTIONS = [
  'concurrency',
  'expectFailure',
  'only',
  'plan',
  'signal',
  'skip',
  'tags',
  'timeout',
  'todo',
];

/** Both maps are keyed by a test's context object, which its hooks receive too. */
const runs = new WeakMap<object, TestRun>();
const setUps = new WeakMap<object, readonly Callback[]>();

export function nodeTest<Fixtures, Settings>(start: Start<Fixtures>): NodeTest<Fixtures, Settings> {
  const withPreset = (preset: native.TestOptions) =>
    function declare(name: string, ...args: unknown[]): unknown {
      const register = registerAt(callerOf(declare));
      if (args.length === 0 && (preset.todo || preset.skip)) return register(name, preset);
      const test = readDeclaration(name, args, OPTIONS);
      return register(name, { ...test.runnerOptions, ...preset }, (context) =>
        execute(start, test, context),
      );
    };
  return Object.assign(withPreset({}), {
    skip: withPreset({ skip: true }),
    only: withPreset({ only: true }),
    todo: withPreset({ todo: true }),
    beforeEach,
    afterEach,
  }) as NodeTest<Fixtures, Settings>;
}

export function nodeHooks(suite: Suite): void {
  let owner: native.TestContext | undefined;
  native.beforeEach(async (given) => {
    const context = given as native.TestContext;
    // Node aborts a test's signal when the test has ended or timed out.
    if (owner?.signal.aborted === false) {
      const isSubtest = context.fullName.startsWith(`${owner.fullName} > `);
      return isSubtest ? undefined : suite.refuseConcurrency();
    }
    owner = context;
    await suite.begin({
      name: context.name,
      isRunning: () => owner === context,
      failure: () => {
        const error: Error | null = context.error;
        return error?.cause ?? error ?? undefined;
      },
    });
    onBodyEnd(context, () => suite.endBody());
  });
  native.afterEach((context) => {
    if (context !== owner) return;
    // If this is the first hook, `onBodyEnd` has only just queued its call, which must come first.
    const verdict = Promise.resolve().then(() => suite.check());
    // Node skips the hooks that follow a failed one, so the test's last hook reports the verdict.
    verdict.catch(() => undefined);
    owner.after(() => suite.close().then(() => verdict));
  });
  native.after(() => suite.close());
}

/**
 * Calls `fn` when the test's body has passed, failed or timed out. Node runs the hooks of inner
 * suites first, and has no event for that moment. So this looks at the test's outcome before each
 * asynchronous callback, and `fn` runs before the hooks can do any I/O.
 */
function onBodyEnd(context: native.TestContext, fn: () => void): void {
  const end = (): void => {
    watcher.disable();
    context.signal.removeEventListener('abort', end);
    void Promise.resolve().then(fn);
  };
  const watcher = createHook({
    before(): void {
      if (context.passed || context.error) end();
    },
  }).enable();
  context.signal.addEventListener('abort', end);
}

async function execute(
  start: Start,
  test: Declaration,
  context: native.TestContext,
): Promise<void> {
  const run = new TestRun(start, test, context);
  runs.set(context, run);
  onBodyEnd(context, () => run.endBody());
  const close = (): Promise<void> => run.close(context.error);
  // etcd must close after the test's own `after` hooks, which run in the order of registration. So
  // `close` is registered only once the test has finished or timed out.
  const closeLast = (): void => context.after(close);
  context.signal.addEventListener('abort', closeLast);
  try {
    await run.execute(setUps.get(context) ?? []);
  } finally {
    closeLast();
    // If an earlier hook throws, Node skips the `close` hook but still aborts the signal.
    context.signal.addEventListener('abort', close);
  }
}

function beforeEach(hook: Callback, timeout?: unknown): void {
  checkSetUp(hook, timeout);
  native.beforeEach((context) => void setUps.set(context, [...(setUps.get(context) ?? []), hook]));
}

function afterEach(hook: Callback, timeout?: number): void {
  beforeEach(keepOpen);
  native.afterEach((context) => runs.get(context)?.tearDown(hook), { timeout });
}

/** Returns a `test` that appears to be called from `site`, which Node reports as its location. */
function registerAt(site: NodeJS.CallSite | undefined): typeof native.test {
  const filename = site?.getFileName();
  if (!site || !filename) return native.test;
  const prefix = 'return (...args) => ';
  return compileFunction(`${prefix}test(...args)`, ['test'], {
    filename,
    lineOffset: (site.getLineNumber() ?? 1) - 1,
    columnOffset: (site.getColumnNumber() ?? 1) - 1 - prefix.length,
  })(native.test);
}

function callerOf(callee: (name: string) => unknown): NodeJS.CallSite | undefined {
  const { prepareStackTrace } = Error;
  // Under --frozen-intrinsics, `prepareStackTrace` is read-only, so the caller stays unknown.
  if (!Reflect.set(Error, 'prepareStackTrace', (_: Error, sites: unknown) => sites))
    return undefined;
  try {
    const trace: { stack?: NodeJS.CallSite[] } = {};
    Error.captureStackTrace(trace, callee);
    return trace.stack?.[0];
  } finally {
    Error.prepareStackTrace = prepareStackTrace;
  }
}
