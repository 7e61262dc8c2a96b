/** Starts and stops a lab's nodes and members, and finds their processes and last messages. */

import { execFile } from 'node:child_process';
import { closeSync, existsSync, fstatSync, openSync, readFileSync, readSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { configOf, type Directory, dataDirOf, fileOf, labError, logsOf } from './directory.ts';
import type { Lab } from './lab.ts';
import { asUser, signalAll } from './processes.ts';
import { decisionIn } from './timeline.ts';

const TAIL_BYTES = 64 * 1024;
const LOG_LINES_SHOWN = 15;
const TOOL_MS_MAX = 60_000;

export const run = promisify(execFile);

export async function startProgram(lab: Lab, name: string): Promise<void> {
  lab.end.signal.throwIfAborted();
  if (lab.processes.has(name)) throw labError(`${name} is already running`);
  if (lab.nodes.includes(name)) {
    const command = [lab.patroni, fileOf(lab, name)] as const;
    return lab.processes.start(name, command, lab.user, lab.links.envOf(name));
  }
  const [node = '', program = ''] = process.argv;
  const file = lab.links.memberFile(name);
  return lab.processes.start(name, [node, '--no-warnings', program, '--config-file', file], null);
}

export async function startIfDown(lab: Lab, names: readonly string[]): Promise<void> {
  for (const name of names) if (!lab.processes.has(name)) await startProgram(lab, name);
}

export async function stopProgram(
  lab: Lab,
  name: string,
  signal: 'SIGTERM' | 'SIGKILL',
): Promise<void> {
  if (!lab.processes.wasStarted(name)) return;
  const frozen = lab.processes.frozenOf(name);
  if (signal === 'SIGTERM') lab.processes.release(name);
  await lab.processes.end(name, signal);
  if (signal === 'SIGKILL') signalAll(frozen, signal);
  // A killed Patroni leaves its PostgreSQL running.
  if (lab.nodes.includes(name) && postmasterOf(lab, name) !== null) {
    const args = ['stop', '-m', 'immediate', '-D', dataDirOf(lab, name)];
    const options = { cwd: lab.folder, timeout: TOOL_MS_MAX, ...asUser(lab.user) };
    // It fails if PostgreSQL has crashed and left its PID file.
    await run(join(lab.binDir, 'pg_ctl'), args, options).catch(() => undefined);
  }
  lab.processes.release(name);
}

/** According to its PID file, which may be stale. */
export function postmasterOf(lab: Lab, node: string): number | null {
  try {
    const text = readFileSync(join(dataDirOf(lab, node), 'postmaster.pid'), 'utf8');
    return Number(/^\d+/.exec(text)?.[0]) || null;
  } catch {
    return null;
  }
}

interface Process {
  readonly pid: number;
  readonly parent: number;
  readonly isStopped: boolean;
  readonly command: string;
}

/** Without zombies. */
export async function processTable(): Promise<Process[]> {
  const args = ['-A', '-ww', '-o', 'pid=', '-o', 'ppid=', '-o', 'stat=', '-o', 'args='];
  const { stdout } = await run('ps', args, { timeout: TOOL_MS_MAX, maxBuffer: 2 ** 26 }).catch(
    ({ message }: Error) => Promise.reject(labError(`this fault needs ps: ${message}`)),
  );
  return [...stdout.matchAll(/^ *(\d+) +(\d+) +([^Z ])\S* +(.*)$/gm)].map(
    ([, pid, parent, state, command = '']) => ({
      ...{ pid: Number(pid), parent: Number(parent) },
      ...{ isStopped: state === 'T', command },
    }),
  );
}

/** The postmaster and then its children. Empty if it is not running. */
export async function postgresPids(lab: Lab, node: string): Promise<number[]> {
  const postmaster = postmasterOf(lab, node);
  const table = await processTable();
  const { data_dir: dataDir } = configOf(lab, node).postgresql;
  const own = table.find(({ pid, command }) => pid === postmaster && command.includes(dataDir));
  if (own === undefined) return [];
  return [own, ...table.filter(({ parent }) => parent === own.pid)].map(({ pid }) => pid);
}

function tail(path: string): string[] {
  if (!existsSync(path)) return [];
  const file = openSync(path, 'r');
  const buffer = Buffer.alloc(TAIL_BYTES);
  const position = Math.max(fstatSync(file).size - TAIL_BYTES, 0);
  const length = readSync(file, buffer, { position });
  closeSync(file);
  return buffer.toString('utf8', 0, length).trimEnd().split('\n');
}

export function lastLines(lab: Directory, name: string): string {
  const logs = logsOf(lab, name);
  return logs.map((log) => [`${log}:`, ...tail(log).slice(-LOG_LINES_SHOWN)].join('\n')).join('\n');
}

/** What Patroni last decided, and any recent fatal error of PostgreSQL. */
export function lastMessageOf(lab: Directory, node: string): string {
  const lines = logsOf(lab, node).flatMap(tail);
  const decision = lines.map(decisionIn).findLast(Boolean) ?? 'nothing';
  const fatal = lines
    .slice(-LOG_LINES_SHOWN)
    .map((line) => /FATAL: {2}(?!the database system is)(.*)/.exec(line)?.[1])
    .findLast(Boolean);
  return `Patroni says "${decision}"${fatal === undefined ? '' : `, PostgreSQL "${fatal}"`}`;
}
