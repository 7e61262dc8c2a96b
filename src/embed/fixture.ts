/** What test runners share: each test has an etcd of its own, whose log is shown if it fails. */

import type { EtcdClient } from '../client/client.ts';
import { ValueError } from '../config/go-text.ts';
import type { Logger } from '../log/log.ts';
import { type Etcd, startEtcd } from './member.ts';
import type { EtcdOptions } from './options.ts';

export interface Fixture {
  /** A new member, closed after the test. */
  readonly etcd: Etcd;
  readonly client: EtcdClient;
}

export type Body = (fixture: Fixture) => Promise<void>;

/** Passed on to the test runner. */
export interface RunnerOptions {
  /** In milliseconds. */
  readonly timeout?: number | undefined;
  readonly skip?: boolean | string | undefined;
  readonly only?: boolean | undefined;
}

type Arguments =
  | [body: Body, timeout?: number]
  | [options: EtcdOptions & RunnerOptions, body: Body, timeout?: number];

type Declare = (name: string, ...given: Arguments) => void;

/** `test('name', options?, async ({ etcd, client }) => …, timeout?)`. */
export interface EtcdTest extends Declare {
  readonly skip: Declare;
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
      const [options, body, last] = full as [EtcdOptions & RunnerOptions, Body, number?];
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

function testCase(options: EtcdOptions, body: Body) {
  // A runner may retry a test whose first attempt still hangs.
  const unfinished = new Set<ReturnType<typeof startLogged>>();
  const finish = async (starting: ReturnType<typeof startLogged>, hasPassed: boolean) => {
    if (!unfinished.delete(starting)) return;
    const { etcd, showLog } = await starting;
    if (!hasPassed) showLog();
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

/** Keeps the last lines of the log, unless they go elsewhere. */
export async function startLogged(options: EtcdOptions) {
  let lines: string[] = [];
  const note = (level: string) => (fields: object, msg: string) => {
    const text = JSON.stringify(fields, (_, value) =>
      typeof value === 'bigint' ? String(value) : value,
    );
    lines.push(`${level} ${msg} ${text}\n`);
    if (lines.length > 2 * LINES_MAX) lines = lines.slice(-LINES_MAX);
  };
  const logger: Logger = {
    debug: () => undefined,
    info: note('info'),
    warn: note('warn'),
    error: note('error'),
    fatal: note('fatal'),
    isLevelEnabled: (level) => level !== 'debug' && level !== 'trace',
  };
  const isOwn = options.log === undefined && options.logger === undefined;
  const etcd = await startEtcd(isOwn ? { ...options, logger } : options);
  return {
    etcd,
    showLog(): void {
      if (lines.length === 0) return;
      process.stderr.write(`The last lines of etcd's log:\n${lines.slice(-LINES_MAX).join('')}`);
    },
  };
}
