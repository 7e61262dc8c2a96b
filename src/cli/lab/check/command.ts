/** `lab patroni check`: runs the failures that matter for a patroni.yml, and then its advice. */

import { setMaxListeners } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { parse, resolve } from 'node:path';
import { errorMessage } from '../../../base/errors.ts';
import type { Call, Command } from '../../commands/command.ts';
import { valueAt } from '../config/directory.ts';
import { isOn } from '../config/features.ts';
import {
  checkOptions,
  flag,
  LAB_FLAGS,
  namesOf,
  optionsOf,
  type Settings,
} from '../config/options.ts';
import { readConfig } from '../config/user-config.ts';
import { exitWith, OUT_FLAG, removeLogs, untilEnded } from '../scenario/reporting.ts';
import { EXIT_CODES, junitOf } from '../scenario/result.ts';
import type { Options } from '../scenario/scenario.ts';
import { checkName } from '../scenario/source.ts';
import { type Advice, curedBy, jobFor, planAdvice } from './advice.ts';
import { failuresOf } from './failures.ts';
import { pageOf } from './page.ts';
import { overallStatusOf, type Report, textOf } from './report.ts';
import { Runner } from './runner.ts';
import type { Trial } from './trial.ts';

/** A lab mostly waits for Patroni's timeouts. */
const LABS_PER_CORE = 3;
const LABS_MAX = 12;

const FLAGS = [
  ...LAB_FLAGS.filter(({ name }) => !/^(config|sync|failsafe|spread-ports|members)$/.test(name)),
  flag('members', 'uint', '1', 'number of etcd members; with --sites the default is 3'),
];

export const checkCommand: Command = {
  use: 'check <patroni.yml>',
  short: 'Find out which failures a configuration survives, and what to change',
  long: `Runs a switchover, crashes, hangs, a partition and an outage of etcd against your settings,
and with --sites the loss of each site. For each bad result it proposes a change, and runs that
failure again with it. It does not change your file or contact the hosts in it.

Exit code 0: every failure was survived. 1: one was not. 2: the lab could not run or judge one.`,
  needsFullName: true,
  usageExitCode: EXIT_CODES.error,
  flags: [
    ...FLAGS,
    flag('only', 'string', '', 'run only these failures, separated by commas'),
    flag('advice', 'bool', 'true', 'propose and run changes for bad results'),
    flag('parallel', 'uint', '0', 'the most labs at a time; 0 means three for each core'),
    OUT_FLAG,
  ],
  run: (call) => exitWith(checkAndReport(call)),
};

/** What the runs fill in. */
interface Progress {
  readonly failures: Trial[];
  readonly advice: Advice[];
  readonly notTested: string[];
}

async function checkAndReport(call: Call): Promise<Report['status']> {
  const [name, ...more] = call.args;
  if (name === undefined || more.length > 0) throw new Error('check takes one patroni.yml');
  const base = resolve(call.flag('out'), `${parse(name).name}-check`);
  const [startedAt, startMs] = [new Date().toISOString(), performance.now()];
  const progress: Progress = { failures: [], advice: [], notTested: [] };
  const write = (error: string | null): Report => {
    const { failures, advice, notTested } = progress;
    const report: Report = {
      ...{ name, status: overallStatusOf(failures, error), error, startedAt },
      durationMs: Math.round(performance.now() - startMs),
      lab: failures.find(({ lab }) => lab !== null)?.lab ?? null,
      notTested,
      failures,
      advice: advice.map((one) => ({ recommendedFor: curedBy(one), ...one })),
    };
    const broken = error === null ? [] : [{ ...report, checks: [] }];
    writeFileSync(`${base}.xml`, junitOf(...broken, ...failures));
    writeFileSync(`${base}.json`, `${JSON.stringify(report)}\n`);
    writeFileSync(`${base}.html`, pageOf(report));
    return report;
  };
  // Safety: however this process exits, the results of an earlier check do not stand for this one.
  mkdirSync(call.flag('out'), { recursive: true });
  write('the check did not finish');
  removeLogs(base);
  const work = untilEnded((signal) => check(call, name, base, progress, signal));
  const report = write(await work.then(() => null, errorMessage));
  if (report.error !== null) throw new Error(report.error);
  call.out(`\n${textOf(report)}Results: ${base}.html, .json and .xml\nLogs: ${base}.*.log\n`);
  return report.status;
}

async function check(call: Call, path: string, base: string, into: Progress, signal: AbortSignal) {
  if (call.isGiven('dir')) throw new Error('check uses temporary labs, and takes no --dir');
  const file = readConfig(path);
  const options = optionsFor(call, path, file);
  const dcs = (key: string): unknown => valueAt(file, `bootstrap.dcs.${key}`);
  const isStrict = isOn(dcs('synchronous_mode')) && isOn(dcs('synchronous_mode_strict'));
  const all = failuresOf(namesOf(options), isStrict);
  const names = all.map(({ name }) => name);
  const only = call.isGiven('only') ? call.flag('only').split(',') : names;
  for (const name of only) checkName('failure', name, names);
  into.notTested.push(
    ...notTested(
      options,
      names.filter((name) => !only.includes(name)),
    ),
  );

  setMaxListeners(0, signal);
  const wanted = Number(call.flag('parallel')) || LABS_PER_CORE * availableParallelism();
  const trialMs = 1000 * ((Number(dcs('ttl')) || 30) + 4 * (Number(dcs('loop_wait')) || 10) + 20);
  const parallel = Math.min(wanted, LABS_MAX);
  const runner = new Runner({ base, parallel, trialMs, print: call.out, signal });
  const chosen = all.filter(({ name }) => only.includes(name));
  const later = call.isSet('advice') ? ' Testing any advice takes about as long again.' : '';
  call.out(`Checking ${path}.${later}\n`);
  await runner.run(
    chosen.map((failure) => jobFor(into.failures, { options, failure, label: failure.name })),
  );
  if (into.failures.every(({ record }) => record === null)) {
    throw new Error(into.failures[0]?.error ?? 'no lab started');
  }
  if (!call.isSet('advice')) return;
  const { advice, jobs } = planAdvice(into.failures, file, options);
  if (advice.length === 0) return;
  into.advice.push(...advice);
  into.notTested.push(
    'The changes in combination, or under other failures. Check the edited file.',
  );
  call.out('Running the bad results again with changes.\n');
  await runner.run(jobs);
}

function optionsFor(call: Call, config: string, file: Settings): Options {
  if (isOn(valueAt(file, 'tags.nofailover')) || valueAt(file, 'tags.failover_priority') === 0) {
    throw new Error(`the tags in ${config} forbid a promotion: check the file of another node`);
  }
  const given = optionsOf(call, FLAGS);
  // A layout names all nodes and members.
  const count = (name: RegExp): number => given.sites?.match(name)?.length ?? 3;
  const options = {
    nodes: count(/[=,]pg\d/g),
    members: given.sites === undefined ? 1 : count(/[=,]etcd\d/g),
    dcs: 'etcd' in file ? 'etcd' : 'etcd3',
    ...given,
    config,
  };
  checkOptions(options);
  return options;
}

function* notTested(options: Options, skipped: readonly string[]): Generator<string> {
  const { nodes, members, sites } = namesOf(options);
  if (skipped.length > 0) yield `What --only left out: ${skipped.join(', ')}.`;
  yield `Clusters other than ${[...nodes, ...members].join(', ')}, with this file on every node.`;
  yield 'The live settings of your cluster. Compare "patronictl show-config" with bootstrap.dcs.';
  yield 'The loss of unsynced pages in a power cut, and disks that are lost, full or slow.';
  yield 'A large database, whose recovery takes longer, and lag beyond maximum_lag_on_failover.';
  yield 'Two failures at once, and other moments of a failure: each ran once.';
  if (sites.size === 0) yield 'The loss of a site or of one etcd member among several (--sites).';
  if (!options.haproxy) yield 'Clients behind a load balancer (--haproxy).';
  if (!options.allowCommands) yield 'Callbacks, fencing scripts and archives (--allow-commands).';
}
