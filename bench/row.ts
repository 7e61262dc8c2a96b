/** What a row of the benchmark is: something to measure, and how to report it. */

import type { Cluster } from './cluster.ts';
import type { Side } from './sides.ts';

/** The results of one round on one server, by name. */
export type Figures = Record<string, number>;

/** What a row gets for one round on one server. */
export interface Site {
  readonly side: Side;
  /** Not started yet. The runner stops it and removes its data. */
  readonly cluster: Cluster;
  /** The path of etcd's `benchmark` tool. */
  readonly tool: string;
  readonly scale: number;
  readonly coldOnly: boolean;
  /** The prefix of the files in which a fault keeps its logs. */
  readonly logs: string | undefined;
}

/** A figure in the report. Lower is better, unless it is a rate. */
export interface Line {
  readonly figure: string;
  readonly what: string;
  readonly isRate?: true;
  /** It is often 0, so it is shown without a ratio. */
  readonly isCount?: true;
  /** The worst acceptable ratio to etcd. */
  readonly goal?: number | undefined;
  /** The highest acceptable value. */
  readonly limit?: number;
}

/** Ratios to etcd: the lowest throughput cold and warm, and the highest warm p99. */
export interface LoadGoals {
  readonly cold?: number;
  readonly warm?: number;
  readonly p99?: number;
}

export const GROUPS = [
  'three',
  'one',
  'watch',
  'page',
  'operations',
  'aged',
  'faults',
  'dcs',
  'other',
] as const;
export type Group = (typeof GROUPS)[number];

export interface Row {
  readonly name: string;
  readonly group: Group;
  /** Missing for a fault and for a load of etcd's tool, whose figures are always the same. */
  readonly lines?: readonly Line[];
  readonly goals?: LoadGoals;
  /** The run exits with 1 if one of its lines misses its goal. */
  readonly mustMeetGoals?: true;
  /** The figure that `--guard` compares. By default it is the warm CPU time of a load. */
  readonly guarded?: string;
  /** It mostly waits, so it runs beside other such rows. */
  readonly isLight?: boolean;
  /** What replaces the reference etcd, if that lacks the feature. */
  readonly reference?: 'none' | 'etcd 3.4';
  title(scale: number): string;
  /** Rejects if a request fails or the resulting state is wrong. */
  measure(site: Site): Promise<Figures>;
}

export function scaled(size: number, scale: number): number {
  return Math.max(1, Math.round(size * scale));
}

/** `12 345`, as the docs write it. */
export function grouped(value: number): string {
  return Math.round(value).toLocaleString('en-US').replaceAll(',', ' ');
}

export function check(what: string, found: unknown, expected: unknown): void {
  if (found !== expected) throw new Error(`${what}: found ${found}, expected ${expected}`);
}
