// Reads the event-loop measurements that turns.mjs recorded for a member: the longest turn in an
// interval, excluding delays caused by the machine.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';

export interface Turns {
  /** The longest turn, excluding GC pauses and time spent waiting for a CPU. */
  readonly turnMs: number;
  /** The most CPU time used in one turn, which other load on the machine hardly affects. */
  readonly ranMs: number;
  /** The longest pause for garbage collection, which a busy machine makes longer. */
  readonly gcMs: number;
}

/** Reads the records of `pid` in `folder`. Returns `null` until they cover the whole interval. */
export function longestTurn(folder: string, pid: number, from: number, to: number): Turns | null {
  const records = readFileSync(join(folder, `${pid}.turns`), 'latin1')
    .split('\n')
    .map((line) => line.split(' '))
    .map(([kind, ...times]) => ({ kind, times: times.map(Number) }));
  if (!records.some(({ kind, times: [, end = 0] }) => kind === 'turn' && end > to)) return null;
  const during = records.filter(
    ({ times: [began = 0, ended = 0] }) => ended >= from && began <= to,
  );
  const pauses = during.filter(({ kind }) => kind === 'gc').map(({ times }) => times);
  const gcMs = Math.max(0, ...pauses.map(([began = 0, ended = 0]) => ended - began));
  const turns = during.filter(({ kind }) => kind === 'turn').map(({ times }) => times);
  const own = turns.map(([began = 0, ended = 0, waited = 0]) => {
    const paused = pauses.reduce((sum, [start = 0, end = 0]) => {
      return sum + Math.max(0, Math.min(end, ended) - Math.max(start, began));
    }, 0);
    return ended - began - Math.max(waited, paused);
  });
  const ranMs = Math.max(0, ...turns.map(([, , , ran = 0]) => ran));
  return {
    turnMs: Math.round(Math.max(0, ...own)),
    ranMs: Math.round(ranMs),
    gcMs: Math.round(gcMs),
  };
}

/** The machine's monotonic clock, in milliseconds. It is comparable across processes. */
export function monotonicMs(): number {
  return Number(process.hrtime.bigint() / 1000n) / 1000;
}
