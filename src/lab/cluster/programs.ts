/** Starts and stops a lab's nodes and members, and finds their processes. */

import { type ExecFileOptions, execFile } from 'node:child_process';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { delimiter, join, resolve } from 'node:path';
import { promisify } from 'node:util';
import which from 'which';
import { isProgramMissing } from '../../platform/missing-program.ts';
import { signalAll } from '../../platform/processes.ts';
import { missingStartSettings } from '../../platform/start-settings.ts';
import { configOf, dataDirOf, fileOf, labError } from '../config/directory.ts';
import { siteOf } from '../config/sites.ts';
import { type Lab, quiet, until } from './lab.ts';
import { asUser } from './user.ts';

export const TOOL_MS_MAX = 120_000;

/** Returns the absolute path of a program that is on the PATH, or else in one of `more`. */
export function findProgram(name: string, more: readonly string[]): string | undefined {
  const path = [process.env['PATH'] ?? '', ...more].join(delimiter);
  const found = which.sync(name, { path, nothrow: true });
  return found === null ? undefined : resolve(found);
}

/** Runs a program to its end. If it is missing, the error says so and has the code ENOENT. */
export async function run(program: string, args: readonly string[], given: ExecFileOptions = {}) {
  const options = { timeout: TOOL_MS_MAX, ...given };
  try {
    return await promisify(execFile)(program, args, { ...options, encoding: 'utf8' });
  } catch (error) {
    if (!isProgramMissing(program, error as Error)) throw error;
    throw Object.assign(new Error(`${program}: command not found`), { code: 'ENOENT' });
  }
}

export async function startProgram(lab: Lab, name: string): Promise<void> {
  lab.end.signal.throwIfAborted();
  if (lab.processes.has(name)) throw labError(`${name} is already running`);
  if (lab.nodes.includes(name)) {
    await lab.watchdogs.attach(lab, name, lab.user);
    const confined = lab.sandbox?.commandOn(name, [lab.patroni, lab.sandbox.configFile], true);
    if (confined !== undefined) return lab.processes.start(name, confined, asUser(null), true);
    const command = [lab.patroni, fileOf(lab, name)] as const;
    const site = lab.setsSite && siteOf(lab.sites, name);
    const env = { ...lab.links.envOf(name), ...(site && { PATRONI_SITE: site }) };
    return lab.processes.start(name, command, asUser(lab.user, env));
  }
  const command = [...lab.etcd, '--config-file', lab.links.memberFile(name)] as const;
  // Go's etcd ignores these variables.
  return lab.processes.start(name, command, asUser(null, missingStartSettings()));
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
  lab.watchdogs.disarm(name);
  if (signal === 'SIGKILL') signalAll(frozen, signal);
  // A killed Patroni leaves its PostgreSQL running.
  if (lab.sandbox !== undefined) await killMachine(lab, name);
  else if (lab.nodes.includes(name) && postmasterOf(lab, name) !== null) {
    const args = ['stop', '-m', 'immediate', '-D', dataDirOf(lab, name)];
    const options = { cwd: lab.folder, ...asUser(lab.user) };
    // pg_ctl fails if PostgreSQL has crashed and left its PID file, which is harmless.
    await run(join(lab.binDir, 'pg_ctl'), args, options).catch(() => undefined);
  }
  lab.links.peers.discardWalOf(name);
  lab.processes.release(name);
}

/** Kills all that runs on a node's machine, such as the commands that PostgreSQL has started. */
async function killMachine(lab: Lab, name: string): Promise<void> {
  if (!lab.nodes.includes(name)) return;
  const disk = statSync(join(lab.folder, name));
  const isOnMachine = (pid: number): boolean => {
    try {
      const root = statSync(`/proc/${pid}/root`);
      return root.ino === disk.ino && root.dev === disk.dev;
    } catch {
      // The process has exited.
      return false;
    }
  };
  const obstacle = (): string | null => {
    const pids = readdirSync('/proc').map(Number).filter(isOnMachine);
    signalAll(pids, 'SIGKILL');
    return pids.length === 0 ? null : `process ${pids[0]} is still running`;
  };
  await until(lab, quiet, `${name} to stop`, obstacle, TOOL_MS_MAX);
}

/** The PID in postmaster.pid, which may be stale. */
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

/** All processes of the machine, except zombies. */
export async function processTable(): Promise<Process[]> {
  const args = ['-A', '-ww', '-o', 'pid=', '-o', 'ppid=', '-o', 'stat=', '-o', 'args='];
  const { stdout } = await run('ps', args, { maxBuffer: 2 ** 26 }).catch(({ message }: Error) =>
    Promise.reject(labError(`this fault needs ps: ${message}`)),
  );
  return [...stdout.matchAll(/^ *(\d+) +(\d+) +([^Z ])\S* +(.*)$/gm)].map(
    ([, pid, parent, state, command = '']) => ({
      pid: Number(pid),
      parent: Number(parent),
      isStopped: state === 'T',
      command,
    }),
  );
}

/** Returns the PIDs of the postmaster and then its children, or none if it is not running. */
export async function postgresPids(lab: Lab, node: string): Promise<number[]> {
  const postmaster = postmasterOf(lab, node);
  const table = await processTable();
  // Matching the data directory guards against a reused PID. A sandbox skips that: it has no
  // foreign processes, and the path differs inside it.
  const dataDir = lab.sandbox ? '' : configOf(lab, node).postgresql.data_dir;
  const own = table.find(({ pid, command }) => pid === postmaster && command.includes(dataDir));
  if (own === undefined) return [];
  return [own, ...table.filter(({ parent }) => parent === own.pid)].map(({ pid }) => pid);
}
