/** The types of the `test` functions for Jest and `node:test`. */

import type { TestContext, TestOptions } from 'node:test';
import type { Fixture, FixtureOptions } from '../fixture.ts';

/** Options that are passed on to the test runner. */
export interface RunnerOptions {
  /** The test's timeout in milliseconds. Default: the runner's timeout. */
  readonly timeout?: number | undefined;
  /** Skip the test. A string gives the reason. Default: false. */
  readonly skip?: boolean | string | undefined;
  /** Mark the test with the runner's `only`. Default: false. */
  readonly only?: boolean | undefined;
}

/** The function of a test or a hook. */
type Body<Args extends readonly unknown[]> = (...args: Args) => unknown;

/** Declares a test. The options and the timeout may be omitted. */
type Declare<Args extends readonly unknown[], Settings> = (
  name: string,
  ...rest:
    | [body: Body<Args>, timeout?: number]
    | [options: Settings & RunnerOptions, body: Body<Args>, timeout?: number]
) => void;

/**
 * Hooks that receive the fixtures. They run for each `test` and `clusterTest` of their file or
 * suite.
 */
interface FixtureHooks<Args extends readonly unknown[]> {
  /** Runs `hook` once etcd has started: after the runner's own hooks, within the test's timeout. */
  beforeEach(hook: Body<Args>): void;
  /** Runs `hook` after each test, before etcd is closed. */
  afterEach(hook: Body<Args>, timeout?: number): void;
}

/** Declares a test for each row. Its function receives the row's values, and then the fixtures. */
interface Each<Fixtures, Settings> {
  /** A row that is an array gives one argument for each element. */
  <Row extends readonly unknown[] | [unknown]>(
    rows: readonly Row[],
  ): Declare<[...Row, Fixtures], Settings>;
  /** A table row that is not an array is passed as a single argument. */
  <Row>(rows: readonly Row[]): Declare<[Row, Fixtures], Settings>;
  /** With a tagged template, each table row is passed as an object with a property per column. */
  (
    headings: TemplateStringsArray,
    ...cells: unknown[]
  ): Declare<[Record<string, unknown>, Fixtures], Settings>;
}

/** Jest's `test` with its modifiers, which can be chained as far as Jest allows. */
interface JestDeclare<Fixtures, Settings> extends Declare<[fixtures: Fixtures], Settings> {
  /** Declares a test that is skipped. */
  readonly skip: JestDeclare<Fixtures, Settings>;
  /** Declares a test with Jest's `only`. */
  readonly only: JestDeclare<Fixtures, Settings>;
  /** Declares a test that runs beside others. Jest runs no hooks for it. */
  readonly concurrent: JestDeclare<Fixtures, Settings>;
  /** Declares a test that must fail. */
  readonly failing: JestDeclare<Fixtures, Settings>;
  /** Declares a test for each row of a table. */
  readonly each: Each<Fixtures, Settings>;
}

/** Jest's `test`, with a new member or cluster for each test. */
export interface JestTest<Fixtures = Fixture, Settings = FixtureOptions>
  extends JestDeclare<Fixtures, Settings>,
    FixtureHooks<[fixtures: Fixtures]> {
  /** Declares a test that is still to be written. */
  todo(name: string): void;
}

/** Declares a `node:test` test, whose function receives the fixtures and then Node's context. */
type NodeDeclare<Fixtures, Settings> = Declare<
  [fixtures: Fixtures, context: TestContext],
  Settings & TestOptions
>;

/** The `test` of `node:test`, with a new member or cluster for each test. */
export interface NodeTest<Fixtures = Fixture, Settings = FixtureOptions>
  extends NodeDeclare<Fixtures, Settings>,
    FixtureHooks<[fixtures: Fixtures, context: TestContext]> {
  /** Declares a test that is skipped. */
  readonly skip: NodeDeclare<Fixtures, Settings>;
  /** Declares a test with the runner's `only`. */
  readonly only: NodeDeclare<Fixtures, Settings>;
  /** Declares a test whose failure does not fail the run. It needs no function. */
  readonly todo: NodeDeclare<Fixtures, Settings> & ((name: string) => void);
}
