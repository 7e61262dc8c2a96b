/** `lab patroni check`: runs the failures that matter for a patroni.yml, and then its advice. */

import { setMaxListeners } from 'node:events';
import { mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { basename, dirname, parse, resolve } from 'node:path';
import { errorMessage } from '../../../base/errors.ts';
import { parseDuration } from '../../../go-forms/duration.ts';
import type { Call, Command } from '../../commands/command.ts';
import { COMMANDS_WARNING, describeCommands } from '../config/commands.ts';
import { checkOptions, flag, LAB_FLAGS, namesOf, optionsOf } from '../config/options.ts';
import { exitWith, OUT_FLAG, removeLogs, untilEnded } from '../scenario/reporting.ts';
import { type Check, EXIT_CODES, junitOf } from '../scenario/result.ts';
import type { Options } from '../scenario/scenario.ts';
import { checkName } from '../scenario/source.ts';
import { type Advice, curedBy, planAdvice } from './advice.ts';
import { type ClusterFiles, readCluster } from './cluster-files.ts';
import { pageOf } from './page.ts';
import { failuresFor, jobsFor, type Subject } from './plan.ts';
import { bearsOn, type Reading, readingsOf } from './reading.ts';
import { listOf, overallStatusOf, type Report, sentenceOf, textOf } from './report.ts';
import { Runner } from './runner.ts';
import type { Trial } from './trial.ts';
import { MB, walBytesOf } from './wal.ts';

/** A lab mostly waits for Patroni's timeouts. */
const LABS_PER_CORE = 3;
const LABS_MAX = 12;

const FLAGS = [
  ...LAB_FLAGS.filter(({ name }) => !/^(config|sync|failsafe|spread-ports|members)$/.test(name)),
  flag('members', 'uint', '1', 'number of etcd members; with --sites the default is 3'),
  flag('etcd', 'string', '', 'your etcd program; the default is etcd-node, behaving as etcd 3.7'),
];

export const checkCommand: Command = {
  use: 'check <patroni.yml>...',
  short: 'Find out which failures a configuration survives, and what to change',
  long: `Takes one patroni.yml for all nodes or one for each, and the output of "patronictl show-config".
A directory counts as one file, as in Patroni. It first reads the addresses, access rules,
credentials and commands, which a lab cannot run. It then runs a switchover, crashes, hangs, a
partition and outages of etcd, and with --sites the loss of each site. For the bad results it
proposes one change, and runs the failures again with it. It does not change your files or contact
the hosts in them.

Exit code 0: every failure was survived, perhaps on conditions. 1: one was not. 2: the lab could
not run or judge one.`,
  needsFullName: true,
  usageExitCode: EXIT_CODES.error,
  flags: [
    ...FLAGS,
    flag('only', 'string', '', 'run only these failures, separated by commas'),
    flag('run', 'bool', 'true', 'run the failures; false only reads the files, and never passes'),
    flag('advice', 'bool', 'true', 'propose and run a change for bad results'),
    flag('wal', 'string', '256MB', 'the WAL that a node misses before it rejoins, or 0 for none'),
    flag('max-downtime', 'string', '', 'fail a result whose downtime is longer, such as 45s'),
    flag('fail-conditional', 'bool', 'false', 'fail a result that holds only on a condition'),
    flag('parallel', 'uint', '0', 'the most labs at a time; 0 means three for each core'),
    OUT_FLAG,
  ],
  run: (call) => exitWith(checkAndReport(call)),
};

/** What the reading and the runs fill in. */
interface Progress {
  readonly readings: Reading[];
  readonly nodes: Record<string, string>;
  readonly failures: Trial[];
  readonly advice: Advice[];
  readonly notTested: string[];
}

async function checkAndReport(call: Call): Promise<Report['status']> {
  const [first] = call.args;
  if (first === undefined) throw new Error('check takes at least one patroni.yml');
  const base = resolve(call.flag('out'), `${parse(resolve(first)).name}-check`);
  const [startedAt, startMs] = [new Date().toISOString(), performance.now()];
  const progress: Progress = { readings: [], nodes: {}, failures: [], advice: [], notTested: [] };
  const write = (error: string | null): Report => {
    const { readings, failures, advice } = progress;
    const defects = readings
      .filter(({ status }) => status === 'failed' || call.isSet('fail-conditional'))
      .map(
        (one): Check => ({ line: 0, text: one.rule, status: 'failed', observed: sentenceOf(one) }),
      );
    const status = overallStatusOf(failures, defects, error);
    const report: Report = {
      ...{ name: call.args.join(', '), status, error, startedAt },
      isConditional: status === 'passed' && failures.some(({ isConditional }) => isConditional),
      durationMs: Math.round(performance.now() - startMs),
      lab: failures.find(({ lab }) => lab !== null)?.lab ?? null,
      ...progress,
      advice: advice.map((one) => ({ recommendedFor: curedBy(one), ...one })),
    };
    const why = error ?? (failures.length === 0 ? 'no failure was run' : null);
    const whole =
      why === null && defects.length === 0 ? [] : [{ ...report, error: why, checks: defects }];
    writeFileSync(`${base}.xml`, junitOf(...whole, ...failures));
    writeFileSync(`${base}.json`, `${JSON.stringify(report)}\n`);
    writeFileSync(`${base}.html`, pageOf(report));
    return report;
  };
  // Safety: however this process exits, the results of an earlier check do not stand for this one.
  mkdirSync(call.flag('out'), { recursive: true });
  write('the check did not finish');
  removeLogs(base);
  const work = untilEnded((signal) => check(call, base, progress, signal));
  const report = write(await work.then(() => null, errorMessage));
  if (report.error !== null) throw new Error(report.error);
  const logs = report.failures.length === 0 ? '' : `Logs: ${base}.*.log\n`;
  call.out(`\n${textOf(report)}Results: ${base}.html, .json and .xml\n${logs}`);
  return report.status;
}

async function check(call: Call, base: string, into: Progress, signal: AbortSignal) {
  removeChangedFiles(base, call.args);
  const subject = subjectOf(call);
  const { cluster, options } = subject;
  const all = failuresFor(subject);
  const names = all.map(({ name }) => name);
  const only = call.isGiven('only') ? call.flag('only').split(',') : names;
  for (const name of only) checkName('failure', name, names);
  const chosen = all.filter(({ name }) => only.includes(name));
  const skipped = names.filter((name) => !only.includes(name));
  into.notTested.push(...notTested(subject, skipped));
  for (const [name, node] of cluster.names) into.nodes[node] = name;

  const readings = readingsOf(cluster, options.allowCommands);
  into.readings.push(...readings.filter((one) => chosen.some((failure) => bearsOn(one, failure))));
  const lines = into.readings.map(
    (one) => `${one.status === 'failed' ? 'FAIL' : 'CONDITIONAL'} ${sentenceOf(one)}`,
  );
  call.out(`${listOf('Found by reading', lines) || 'Reading found no defect and no condition.'}\n`);
  if (options.allowCommands) call.out(describeCommands(cluster.optionsFor(options.nodes ?? 3)));
  else if (into.readings.some(({ rule }) => rule === 'command')) call.out(`${COMMANDS_WARNING}\n`);
  if (!call.isSet('run')) return;

  setMaxListeners(0, signal);
  const wanted = Number(call.flag('parallel')) || LABS_PER_CORE * availableParallelism();
  const { ttl, loop_wait: loop } = cluster.dynamic;
  const trialMs = 1000 * ((Number(ttl) || 30) + 4 * (Number(loop) || 10) + 20);
  const parallel = Math.min(wanted, LABS_MAX);
  const runner = new Runner({ base, parallel, trialMs, print: call.out, signal });
  const later = call.isSet('advice') ? ' Testing any advice takes about as long again.' : '';
  call.out(`Checking ${call.args.join(', ')}.${later}\n`);
  await runner.run(jobsFor(subject, chosen, () => into.failures));
  if (into.failures.every(({ record }) => record === null)) {
    throw new Error(into.failures[0]?.error ?? 'no lab started');
  }
  const planned = call.isSet('advice') && planAdvice(into.failures, subject, skipped.length > 0);
  if (!planned) return;
  const { advice, changed, jobs } = planned;
  into.advice.push(advice);
  for (const [i, source] of changed.sources.entries()) {
    if (cluster.sources.includes(source)) continue;
    const file = `${base}.changed${changed.sources.length > 1 ? i + 1 : ''}.yml`;
    // It has the passwords of the original.
    writeFileSync(file, source.text, { mode: 0o600, flag: 'wx' });
    advice.files.push({ original: source.path, changed: file });
  }
  call.out('Running the failures again with one combined change.\n');
  await runner.run(jobs);
}

/** Those of an earlier check must not stand for this one. */
function removeChangedFiles(base: string, inputs: readonly string[]): void {
  const files = readdirSync(dirname(base))
    .filter((name) => /^(.*)\.changed\d*\.yml$/.exec(name)?.[1] === basename(base))
    .map((name) => resolve(dirname(base), name));
  const input = inputs.find((path) => files.includes(resolve(path)));
  if (input !== undefined) throw new Error(`this check would replace ${input}: use another --out`);
  for (const file of files) rmSync(file);
}

function subjectOf(call: Call): Subject {
  if (call.isGiven('dir')) throw new Error('check uses temporary labs, and takes no --dir');
  const budget = call.flag('max-downtime');
  const maxDowntimeMs = call.isGiven('max-downtime') ? (parseDuration(budget) ?? -1) : null;
  if (Number(maxDowntimeMs) < 0) throw new Error('--max-downtime must be a duration, such as 45s');
  const cluster = readCluster(call.args);
  return {
    ...{ cluster, options: optionsFor(call, cluster), maxDowntimeMs },
    ...{ walBytes: walBytesOf(call.flag('wal')), failsConditional: call.isSet('fail-conditional') },
  };
}

function optionsFor(call: Call, cluster: ClusterFiles): Options {
  const given = optionsOf(call, FLAGS);
  const sites = given.sites && cluster.withLabNames(given.sites);
  // A layout names all nodes and members.
  const count = (name: RegExp): number => sites?.match(name)?.length ?? 3;
  const { length } = cluster.nodes;
  const options = {
    nodes: cluster.isPerNode ? length : count(/[=,]pg\d/g),
    members: sites === undefined ? 1 : count(/[=,]etcd\d/g),
    dcs: 'etcd' in cluster.merged ? 'etcd' : 'etcd3',
    behavesAsEtcd: true,
    ...given,
    ...(sites && { sites }),
  };
  if (cluster.isPerNode && options.nodes !== length) {
    throw new Error(`--nodes is ${options.nodes}, but there are files for ${length} nodes`);
  }
  checkOptions(options);
  return options;
}

function* notTested(subject: Subject, skipped: readonly string[]): Generator<string> {
  const { options, cluster, walBytes } = subject;
  const { nodes, members, sites } = namesOf(options);
  if (skipped.length > 0) yield `What --only left out: ${skipped.join(', ')}.`;
  const files = cluster.isPerNode ? '' : ', with the same file on every node';
  yield `Clusters other than ${[...nodes, ...members].join(', ')}${files}.`;
  if (!cluster.sources.some(({ isDynamic }) => isDynamic)) {
    yield 'The live settings of your cluster. Add the output of "patronictl show-config" as a file.';
  }
  yield 'What is not in the files: PATRONI_* variables, ALTER SYSTEM, firewalls and DNS.';
  yield 'The loss of unsynced pages in a power cut, and disks that are lost, full or slow.';
  yield 'A large database, whose recovery takes longer, and lag beyond maximum_lag_on_failover.';
  yield walBytes === 0
    ? 'A rejoin after much WAL (--wal).'
    : `A rejoin after more than ${walBytes / MB} MB of WAL (--wal), or after much WAL in other failures than partition and standby-loss.`;
  yield 'Other pairs of failures, and other moments of a failure: each ran once.';
  if (sites.size === 0) yield 'The loss of a site or of one etcd member among several (--sites).';
  if (!options.haproxy) yield 'Clients behind a load balancer (--haproxy).';
  if (!options.allowCommands) yield `Callbacks, fencing scripts and archives. ${COMMANDS_WARNING}`;
}
