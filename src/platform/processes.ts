/**
 * The child processes of a lab or of the test kit. Each has a log in one folder, and a guard process
 * stops them all even if this process is killed.
 */

import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync } from 'node:fs';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { setTimeout } from 'node:timers/promises';

export type ProcessOptions = Pick<SpawnOptions, 'uid' | 'gid' | 'env'>;

/** The time allowed for a clean stop, in which Patroni waits for PostgreSQL's last checkpoint. */
const STOP_MS_MAX = 30_000;

/**
 * A script that stops the children if this process dies. When its stdin closes, it sends SIGTERM
 * and later SIGKILL to the PIDs on the last line that it read.
 */
const GUARD = `while read -r line; do pids=$line; done
kill $pids; kill -CONT $pids
for second in $(seq ${STOP_MS_MAX / 1000}); do
  pids=$(for pid in $pids; do kill -0 $pid && echo $pid; done)
  [ -n "$pids" ] || exit
  sleep 1
done
kill -KILL $pids`;

/** The same for temporary processes. It kills their process groups, and removes the folder `$1`. */
const TEMPORARY_GUARD = `while read -r line; do pids=$line; done
for pid in $pids; do kill -KILL -$pid; done
rm -rf "$1" || { sleep 1; rm -rf "$1"; }`;

export class Processes {
  readonly #folder: string;
  readonly #running = new Map<string, ChildProcess>();
  readonly #started = new Set<string>();
  /** The children that have been signalled to exit. */
  readonly #expected = new WeakSet<ChildProcess>();
  readonly #wrapped = new WeakMap<ChildProcess, number>();
  readonly #adopted = new Set<Adopted>();
  readonly #onLost: (name: string) => void;
  readonly #isTemporary: boolean;
  #guard: ChildProcess | undefined;

  /**
   * `onLost` is called when a child exits unexpectedly. Temporary children do not keep this process
   * alive, and their folder is removed with them.
   */
  constructor(folder: string, onLost: (name: string) => void, isTemporary = false) {
    this.#folder = folder;
    this.#onLost = onLost;
    this.#isTemporary = isTemporary;
    if (isTemporary) this.#tellGuard();
  }

  logOf(name: string): string {
    return join(this.#folder, `${name}.log`);
  }

  has(name: string): boolean {
    return this.#running.has(name);
  }

  wasStarted(name: string): boolean {
    return this.#started.has(name);
  }

  pidOf(name: string): number | undefined {
    const child = this.#running.get(name);
    return child && (this.#wrapped.get(child) ?? child.pid);
  }

  /** Whether the program is running and not frozen. */
  isActive(name: string): boolean {
    const pid = this.pidOf(name);
    return pid !== undefined && !this.frozenOf(name).includes(pid);
  }

  /** Starts a program. With `isWrapped`, the command is bubblewrap, and signals go to its child. */
  async start(
    name: string,
    [file, ...args]: readonly [string, ...string[]],
    options: ProcessOptions,
    isWrapped = false,
  ): Promise<void> {
    const log = openSync(this.logOf(name), 'a', 0o600);
    const child = spawn(file, args, {
      // Keeps Ctrl-C from reaching the child, so that the programs can be stopped in order.
      detached: true,
      cwd: this.#folder,
      stdio: ['ignore', log, log, isWrapped ? 'pipe' : 'ignore'],
      ...options,
    });
    closeSync(log);
    if (this.#isTemporary) child.unref();
    await once(child, 'spawn');
    this.#running.set(name, child);
    this.#started.add(name);
    this.#tellGuard();
    child.once('exit', () => {
      this.#running.delete(name);
      // Kill the child's process group, which has helpers such as initdb, but not PostgreSQL.
      if (child.pid !== undefined) signalAll([-child.pid], 'SIGKILL');
      this.#tellGuard();
      if (!this.#expected.has(child)) this.#onLost(name);
    });
    const info = isWrapped ? await text(child.stdio[3] as Readable) : '';
    const pid = /"child-pid": *(\d+)/.exec(info)?.[1];
    if (pid !== undefined) this.#wrapped.set(child, Number(pid));
  }

  async end(name: string, signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    const child = this.#running.get(name);
    if (child === undefined) return;
    this.#expected.add(child);
    const ended = once(child, 'exit');
    signalAll([this.pidOf(name) ?? []].flat(), signal);
    const isSlow = await Promise.race([
      ended.then(() => false),
      setTimeout(STOP_MS_MAX, true, { ref: false }),
    ]);
    if (isSlow) child.kill('SIGKILL');
    await ended;
  }

  /**
   * Registers `pids` as processes of the program `name`, so that they are killed if this one dies.
   * With `isFrozen`, also suspends them. The returned function undoes both.
   */
  adopt(name: string, pids: readonly number[], isFrozen: boolean): () => void {
    const adopted = { name, pids, isFrozen };
    this.#adopted.add(adopted);
    this.#tellGuard();
    if (isFrozen) signalAll(pids, 'SIGSTOP');
    return () => this.#release(adopted);
  }

  frozenOf(name: string): number[] {
    return [...this.#adopted].flatMap((one) => (one.name === name && one.isFrozen ? one.pids : []));
  }

  /** Unregisters the processes that `adopt` registered for `name`, and resumes the frozen ones. */
  release(name: string): void {
    for (const adopted of this.#adopted) if (adopted.name === name) this.#release(adopted);
  }

  close(): void {
    this.#guard?.stdin?.end();
  }

  #release(adopted: Adopted): void {
    if (!this.#adopted.delete(adopted)) return;
    if (adopted.isFrozen) signalAll(adopted.pids, 'SIGCONT');
    this.#tellGuard();
  }

  #tellGuard(): void {
    const pids = [...this.#running.values()].map(({ pid }) => pid);
    const adopted = [...this.#adopted].flatMap((one) => one.pids);
    this.#guard ??= this.#startGuard();
    this.#guard.stdin?.write(`${[...pids, ...adopted].join(' ')}\n`);
  }

  #startGuard(): ChildProcess {
    const script = this.#isTemporary ? TEMPORARY_GUARD : GUARD;
    const guard = spawn('/bin/sh', ['-c', script, 'sh', this.#folder], {
      detached: true,
      stdio: ['pipe', 'ignore', 'ignore'],
    });
    if (this.#isTemporary) guard.unref();
    return guard;
  }
}

interface Adopted {
  readonly name: string;
  readonly pids: readonly number[];
  readonly isFrozen: boolean;
}

export function signalAll(pids: readonly number[], signal: NodeJS.Signals): void {
  for (const pid of pids) {
    try {
      process.kill(pid, signal);
    } catch {
      // Ignore a process that has already exited. A fault that depends on the signal checks
      // afterwards that it worked.
    }
  }
}
