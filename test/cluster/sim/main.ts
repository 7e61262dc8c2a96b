/**
 * The simulator's command line. `--seed N` runs one seed and prints its trace, `--seeds A-B` runs
 * many (every Nth with `--step N`) and prints statistics, and `--liveness`, `--aimed`,
 * `--emptied` or `--operated` selects that mode. Exits with 1 if a seed fails.
 */

import { parseArgs } from 'node:util';
import { type RunOptions, type RunResult, simulate } from './simulation.ts';

const LINES_SHOWN = 150;

export async function main(args: readonly string[]): Promise<number> {
  const { values } = parseArgs({
    args: [...args],
    options: {
      seed: { type: 'string' },
      seeds: { type: 'string' },
      step: { type: 'string', default: '1' },
      liveness: { type: 'boolean', default: false },
      aimed: { type: 'boolean', default: false },
      emptied: { type: 'boolean', default: false },
      operated: { type: 'boolean', default: false },
      verbose: { type: 'boolean', default: false },
    },
  });
  const mode = {
    isLiveness: values.liveness,
    isAimed: values.aimed,
    isEmptied: values.emptied,
    isOperated: values.operated,
  };
  if (values.seed !== undefined) return one(Number(values.seed), values.verbose, mode);
  const [first = 1, last = 100] = (values.seeds ?? '1-100').split('-').map(Number);
  const step = Number(values.step);
  if (!Number.isInteger(step) || step < 1) throw new Error('--step must be a positive integer');
  return many(first, last, step, mode);
}

async function one(seed: number, isVerbose: boolean, mode: RunOptions): Promise<number> {
  const result = await simulate(seed, { ...mode, isVerbose: true });
  const lines = isVerbose ? result.lines : result.lines.slice(-LINES_SHOWN);
  if (isVerbose || result.failure !== null) for (const line of lines) print(line);
  printCounts(result.counts);
  print(summary(result));
  if (result.failure === null) return 0;
  print(describe(result.failure));
  return 1;
}

async function many(first: number, last: number, step: number, mode: RunOptions): Promise<number> {
  const counts = new Map<string, number>();
  const sums = { virtualMs: 0, events: 0, revisions: 0, operations: 0, acknowledged: 0 };
  const failed: number[] = [];
  const started = performance.now();
  for (let seed = first; seed <= last; seed += step) {
    const result = await simulate(seed, mode);
    for (const [name, count] of result.counts) counts.set(name, (counts.get(name) ?? 0) + count);
    for (const name of Object.keys(sums) as (keyof typeof sums)[]) sums[name] += result[name];
    if (result.failure === null) continue;
    failed.push(seed);
    print(summary(result));
    print(describe(result.failure).split('\n').slice(0, 12).join('\n'));
  }
  const seconds = Math.round((performance.now() - started) / 100) / 10;
  printCounts(counts);
  const { virtualMs, ...rest } = sums;
  const virtualHours = Math.round(virtualMs / 36_000) / 100;
  const figures = { seeds: `${first}-${last}`, step, failed, seconds, virtualHours, ...rest };
  print(JSON.stringify(figures));
  print(failed.length === 0 ? 'no seed failed' : `failed: ${failed.join(' ')}`);
  return failed.length === 0 ? 0 : 1;
}

function summary({
  seed,
  initialMembers,
  virtualMs,
  events,
  acknowledged,
  ...rest
}: RunResult): string {
  const { operations, revisions, traceHash, failure } = rest;
  return (
    `seed ${seed}: ${failure === null ? 'passed' : 'FAILED'}, ${initialMembers} initial members, ` +
    `${(virtualMs / 1000).toFixed(1)} s, ${events} events, ${acknowledged} of ${operations} ` +
    `operations acknowledged, ${revisions} revisions, trace ${traceHash}`
  );
}

function describe(error: Error): string {
  const cause = error.cause instanceof Error ? `\ncaused by ${describe(error.cause)}` : '';
  return (error.stack ?? error.message) + cause;
}

function printCounts(counts: ReadonlyMap<string, number>): void {
  const sorted = [...counts].sort(([a], [b]) => (a < b ? -1 : 1));
  for (const [name, count] of sorted) print(`  ${String(count).padStart(8)}  ${name}`);
}

function print(line: string): void {
  process.stdout.write(`${line}\n`);
}
