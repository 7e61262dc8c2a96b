// Compares two servers under the project's own load generator. For each workload both start empty,
// stay up, and are loaded in alternating rounds.

import { join } from 'node:path';
import { generate } from './generate.mjs';
import { describeProfile, profileWritten } from './profile.mjs';
import { costTable, figure, line, markdownTable, runText, spread, strangers } from './report.mjs';
import { Server } from './server.mjs';
import {
  inTurns,
  machine,
  machineText,
  say,
  whenCalm,
  withProfiler,
  writeResults,
} from './sides.mjs';
import { WORKLOADS } from './workloads.mjs';

const READY_MS_MAX = 30_000;
const STRANGERS_CORES_MAX = 0.2;
/**
 * From here on the guard fails. On two virtual cores the cheapest rounds of one and the same build
 * have been a fifth apart.
 */
const COST_RATIO_MAX = 1.5;
const GUARDED = ['put', 'range-linearizable', 'txn', 'lease-keepalive', 'watch-fan-out-16'];

/**
 * @typedef {import('./sides.mjs').Side} Side
 * @typedef {import('./options.mjs').Options} Options
 * @typedef {ReturnType<typeof line>} Line
 * @typedef {import('./run.mjs').RunResult} RunResult
 * @typedef {{ name: string, lines: Line[], sides: { label: string, rounds: RunResult[] }[],
 *   profile?: string }} Outcome
 */

/**
 * @param {import('./workloads.mjs').Workload} workload
 * @param {readonly Side[]} sides
 * @param {string} parent
 * @param {Options} values
 * @returns {Promise<Outcome>}
 */
async function compareWorkload(workload, sides, parent, values) {
  const profilePath = join(parent, `${workload.name}.cpuprofile`);
  const servers = sides.map(({ label, command }, i) =>
    values.profile && i === 0
      ? new Server({
          ...{ label, parent, env: { BENCH_PROFILE: profilePath } },
          command: withProfiler(command),
        })
      : new Server({ label, command, parent }),
  );
  const rounds = values.rounds;
  try {
    for (const server of servers) {
      await server.start();
      await server.firstWrite(READY_MS_MAX);
    }
    const measure = async (/** @type {number} */ which, /** @type {boolean} */ profiled) => {
      if (profiled) servers[which].signal('SIGUSR2');
      const result = await generate({
        workload: workload.name,
        server: servers[which],
        seconds: values.seconds,
        warmupSeconds: values.warmup,
      });
      if (profiled) servers[which].signal('SIGUSR2');
      say(runText(workload.name, sides[which].label, result));
      return result;
    };
    const results = await inTurns(rounds, (which, round) => {
      const profiled = values.profile === true && which === 0 && round === rounds - 1;
      return whenCalm(values.calm, () => measure(which, profiled));
    });
    const of = (/** @type {RunResult} */ result) =>
      workload.metric === 'perSecond' ? result.perSecond : result.latencyMs.p50;
    const { name, what, target } = workload;
    const unit = workload.metric === 'perSecond' ? 'per second' : 'ms, median';
    const [ours, other] = results.map((each) => each.map(of));
    const cost = results.map((each) => spread(each.map((r) => r.serverCpuSecondsPer1000)).median);
    /** @type {Outcome} */
    const outcome = {
      name,
      lines: [line({ name, what, unit, target, ours, other, cpuRatio: cost[0] / cost[1] })],
      sides: sides.map(({ label }, i) => ({ label, rounds: results[i] })),
    };
    if (values.profile) {
      await profileWritten(profilePath);
      outcome.profile = describeProfile(profilePath);
    }
    return outcome;
  } finally {
    for (const server of servers) await server.remove();
  }
}

/**
 * Compares the CPU time per request of the cheapest rounds, since noise only adds to it.
 * @param {readonly Side[]} sides
 * @param {string} parent
 * @param {Options} values
 * @returns {Promise<number>} the exit code
 */
export async function guard(sides, parent, values) {
  const workloads = WORKLOADS.filter(({ name }) => (values.only ?? GUARDED).includes(name));
  let code = 0;
  for (const workload of workloads) {
    const outcome = await compareWorkload(workload, sides, parent, values);
    const runs = outcome.sides.map(({ rounds }) => rounds);
    const [now, before] = runs.map((rounds) =>
      Math.min(...rounds.map((round) => round.serverCpuSecondsPer1000 * 1000)),
    );
    const isValid = runs.flat().every(({ firstFault, units }) => firstFault === null && units > 0);
    const passed = isValid && now / before <= COST_RATIO_MAX;
    if (!passed) code = 1;
    const costs = `${figure(now)} µs, was ${figure(before)} µs, ${figure(now / before)}×`;
    say(`${passed ? 'ok  ' : 'FAIL'} ${workload.name}: ${costs}`);
  }
  return code;
}

/**
 * @param {readonly Side[]} sides
 * @param {string} parent
 * @param {Options} values
 * @returns {Promise<number>} the exit code
 */
export async function compareWithGenerator(sides, parent, values) {
  const about = machine(parent);
  const outcomes = [];
  for (const workload of WORKLOADS.filter(({ name }) => values.only?.includes(name) ?? true)) {
    outcomes.push(await compareWorkload(workload, sides, parent, values));
  }
  return report(sides, about, outcomes, values);
}

/**
 * @param {readonly Side[]} sides
 * @param {ReturnType<typeof machine>} about
 * @param {readonly Outcome[]} outcomes
 * @param {Options} values
 */
function report(sides, about, outcomes, values) {
  const lines = outcomes.flatMap((outcome) => outcome.lines);
  const servers = sides.map(({ label: name, version }) => ({ label: name, version }));
  const { rounds, seconds, warmup } = values;
  const options = { rounds, seconds, warmup };
  const out = writeResults(values, { machine: about, servers, options, lines, outcomes });
  const labels = { ours: sides[0].label, other: sides[1].label };
  const text = [
    `${machineText(about)}; ${rounds} rounds of ${seconds} s, median (min–max)`,
    markdownTable(lines, labels),
    costTable(outcomes),
    ...outcomes.flatMap(({ profile }) => (profile === undefined ? [] : [profile])),
  ];
  process.stdout.write(`${text.join('\n\n')}\n`);
  say(`written: ${out}`);
  const noise = Math.max(0, ...outcomes.flatMap((each) => each.sides.map(strangers)));
  if (noise > STRANGERS_CORES_MAX) {
    say(`NOISE: other programs kept up to ${figure(noise)} cores busy; trust the CPU ratio first`);
  }
  const faults = outcomes.flatMap(({ name, sides: both }) =>
    both.flatMap((each) =>
      each.rounds.flatMap((round) =>
        round.firstFault !== null ? [`${name}, ${each.label}: ${round.firstFault}`] : [],
      ),
    ),
  );
  for (const fault of faults) say(`FAULT ${fault}`);
  return faults.length > 0 ? 1 : 0;
}
