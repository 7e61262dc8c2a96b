/** The runner: measures each row on each side in alternating rounds, and prints the report. */

import { mkdirSync } from 'node:fs';
import { resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import pinned from '../packaging/node.json' with { type: 'json' };
import { benchmarkTool } from '../test/support/go-programs.mjs';
import { Barrier } from './barrier.ts';
import { Cluster } from './cluster.ts';
import { verdictOf } from './faults/verdict.ts';
import { guard } from './guard.ts';
import { Lanes } from './lanes.ts';
import { HELP, type Options, OWN_DIST, parseOptions } from './options.ts';
import { run, runDirectory } from './processes.ts';
import { publish } from './publish.ts';
import { goalsOf, report } from './report.ts';
import {
  machine,
  type Result,
  type Results,
  readResults,
  syncMs,
  writeResults,
} from './results.ts';
import type { Figures, Row } from './row.ts';
import { buildSide, etcdSide, otherSide, ownCommit, type Side, withExecutable } from './sides.ts';

/** Between the starts of two clusters. Each takes some 1.5 s of CPU time. */
const STAGGER_MS = 1900;

interface Setup extends Options {
  readonly lanes: Lanes;
  readonly tool: string;
  /** Holds the members' data, and is removed at exit. */
  readonly parent: string;
  readonly ours: Side;
  readonly others: readonly Side[];
}

async function sidesOf({ reference }: Row, { ours, others }: Setup): Promise<Side[]> {
  const builds = others.filter(({ build }) => build !== null);
  if (reference === undefined) return [ours, ...others];
  if (reference === 'none') return [ours, ...builds];
  const own = others.filter(({ isGo }) => !isGo);
  if (own.length === others.length) return [ours, ...own];
  const old = await etcdSide('etcd', 'etcdctl').catch(() => null);
  if (!old?.label.startsWith(reference)) throw new Error(`this row needs ${reference} on the PATH`);
  return [ours, old, ...own];
}

async function measureSide(
  row: Row,
  side: Side,
  round: number,
  setup: Setup,
  barrier?: Barrier,
): Promise<Figures> {
  const { profile, tool, scale } = setup;
  const prefix =
    profile !== undefined && side === setup.ours ? resolve(profile, row.name) : undefined;
  const cluster = new Cluster(side, setup.parent, prefix);
  cluster.barrier = barrier;
  const file = `${row.name}-${round + 1}-${side.label.replace(/[^\w.]+/g, '-')}`;
  const logs = setup.logs === undefined ? undefined : resolve(setup.logs, file);
  try {
    const coldOnly = setup['cold-only'];
    const figures = await row.measure({ side, cluster, tool, scale, coldOnly, logs });
    const entries = Object.entries(figures).map(([name, value]): [string, number] => {
      if (!Number.isFinite(value)) throw new Error(`${name} is ${value}`);
      return [name, Number(value.toPrecision(6))];
    });
    return Object.fromEntries(entries);
  } catch (cause) {
    throw new Error(`${side.label}: ${messageOf(cause)}`);
  } finally {
    await cluster.remove();
  }
}

/** In the order A B, then B A, so that no side always goes first. The guard runs them at once. */
async function measureRound(
  row: Row,
  sides: Side[],
  round: number,
  setup: Setup,
): Promise<Figures[]> {
  const figures: Figures[] = [];
  const barrier = setup.guard && !row.isLight ? new Barrier(sides.length) : undefined;
  const jobs = (round % 2 === 0 ? sides : sides.toReversed()).map((side) => async () => {
    const measured = measureSide(row, side, round, setup, barrier);
    figures[sides.indexOf(side)] = await measured.finally(() => barrier?.leave());
  });
  if (row.isLight || barrier !== undefined) {
    const runs = jobs.map((job) => (row.isLight ? setup.lanes.run(job) : job()));
    // No cluster may outlast its row.
    await Promise.allSettled(runs);
    await Promise.all(runs);
  } else for (const job of jobs) await job();
  return figures;
}

async function versionOf(node: string): Promise<string> {
  return (await run([node, '-p', 'process.versions.node'])).output.trim();
}

/** A failed row is reported as such, and the other rows still run. */
async function measureRows(setup: Setup): Promise<Results> {
  const { out, ours } = setup;
  const saved = out === undefined ? {} : readResults(out);
  const results: Results = {};
  const version = await versionOf(setup.node);
  const shared = {
    commit: setup.dist === undefined ? await ownCommit() : 'unknown',
    node: setup.executable ? `${version} in the executable` : version,
    ...{ machine: machine(), coldOnly: setup['cold-only'] },
  };
  const date = new Date().toISOString().slice(0, 10);
  const about = { date, syncMs: syncMs(setup.parent), bareMib: ours.bareMib };
  const measureRow = async (row: Row): Promise<void> => {
    const conditions = { ...shared, title: row.title(setup.scale), sides: [ours.label] };
    const result: Result = { conditions, ...about, rounds: [] };
    results[row.name] = result;
    const save = (): void => {
      if (out !== undefined) writeResults(out, Object.assign(saved, { [row.name]: result }));
    };
    try {
      const sides = await sidesOf(row, setup);
      conditions.sides = sides.map(({ label }) => label);
      const earlier = setup.resume ? saved[row.name] : undefined;
      if (earlier && !earlier.failure && isDeepStrictEqual(earlier.conditions, conditions)) {
        result.rounds.push(...earlier.rounds);
      } else if (earlier)
        console.error(`${row.name}: failed or ran differently, so it starts over`);
      for (let round = result.rounds.length; round < setup.rounds; round++) {
        const from = performance.now();
        result.rounds.push(await measureRound(row, sides, round, setup));
        save();
        const seconds = ((performance.now() - from) / 1000).toFixed(1);
        console.error(`${row.name}: round ${round + 1} of ${setup.rounds} took ${seconds} s`);
      }
    } catch (error) {
      console.error(`${row.name} failed: ${messageOf(error)}`);
      result.failure = messageOf(error).replace(/\n.*/s, '');
      save();
    }
  };
  for (const row of setup.rows) if (!row.isLight) await measureRow(row);
  await Promise.all(setup.rows.filter(({ isLight }) => isLight).map(measureRow));
  return results;
}

async function measure(options: Options): Promise<boolean> {
  const parent = runDirectory(options.dir);
  for (const path of [options.profile, options.logs]) {
    if (path !== undefined) mkdirSync(path, { recursive: true });
  }
  console.error('Preparing the programs. The first run builds them, which takes a few minutes.');
  if (options.executable && (await versionOf(options.node)) !== pinned.version) {
    throw new Error(`--executable needs Node ${pinned.version}, which --node can name`);
  }
  const build = await buildSide('etcd-node', options.dist ?? OWN_DIST, options.node);
  const ours = options.executable ? await withExecutable(build) : build;
  const others = await Promise.all(options.against.map((name) => otherSide(name, options.node)));
  const faults = options.rows.filter(({ group }) => group === 'faults').map(({ name }) => name);
  const tool = options.tool ?? (faults.length < options.rows.length ? await benchmarkTool() : '');
  const lanes = new Lanes(options.parallel, STAGGER_MS);
  const results = await measureRows({ ...options, tool, parent, ours, others, lanes });
  if (!options.guard) console.log(report(results));
  const verdicts = Object.entries(results).flatMap(([name, result]) => {
    if (faults.includes(name)) return verdictOf(name, result, options['counts-only']);
    const row = options.rows.find((one) => one.name === name);
    // At a smaller scale, the longest wait is mostly noise.
    if (row?.mustMeetGoals && options.scale >= 1) return goalsOf(row, result);
    return options.guard ? guard(name, result) : [];
  });
  for (const { text } of verdicts) console.log(text);
  const hasFailed = Object.values(results).some(({ failure }) => failure !== undefined);
  return !hasFailed && verdicts.every(({ passed }) => passed);
}

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

try {
  const options = parseOptions(process.argv.slice(2));
  if (options.help) console.log(HELP);
  else if (options.publish) publish();
  else process.exitCode = (await measure(options)) ? 0 : 1;
} catch (error) {
  console.error(`${messageOf(error)}\nSee npm run bench -- --help.`);
  process.exitCode = 2;
}
