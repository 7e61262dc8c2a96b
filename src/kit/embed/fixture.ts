/** The fixture for all test runners: one member per test, whose logs are printed on failure. */

import type { EtcdClient } from '../../client/client.ts';
import type { WithDurations } from '../../config/duration-options.ts';
import { ValueError } from '../../config/go-text.ts';
import { type Etcd, startEtcd } from './member.ts';
import { type EtcdOptions, LOG_SETTINGS } from './options.ts';

/** The objects that each test receives. */
export interface Fixture {
  /** A new member, closed after the test. */
  readonly etcd: Etcd;
  /** The same client as `etcd.client`. */
  readonly client: EtcdClient;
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
  | [options: WithDurations<EtcdOptions> & RunnerOptions, body: Body, timeout?: number];

/** Declares a test. */
type Declare = (name: string, ...given: Arguments) => void;

/**
 * A `test` function that starts a new member for each test. If the test fails, the end of the
 * member's log and of its call log are printed to stderr.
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
        WithDurations<EtcdOptions> & RunnerOptions,
        Body,
        number?,
      ];
      if (typeof body !== 'function') throw new ValueError(`test ${name} needs a function`);
      const { timeout = last, skip, only, ...etcdOptions } = options;
      const { run, cleanUp } = testCase(etcdOptions, body);
      register(name, run, { timeout, skip, only, ...preset }, cleanUp);
    };
  return Object.assign(declare({}), {
    skip: declare({ skip: true }),
    only: declare({ only: true }),
  });
}

function testCase(options: WithDurations<EtcdOptions>, body: Body) {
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
        const { etcd } = await starting;
        await body({ etcd, client: etcd.client });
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

/** Starts a member. `logs` returns the tail of its call log, and of its server log if kept. */
export async function startLogged(options: WithDurations<EtcdOptions>) {
  const logOptions = ['log', 'logger', ...LOG_SETTINGS] as const;
  const { keepLog = logOptions.every((name) => options[name] === undefined) } = options;
  const etcd = await startEtcd({ ...options, keepLog });
  return {
    etcd,
    logs(): string {
      const lines = keepLog ? etcd.serverLog().lines.slice(-LINES_MAX) : null;
      const server = lines === null ? '' : `The last lines of etcd's log:\n${lines.join('\n')}\n`;
      if (options.callLogSize === 0) return server;
      return `${server}The end of etcd's call log:\n${etcd.callLog({ last: CALLS_MAX }).text}`;
    },
  };
}
