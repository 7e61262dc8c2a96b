/** Measures what an operation costs a member and another of its clients. */

import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { unaryMethods } from '../../src/client/rpc.ts';
import { Connection } from '../../test/support/grpc.ts';
import { type Cluster, type Member, SEED } from '../cluster.ts';
import { childrenCpuMs, elapsedMs } from '../processes.ts';
import type { Figures, Line } from '../row.ts';

const BYSTANDER_PAUSE_MS = 50;
/** A member is idle if it takes at most `IDLE_CPU_MS` in a window. */
const WINDOW_MS = 300;
const IDLE_CPU_MS = 8;
const WINDOWS_MAX = 30;

/** Unlike `cpuMs`, this resolves less than a millisecond, and includes finished child processes. */
function exactCpuMs({ program: { pid } }: Member): number {
  const threads = `/proc/${pid}/task`;
  const nanoseconds = (thread: string): number =>
    Number.parseInt(readFileSync(`${threads}/${thread}/schedstat`, 'latin1'), 10);
  return readdirSync(threads).reduce(
    (sum, one) => sum + nanoseconds(one) / 1e6,
    childrenCpuMs(pid),
  );
}

/** Gives the background work of a start or of an earlier operation some seconds to end. */
async function settle(member: Member): Promise<void> {
  for (let window = 0; window < WINDOWS_MAX; window++) {
    const before = exactCpuMs(member);
    await sleep(WINDOW_MS);
    if (exactCpuMs(member) - before <= IDLE_CPU_MS) return;
  }
}

/** The highest latency of linearizable reads on a connection of their own, while `work` runs. */
async function longestWait(member: Member, work: () => Promise<void>): Promise<number> {
  const connection = new Connection(member.url);
  const read = (): Promise<unknown> => connection.call(unaryMethods.range, { key: SEED.key });
  let longest = 0;
  let isOver = false;
  const keepReading = async (): Promise<void> => {
    for (; !isOver; await sleep(BYSTANDER_PAUSE_MS))
      longest = Math.max(longest, await elapsedMs(read));
  };
  const end = (): void => {
    isOver = true;
  };
  try {
    await read();
    await Promise.all([work().finally(end), keepReading()]);
    return longest;
  } finally {
    connection.close();
  }
}

/** Runs `work` several `times` on the only member, and returns the figures of `costLines`. */
export async function costOf(
  cluster: Cluster,
  name: string,
  times: number,
  work: (index: number) => Promise<unknown>,
): Promise<Figures> {
  const member = await cluster.leader();
  await settle(member);
  // This resets the peak RSS.
  writeFileSync(`/proc/${member.program.pid}/clear_refs`, '5');
  let cpu = 0;
  const wait = await longestWait(member, async () => {
    await cluster.timed(name, async () => {
      const before = exactCpuMs(member);
      for (let index = 0; index < times; index++) await work(index);
      cpu = (exactCpuMs(member) - before) / times;
    });
  });
  return { [`${name}.cpu`]: cpu, [`${name}.rss`]: cluster.memory().rss, [`${name}.wait`]: wait };
}

export function costLines(name: string, what: string, goal?: number): Line[] {
  return [
    { figure: `${name}.cpu`, what: `${what}: CPU time, ms`, goal },
    { figure: `${name}.rss`, what: 'its peak RSS, MiB' },
    { figure: `${name}.wait`, what: "a bystander's longest wait, ms" },
  ];
}
