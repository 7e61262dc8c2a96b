/** The fixture for all test runners: one member per test, whose logs are printed on failure. */

import type { EtcdClient } from '../../client/client.ts';
import { checkFields } from '../../config/check-fields.ts';
import type { WithDurations } from '../../config/duration-options.ts';
import { ValueError } from '../../config/go-text.ts';
import { orderSeedLine } from '../../config/order-seed.ts';
import { ScopedCalls } from './calls/controls.ts';
import { type Etcd, startEtcd } from './member.ts';
import { type EtcdOptions, LOG_SETTINGS } from './options.ts';
import { warn } from './warnings.ts';

/** The objects that each test receives. */
export interface Fixture {
  /** A new member, closed after the test. */
  readonly etcd: Etcd;
  /** The same client as `etcd.client`. */
  readonly client: EtcdClient;
}

/** The options of the member, and those of the fixture. */
export interface FixtureOptions extends EtcdOptions {
  /**
   * What happens if a test passes although one of its faults or holds affected nothing. `warn`
   * emits a process warning with the code `ETCD_NODE_UNHIT_FAULT`, and `fail` fails the test. Both
   * name the calls that came close. Default: `warn`.
   */
  readonly unhitFaults?: 'warn' | 'fail' | 'ignore';
}

/** The function of a test. */
type Body = (fixture: Fixture) => Promise<void>;

/** Options that are passed on to the test runner. */
interface RunnerOptions {
  /** The test's timeout in milliseconds. Default: the runner's timeout. */
  readonly timeout?: number | undefined;
  /** Skip the test. A string gives the reason. Default: false. */
  readonly skip?: boolean | string | undefined;
  /** Mark the test with the runner's `only`. Default: false. */
  readonly only?: boolean | undefined;
}

/** The arguments after a test's name. The options and the timeout may be omitted. */
type Arguments =
  | [body: Body, timeout?: number]
  | [options: WithDurations<FixtureOptions> & RunnerOptions, body: Body, timeout?: number];

/** Declares a test. */
type Declare = (name: string, ...given: Arguments) => void;

/**
 * A `test` function that starts a new member for each test. If the test fails, the end of the
 * member's log and of its call log are printed to stderr. A fault that was never hit is reported as
 * the option `unhitFaults` says.
 */
export interface EtcdTest extends Declare {
  /** Declares a test that is skipped. */
  readonly skip: Declare;
  /** Declares a test with the runner's `only`. */
  readonly only: Declare;
}

/** The runner must call `cleanUp` after the test, because `run` never ends if the test hangs. */
type Register = (
  name: string,
  run: () => Promise<void>,
  options: RunnerOptions,
  cleanUp: () => Promise<void>,
) => void;

export function testWith(register: Register): EtcdTest {
  const declare =
    (preset: RunnerOptions): Declare =>
    (name, ...given) => {
      const full = typeof given[0] === 'function' ? [{}, ...given] : given;
      const [options, body, last] = full as [
        WithDurations<FixtureOptions> & RunnerOptions,
        Body,
        number?,
      ];
      if (typeof body !== 'function') throw new ValueError(`test ${name} needs a function`);
      const { timeout = last, skip, only, ...etcdOptions } = options;
      const { run, cleanUp } = testCase(name, etcdOptions, body);
      register(name, run, { timeout, skip, only, ...preset }, cleanUp);
    };
  return Object.assign(declare({}), {
    skip: declare({ skip: true }),
    only: declare({ only: true }),
  });
}

function testCase(name: string, options: WithDurations<FixtureOptions>, body: Body) {
  // A runner may retry a test whose first attempt still hangs.
  const unfinished = new Set<ReturnType<typeof startLogged>>();
  const finish = async (starting: ReturnType<typeof startLogged>, hasPassed: boolean) => {
    if (!unfinished.delete(starting)) return;
    const { etcd, logs } = await starting;
    if (!hasPassed) process.stderr.write(logs());
    await etcd.close();
  };
  return {
    async run(): Promise<void> {
      const starting = startLogged(options);
      unfinished.add(starting);
      let hasPassed = false;
      try {
        const { etcd, checkFaults } = await starting;
        await body({ etcd, client: etcd.client });
        // A test that has timed out is already reported.
        if (unfinished.has(starting)) checkFaults(name);
        hasPassed = true;
      } finally {
        await finish(starting, hasPassed);
      }
    },
    async cleanUp(): Promise<void> {
      for (const starting of unfinished) await finish(starting, false);
    },
  };
}

const LINES_MAX = 200;
const CALLS_MAX = 50;

/** Starts the member of one test. */
export async function startLogged(given: WithDurations<FixtureOptions>) {
  const { unhitFaults = 'warn', ...options } = given;
  checkFields('options', { unhitFaults }, { unhitFaults: ['warn', 'fail', 'ignore'] });
  const logOptions = ['log', 'logger', ...LOG_SETTINGS] as const;
  const { keepLog = logOptions.every((name) => options[name] === undefined) } = options;
  const etcd = await startEtcd({ ...options, keepLog });
  const unhitText = (): string =>
    (unhitFaults === 'ignore' ? [] : ScopedCalls.unhitFaultsOf(etcd))
      .flatMap(({ text, nearMisses }) => [
        `The fault ${text} was never hit, so it tested nothing.`,
        ...(nearMisses.length === 0 ? [] : ['These calls came close:']),
        ...nearMisses.map((line) => `  ${line}`),
      ])
      .map((line) => `${line}\n`)
      .join('');
  return {
    etcd,
    /** For a failed test: the ends of both logs, the unhit faults and the order seed. */
    logs(): string {
      const lines = keepLog ? etcd.serverLog().lines.slice(-LINES_MAX) : null;
      const server = lines === null ? '' : `The last lines of etcd's log:\n${lines.join('\n')}\n`;
      const calls = options.callLogSize === 0 ? null : etcd.callLog({ last: CALLS_MAX }).text;
      const callLog = calls === null ? '' : `The end of etcd's call log:\n${calls}`;
      return server + callLog + unhitText() + orderSeedLine(etcd.orderSeed);
    },
    /** For a test that has passed: warns or throws if one of its faults was never hit. */
    checkFaults(testName: string): void {
      const text = unhitText();
      if (text === '') return;
      if (unhitFaults === 'fail') throw new Error(text.trimEnd());
      const advice = "Set the option unhitFaults to 'fail' to fail such a test, or to 'ignore'.";
      warn('ETCD_NODE_UNHIT_FAULT', `in the test "${testName}":\n${text}${advice}`);
    },
  };
}
