/**
 * The fixtures for all test runners: one member or one cluster per test, whose logs are printed if
 * the test fails.
 */

import type { EtcdClient } from '../../client/client.ts';
import { checkFields } from '../../config/check-fields.ts';
import type { WithDurations } from '../../config/duration-options.ts';
import { ValueError } from '../../config/go-text.ts';
import { orderSeedLine } from '../../config/order-seed.ts';
import { ScopedCalls } from './calls/controls.ts';
import { type ClusterOptions, type EtcdCluster, startCluster } from './cluster.ts';
import type { ServerLog } from './group/server-logs.ts';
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

/** The objects that each test of a cluster receives. */
export interface ClusterFixture {
  /** A new cluster, closed after the test. */
  readonly cluster: EtcdCluster;
  /** The same client as `cluster.client`. */
  readonly client: EtcdClient;
}

/** The options of the cluster, and those of the fixture. */
export interface ClusterFixtureOptions extends ClusterOptions, Pick<FixtureOptions, 'unhitFaults'> {
  /** The number of members. Default: 3. */
  readonly size?: number;
}

/** The function of a test. */
type Body<Given> = (fixture: Given) => Promise<void>;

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
type Arguments<Given, Settings> =
  | [body: Body<Given>, timeout?: number]
  | [options: WithDurations<Settings> & RunnerOptions, body: Body<Given>, timeout?: number];

/** Declares a test. */
type Declare<Given, Settings> = (name: string, ...given: Arguments<Given, Settings>) => void;

/**
 * A `test` function that starts a new member or cluster for each test. If the test fails, the order
 * seed and the ends of the call log and of the server's log are printed to stderr. A fault that was
 * never hit is reported as the option `unhitFaults` says.
 */
export interface EtcdTest<Given = Fixture, Settings = FixtureOptions>
  extends Declare<Given, Settings> {
  /** Declares a test that is skipped. */
  readonly skip: Declare<Given, Settings>;
  /** Declares a test with the runner's `only`. */
  readonly only: Declare<Given, Settings>;
}

/** The running member or cluster of one test. */
export interface Started<Server extends Etcd | EtcdCluster> {
  readonly etcd: Server;
  /** For a failed test: the order seed, the unhit faults and the ends of both logs. */
  logs(): string;
  /** For a test that has passed: warns or throws if one of its faults was never hit. */
  checkFaults(testName: string): void;
}

/** The runner must call `cleanUp` after the test, because `run` never ends if the test hangs. */
export type Register = (
  name: string,
  run: () => Promise<void>,
  options: RunnerOptions,
  cleanUp: () => Promise<void>,
) => void;

export function testWith(register: Register): EtcdTest {
  return testFunction(register, startLogged, (etcd) => ({ etcd, client: etcd.client }));
}

export function clusterTestWith(
  register: Register,
): EtcdTest<ClusterFixture, ClusterFixtureOptions> {
  return testFunction(register, startLoggedCluster, (cluster) => ({
    cluster,
    client: cluster.client,
  }));
}

function testFunction<Server extends Etcd | EtcdCluster, Given, Settings>(
  register: Register,
  start: (options: WithDurations<Settings>) => Promise<Started<Server>>,
  fixtureOf: (server: Server) => Given,
): EtcdTest<Given, Settings> {
  const declare =
    (preset: RunnerOptions): Declare<Given, Settings> =>
    (name, ...given) => {
      const full = typeof given[0] === 'function' ? [{}, ...given] : given;
      const [options, body, last] = full as [RunnerOptions, Body<Given>, number?];
      if (typeof body !== 'function') throw new ValueError(`test ${name} needs a function`);
      const { timeout = last, skip, only, ...etcdOptions } = options;
      const { run, cleanUp } = testCase(
        name,
        () => start(etcdOptions as WithDurations<Settings>),
        (server) => body(fixtureOf(server)),
      );
      register(name, run, { timeout, skip, only, ...preset }, cleanUp);
    };
  return Object.assign(declare({}), {
    skip: declare({ skip: true }),
    only: declare({ only: true }),
  });
}

function testCase<Server extends Etcd | EtcdCluster>(
  name: string,
  start: () => Promise<Started<Server>>,
  body: Body<Server>,
) {
  // A runner may retry a test whose first attempt still hangs.
  const unfinished = new Set<Promise<Started<Server>>>();
  const finish = async (starting: Promise<Started<Server>>, hasPassed: boolean) => {
    if (!unfinished.delete(starting)) return;
    const { etcd, logs } = await starting;
    if (!hasPassed) process.stderr.write(logs());
    await etcd.close();
  };
  return {
    async run(): Promise<void> {
      const starting = start();
      unfinished.add(starting);
      let hasPassed = false;
      try {
        const { etcd, checkFaults } = await starting;
        await body(etcd);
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
export function startLogged(given: WithDurations<FixtureOptions>): Promise<Started<Etcd>> {
  return withReports(given, startEtcd);
}

/** Starts the cluster of one test. */
export function startLoggedCluster(
  given: WithDurations<ClusterFixtureOptions>,
): Promise<Started<EtcdCluster>> {
  const { size = 3, ...others } = given;
  return withReports(others, (options) => startCluster(size, options));
}

async function withReports<Server extends Etcd | EtcdCluster>(
  given: WithDurations<FixtureOptions>,
  start: (options: WithDurations<EtcdOptions>) => Promise<Server>,
): Promise<Started<Server>> {
  const { unhitFaults = 'warn', ...options } = given;
  checkFields('options', { unhitFaults }, { unhitFaults: ['warn', 'fail', 'ignore'] });
  const logOptions = ['log', 'logger', ...LOG_SETTINGS] as const;
  const { keepLog = logOptions.every((name) => options[name] === undefined) } = options;
  const etcd = await start({ ...options, keepLog });
  const atStart = keepLog ? etcd.serverLog() : null;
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
    logs(): string {
      const server = atStart === null ? '' : logSince(atStart, etcd.serverLog());
      const calls = options.callLogSize === 0 ? null : etcd.callLog({ last: CALLS_MAX }).text;
      const callLog = calls === null ? '' : `The end of etcd's call log:\n${calls}`;
      // A single member usually logs nothing during a test, but one crash in a cluster takes about
      // thirty lines, which would bury the calls.
      const both = 'names' in etcd ? callLog + server : server + callLog;
      return orderSeedLine(etcd.orderSeed) + unhitText() + both;
    },
    checkFaults(testName: string): void {
      const text = unhitText();
      if (text === '') return;
      if (unhitFaults === 'fail') throw new Error(text.trimEnd());
      const advice = "Set the option unhitFaults to 'fail' to fail such a test, or to 'ignore'.";
      warn('ETCD_NODE_UNHIT_FAULT', `in the test "${testName}":\n${text}${advice}`);
    },
  };
}

/** The end of the server's log. Of the start, it has only the line that says that all is ready. */
function logSince(atStart: ServerLog, now: ServerLog): string {
  const startLines = Math.max(0, atStart.dropped + atStart.lines.length - now.dropped);
  const ready = now.lines
    .slice(0, startLines)
    .filter((line) => line.includes('ready to serve client requests'));
  const lines = [...ready.slice(-1), ...now.lines.slice(startLines)].slice(-LINES_MAX);
  return `The last lines of etcd's log:\n${lines.join('\n')}\n`;
}
