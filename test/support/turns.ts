// Reads the event-loop measurements that turns.mjs recorded for a member: the longest turn in an
// interval, excluding delays caused by the machine.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';

export interface Turns {
  /** The longest, without pauses for garbage collection and without waiting for a processor. */
  readonly turnMs: number;
  /** The most time on a processor in one turn, which a busy machine hardly changes. */
  readonly ranMs: number;
  /** The longest pause for garbage collection, which a busy machine makes longer. */
  readonly gcMs: number;
}

/** Of a process that wrote into `folder`; `null` as long as it has not told of the whole time. */
export function longestTurn(folder: string, pid: number, from: number, to: number): Turns | null {
  const told = readFileSync(join(folder, `${pid}.turns`), 'latin1')
    .split('\n')
    .map((line) => line.split(' '))
    .map(([kind, ...times]) => ({ kind, times: times.map(Number) }));
  if (!told.some(({ kind, times: [, end = 0] }) => kind === 'turn' && end > to)) return null;
  const during = told.filter(({ times: [began = 0, ended = 0] }) => ended >= from && began <= to);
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

/** Milliseconds of the clock that all processes of the machine share. */
export function monotonicMs(): number {
  return Number(process.hrtime.bigint() / 1000n) / 1000;
}
