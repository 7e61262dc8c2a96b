// The goals of this project beside etcd, in one run and one table:
//   node bench/goals.mjs --other /opt/etcd-3.7.1/etcd --tool /opt/benchmark [--only alone,backup]
// It measures nothing itself: it runs the other comparisons in turn, keeps all that they write,
// and judges their rounds. etcdctl and etcdutl lie beside etcd, kube-apiserver is on the PATH.
// Invariant: a comparison that met a wrong answer gives no line, and the run ends with 1.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { parseArgs } from 'node:util';
import { Worker } from 'node:worker_threads';
import { line } from './report.mjs';
import { words } from './server.mjs';
import { machine, PROGRAMS, publish, say, side } from './sides.mjs';

const { values } = parseArgs({
  options: {
    ours: { type: 'string', default: PROGRAMS.ours },
    other: { type: 'string', default: PROGRAMS.other },
    tool: { type: 'string', default: 'benchmark' },
    rounds: { type: 'string', default: '5' },
    only: { type: 'string' },
    dir: { type: 'string', default: tmpdir() },
    /** Where backups go: not to the disk of the log. */
    to: { type: 'string', default: '/dev/shm' },
    out: { type: 'string' },
    label: { type: 'string' },
  },
});
const { rounds } = values;
const ctl = join(dirname(values.other), 'etcdctl');

/**
 * A figure is named by its load, where the comparison has several, and its path within a round.
 * @typedef {NonNullable<import('./workloads.mjs').Target> | { ms: number }} Bound
 * @typedef {[what: string, unit: string, figure: string, bound: Bound]} Goal
 * @typedef {{ name: string, command: string, isBusy?: boolean, goals: Goal[] }} Stage
 * @type {readonly Stage[]}
 */
const STAGES = [
  {
    name: 'alone',
    command: 'compare.mjs --only put,lease-keepalive,watch-fan-out,watch-fan-out-16,start',
    goals: [
      ['saturated put', 'ms, p99', 'put:latencyMs.p99', { atMost: 0.8 }],
      ['1 000 watchers, last delivery', 'ms', 'watch-fan-out:latencyMs.p50', { atMost: 0.6 }],
      [
        'the same, 16 puts under way',
        'CPU ms per event',
        'watch-fan-out-16:serverCpuSecondsPer1000',
        { atMost: 0.5 },
      ],
      ['lease keep-alive', 'per second', 'lease-keepalive:perSecond', { atLeast: 2 }],
      ['start to first write', 'ms', 'start:firstWriteMs', { ms: 100 }],
    ],
  },
  {
    name: 'busy',
    command: 'compare.mjs --only put-few',
    isBusy: true,
    goals: [['puts of 4 clients, busy machine', 'per second', 'put-few:perSecond', { atLeast: 1 }]],
  },
  {
    name: 'cluster',
    command:
      'compare-cluster.mjs --only put-one-leader,catch-up ' +
      `--catch-up-rounds ${rounds} --catch-up-before 6`,
    goals: [
      ['three members, one client', 'ms, median', 'put-one-leader:latencyMs.p50', { atMost: 0.8 }],
      ['the same', 'ms, p99', 'put-one-leader:latencyMs.p99', { atMost: 1 }],
      ['wiped member back with 1 GiB', 's', 'catch-up:levelSeconds', { atMost: 1 }],
    ],
  },
  {
    name: 'etcd-tool',
    command: `etcd-tool.mjs --tool ${values.tool}`,
    goals: [
      ['8 KiB, 64 clients, three members', 'per second', 'put-8-kib-3:perSecond', { atLeast: 1.5 }],
      ['1 MiB, 50 clients', 'per second', 'put-1-mib:perSecond', { atLeast: 1 }],
    ],
  },
  {
    name: 'backup',
    command:
      `snapshot.mjs --ctl ${ctl} --to ${values.to} ` +
      `--rounds 1 --snapshots ${rounds} --before 2`,
    goals: [
      ['backup of 1 GiB under load', 's', 'seconds', { atMost: 1 }],
      ['a put meanwhile', 'ms, p99', 'putMs.during.p99', { ms: 20 }],
    ],
  },
  {
    name: 'upkeep',
    command: 'upkeep.mjs',
    goals: [
      ['HashKV right after a million overwrites', 'ms', 'hashMs', { atMost: 1 }],
      ['the same once more', 'ms', 'hashAgainMs', { atMost: 1 }],
      ['physical compaction of a million revisions', 'ms', 'compactionMs', { atMost: 1 }],
      ['resident memory, empty', 'MiB', 'emptyMib', { atMost: 1 }],
      ['resident memory, a million keys', 'MiB', 'filledMib', { atMost: 1 }],
      ['SIGKILL to first write, a million keys', 'ms', 'startMs', { atMost: 0.3 }],
    ],
  },
  {
    name: 'restart',
    command: 'upkeep.mjs --start --keys 3000000',
    goals: [['SIGKILL to first write, three million keys', 'ms', 'startMs', { atMost: 0.3 }]],
  },
  {
    name: 'kubernetes',
    command: 'kubernetes.mjs --seconds 10',
    goals: [['resident memory under a kube-apiserver', 'MiB, peak', 'peakRssMib', { atMost: 1 }]],
  },
];

/**
 * What the comparisons write: sides with their rounds, by load where there are several.
 * @typedef {{ rounds: { snapshots?: object[] }[] }} Measured
 * @typedef {{ sides: Measured[],
 *   outcomes?: (Measured & { name: string, sides: Measured[] })[] }} Results
 */

/**
 * @param {Stage} stage
 * @param {string} out
 * @returns {Promise<Results | null>} null when it has failed, and has said why
 */
async function run({ command, isBusy = false }, out) {
  const [script, ...own] = words(command);
  const { ours, other, dir } = values;
  const common = ['--ours', ours, '--other', other, '--rounds', rounds, '--dir', dir, '--out', out];
  const length = isBusy ? 2 * availableParallelism() : 0;
  const restless = Array.from({ length }, () => new Worker('for (;;);', { eval: true }));
  const args = [join(import.meta.dirname, script), ...common, ...own];
  const [code] = await once(spawn(process.execPath, args, { stdio: ['ignore', 2, 2] }), 'exit');
  await Promise.all(restless.map((worker) => worker.terminate()));
  return code === 0 ? JSON.parse(readFileSync(out, 'utf8')) : null;
}

/**
 * @param {Goal} goal
 * @param {Results} results
 */
function judge([what, unit, name, bound], { outcomes, sides }) {
  const [path, load] = name.split(':').reverse();
  const both =
    load === undefined ? (outcomes ?? sides) : outcomes?.find((of) => of.name === load)?.sides;
  if (both === undefined) throw new Error(`${load} was not measured`);
  const figureOf = (/** @type {object} */ round) =>
    Number(path.split('.').reduce((part, key) => Reflect.get(part, key), round));
  const [ours, other] = both.map((each) =>
    each.rounds.flatMap((round) => round.snapshots ?? [round]).map(figureOf),
  );
  const goal = 'ms' in bound ? { target: null, limitMs: bound.ms } : { target: bound };
  return line({ name, what, unit, ours, other, ...goal });
}

const parent = mkdtempSync(join(values.dir, 'etcd-bench-goals-'));
try {
  const sides = [side('ours', values.ours), side('other', values.other)];
  const about = machine(parent);
  const lines = [];
  /** @type {Record<string, Results>} */
  const outcomes = {};
  for (const stage of STAGES.filter(({ name }) => values.only?.split(',').includes(name) ?? true)) {
    const results = await run(stage, join(parent, `${stage.name}.json`));
    if (results === null) {
      say(`FAILED ${stage.name}`);
      process.exitCode = 1;
      continue;
    }
    outcomes[stage.name] = results;
    lines.push(...stage.goals.map((goal) => judge(goal, results)));
    // After each stage: it takes long, and may be broken off.
    publish({ ...values, suffix: '-goals' }, { machine: about, sides, lines, outcomes });
  }
} finally {
  rmSync(parent, { recursive: true, force: true });
}
