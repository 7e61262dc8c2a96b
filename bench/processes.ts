/** Starts processes that do not outlive the benchmark, and reads their CPU time and memory. */

import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Program } from '../test/support/program.ts';

const RUN_MS_MAX = 600_000;
/** /proc counts in USER_HZ, which is 100. */
const TICK_MS = 10;

/**
 * A script that makes Node print its memory at exit. `process.resourceUsage().maxRSS` would start
 * at the size of the parent process.
 */
export const PRINT_STATUS =
  "process.on('exit', () => fs.writeSync(2, fs.readFileSync('/proc/self/status')))";

const running = new Set<Program>();

/** The program's environment is `env` and what `Program` passes on. */
export function launch(command: readonly string[], env: NodeJS.ProcessEnv = {}): Program {
  return killedAtExit(new Program(command, { env }));
}

export function killedAtExit(program: Program): Program {
  const forget = (): boolean => running.delete(program);
  running.add(program);
  program.ended.then(forget, forget);
  return program;
}

export function killAll(): void {
  for (const program of running) program.kill('SIGKILL');
}

/** Makes a directory for the members' data. At exit, kills all programs and removes it. */
export function runDirectory(parent: string): string {
  const directory = mkdtempSync(join(parent, 'etcd-bench-'));
  process.once('exit', () => {
    killAll();
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  });
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.once(signal, () => process.exit(1));
  return directory;
}

/** Rejects unless the program exits with 0. */
export async function run(
  command: readonly string[],
  env: NodeJS.ProcessEnv = {},
): Promise<Program> {
  const program = launch(command, env);
  const timer = setTimeout(() => program.kill('SIGKILL'), RUN_MS_MAX);
  const { code, signal } = await program.ended.finally(() => clearTimeout(timer));
  if (code === 0) return program;
  throw new Error(
    `${command.join(' ')} exited with ${code ?? signal}:\n${program.log.slice(-1500)}`,
  );
}

/** Adds the user and system time that start at field `at` of /proc/PID/stat, after the name. */
function statMs(pid: number, at: number): number {
  const fields = readFileSync(`/proc/${pid}/stat`, 'latin1').replace(/.*\) /, '').split(' ');
  return (Number(fields[at]) + Number(fields[at + 1])) * TICK_MS;
}

/** Of all threads, user and system. */
export function cpuMs(pid: number): number {
  return statMs(pid, 11);
}

/** The CPU time of the child processes that have exited. */
export function childrenCpuMs(pid: number): number {
  return statMs(pid, 13);
}

function statusMib(status: string, field: string): number {
  const kib = new RegExp(`^${field}:\\s+(\\d+) kB`, 'm').exec(status)?.[1];
  if (kib === undefined) throw new Error(`the process has no ${field}: it has exited`);
  return Number(kib) / 1024;
}

/** The peak RSS in the text of /proc/PID/status. */
export function peakMib(status: string): number {
  return statusMib(status, 'VmHWM');
}

/** The private memory in that text, which the kernel can neither share nor drop. It has no peak. */
export function anonymousMib(status: string): number {
  return statusMib(status, 'RssAnon');
}

export async function elapsedMs(work: () => Promise<unknown>): Promise<number> {
  const from = performance.now();
  await work();
  return performance.now() - from;
}

/** Rejects unless `holds` comes true in time. */
export async function until(
  what: string,
  holds: () => boolean | Promise<boolean>,
  { msMax = 30_000, pollMs = 50 } = {},
): Promise<void> {
  for (const end = performance.now() + msMax; !(await holds()); await sleep(pollMs)) {
    if (performance.now() > end) throw new Error(`not within ${msMax / 1000} s: ${what}`);
  }
}

/** Runs `work` for 0 to `count` - 1, `width` at a time. */
export async function inParallel(
  count: number,
  width: number,
  work: (index: number, worker: number) => Promise<unknown>,
): Promise<void> {
  let next = 0;
  const workers = Array.from({ length: width }, async (_, worker) => {
    while (next < count) await work(next++, worker);
  });
  await Promise.all(workers);
}
