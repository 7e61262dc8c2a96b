/** The file of results, which is rewritten after every round, and the machine they are from. */

import * as fs from 'node:fs';
import { cpus, release } from 'node:os';
import { dirname, join } from 'node:path';
import type { Figures } from './row.ts';
import { median } from './statistics.ts';

/** The file system types of tmpfs and ramfs. */
const IN_MEMORY = [0x01021994, 0x858458f6];
const SYNCS = 200;

/** Rounds can be added to a result only under the same conditions. */
export interface Conditions {
  readonly title: string;
  readonly commit: string;
  readonly node: string;
  readonly machine: string;
  readonly coldOnly: boolean;
  /** The first is the build under test. */
  readonly sides: readonly string[];
}

export interface Result {
  readonly conditions: Conditions;
  readonly date: string;
  readonly syncMs: number;
  readonly bareMib: number;
  /** By round, then by side. */
  readonly rounds: Figures[][];
  failure?: string;
}

/** By the name of the row. */
export type Results = Record<string, Result>;

/** A figure's values on one side, by round; none if that side lacks the figure. */
export function valuesOf({ rounds }: Result, side: number, figure: string): number[] {
  return rounds.flatMap((round) => round[side]?.[figure] ?? []);
}

export function readResults(path: string): Results {
  return fs.existsSync(path) ? JSON.parse(fs.readFileSync(path, 'utf8')) : {};
}

export function writeResults(path: string, results: Results): void {
  const rows = Object.entries(results).map(
    ([name, result]) => `${JSON.stringify(name)}: ${JSON.stringify(result)}`,
  );
  fs.mkdirSync(dirname(path), { recursive: true });
  fs.writeFileSync(`${path}.part`, `{\n${rows.join(',\n')}\n}\n`);
  fs.renameSync(`${path}.part`, path);
}

/** A hypervisor may give CPUs of different generations the same name, so this adds their numbers. */
export function machine(cpuInfo = fs.readFileSync('/proc/cpuinfo', 'utf8')): string {
  const fields = cpuInfo.matchAll(/^(?:cpu |CPU )?(family|model|part)\t+: (\w+)$/gm);
  const numbers = new Set(fields.map(([, name, value]) => `${name} ${value}`));
  return `${cpus().length} × ${cpus()[0]?.model} (${[...numbers].join(', ')}), Linux ${release()}`;
}

/** The median time of a synced overwrite of 4 KiB: the floor of a put's latency. */
export function syncMs(directory: string): number {
  if (IN_MEMORY.includes(fs.statfsSync(directory).type)) {
    throw new Error(`${directory} is in memory, where a sync is free: give --dir on a disk`);
  }
  const file = fs.openSync(join(directory, 'sync-probe'), 'w');
  const block = Buffer.alloc(4096, 1);
  fs.writeSync(file, Buffer.alloc(SYNCS * block.length));
  fs.fdatasyncSync(file);
  const times = Array.from({ length: SYNCS }, (_, i) => {
    const from = performance.now();
    fs.writeSync(file, block, 0, block.length, i * block.length);
    fs.fdatasyncSync(file);
    return performance.now() - from;
  });
  fs.closeSync(file);
  return median(times);
}
