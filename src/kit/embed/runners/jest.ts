/**
 * Adds fixtures to Jest's `test`, or to a suite. Jest has no hook that follows all `afterEach`
 * hooks, so a test's etcd is closed before the next test, or at the end of its suite.
 */

import { ValueError } from '../../../base/value-error.ts';
import { type Block, type CircusTest, circusState } from './circus.ts';
import { type Callback, checkSetUp, type Declaration, readDeclaration } from './declaration.ts';
import type { Suite } from './suite.ts';
import { keepOpen, type Start, TestRun } from './test-run.ts';
import type { JestTest } from './types.ts';

/** Jest chains its modifiers in this order. */
const MODIFIERS = ['concurrent', 'only', 'skip', 'failing'] as const;
const OPTIONS = ['timeout', 'skip', 'only'];

type Modifier = (typeof MODIFIERS)[number];
type Modifiers = Partial<Record<Modifier, unknown>>;
type Register = (name: string, run: Callback, timeout?: number) => void;
type Hook = (run: () => unknown, timeout?: number) => void;

interface NativeTest extends Register, Record<Modifier, NativeTest> {
  each(...table: unknown[]): Register;
  todo(...args: unknown[]): void;
}

interface Globals
  extends Partial<Record<'beforeAll' | 'beforeEach' | 'afterEach' | 'afterAll', Hook>> {
  readonly test: NativeTest;
}

/** The latest non-concurrent test, or undefined once its etcd is closed. */
let current: TestRun | undefined;
/** The `beforeEach` hooks to run once the next test's etcd has started. */
const setUps: Callback[] = [];

export function jestTest<Fixtures, Settings>(start: Start<Fixtures>): JestTest<Fixtures, Settings> {
  const todo: Callback = (...args) => globals().test.todo(...args);
  return Object.assign(chain(start, {}), { todo, beforeEach, afterEach }) as JestTest<
    Fixtures,
    Settings
  >;
}

export function jestHooks(suite: Suite): void {
  globals().beforeEach?.(() => {
    const test = runningTest();
    if (!test) throw new ValueError("useEtcd() and useCluster() need Jest's default testRunner");
    if (test.concurrent) suite.refuseConcurrency();
    return suite.begin({
      name: test.name,
      isRunning: () => runningTest() === test,
      failure: () => test.errors.flat().find(Boolean),
    });
  });
  afterEachBody(() => suite.endBody());
  globals().afterEach?.(() => suite.check());
  globals().afterAll?.(() => suite.close());
}

function runningTest(): CircusTest | null | undefined {
  return circusState()?.currentlyRunningTest;
}

/**
 * Runs `fn` before all `afterEach` hooks of the current block's tests, and perhaps again. Jest begins
 * with the innermost block, so the hook moves to the front of each, once all have been declared.
 *
 * Safety: if the hook cannot be moved, `fn` must not run at all, or a late call would hide that.
 */
function afterEachBody(fn: () => void): void {
  globals().afterEach?.(() => hook && fn());
  const outer = circusState()?.currentDescribeBlock;
  const hook: unknown = outer?.children && outer.hooks?.pop();
  const putFirst = ({ hooks, children = [] }: Block = {}): void => {
    if (hook) hooks?.unshift(hook);
    children.forEach(putFirst);
  };
  globals().beforeAll?.(() => putFirst(outer));
}

function globals(): Globals {
  if ('test' in globalThis) return globalThis as unknown as Globals;
  throw new ValueError("etcd-node/jest needs Jest's globals: run this file with Jest");
}

function chain(start: Start, modifiers: Modifiers): object {
  const declare =
    (table?: unknown[]) =>
    (name: string, ...args: unknown[]): void => {
      const test = readDeclaration(name, args, OPTIONS);
      const native = nativeTest({ ...test.runnerOptions, ...modifiers });
      const run = modifiers.concurrent ? concurrently(start, test) : inSequence(start, test);
      const { timeout } = test.runnerOptions;
      if (table === undefined) native(name, () => run(), timeout);
      else native.each(...table)(name, run, timeout);
    };
  const result = Object.assign(declare(), { each: (...table: unknown[]) => declare(table) });
  for (const name of MODIFIERS) {
    if (!modifiers[name])
      Object.assign(result, { [name]: chain(start, { ...modifiers, [name]: true }) });
  }
  return result;
}

function nativeTest(modifiers: Modifiers): NativeTest {
  const { test } = globals();
  if (modifiers.skip) return test.skip;
  return MODIFIERS.reduce((native, name) => (modifiers[name] ? native[name] : native), test);
}

function inSequence(start: Start, test: Declaration): Callback {
  globals().beforeEach?.(closeCurrent);
  afterEachBody(() => current?.endBody());
  globals().afterAll?.(closeCurrent);
  return async (...row) => {
    await closeCurrent();
    current = new TestRun(start, test);
    await current.execute(setUps.splice(0), row);
  };
}

function closeCurrent(): Promise<void> | undefined {
  const closed = current?.close();
  current = undefined;
  return closed;
}

/** Wraps a concurrent test to close its own etcd, because Jest runs no per-test hooks for it. */
function concurrently(start: Start, test: Declaration): Callback {
  const unfinished = new Set<TestRun>();
  globals().afterAll?.(() => Promise.all([...unfinished].map((run) => run.close())));
  return async (...row) => {
    // Jest 30 loads no module once any concurrent test has ended, so load the client's now.
    await (await import('../../../client/transport/channel.ts')).loadGrpc();
    const run = new TestRun(start, test);
    unfinished.add(run);
    try {
      await run.execute([], row);
    } finally {
      unfinished.delete(run);
      await run.close();
    }
  };
}

function beforeEach(hook: Callback, timeout?: unknown): void {
  checkSetUp(hook, timeout);
  globals().beforeEach?.(() => void setUps.push(hook));
  // A test without fixtures does not consume the queued hooks, so they are discarded after it.
  globals().afterEach?.(() => void setUps.splice(0));
}

function afterEach(hook: Callback, timeout?: number): void {
  beforeEach(keepOpen);
  globals().afterEach?.(() => current?.tearDown(hook), timeout);
}
