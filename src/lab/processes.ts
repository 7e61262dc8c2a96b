/**
 * The programs of a lab. Each writes to a log of its own in the lab's folder, and none outlives
 * this process, however it ends. It knows nothing of what they do.
 */

import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync, readFileSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';

/** PostgreSQL refuses to run as root; null: everything runs as whoever started the lab. */
export interface User {
  readonly uid: number;
  readonly gid: number;
  readonly home: string;
}

/** Patroni stops PostgreSQL first, which writes out what it has. */
const STOP_MS_MAX = 30_000;
const LOG_LINES_SHOWN = 15;

/** Kills what is on the last line once nobody can write more of them. */
const GUARD = 'while read -r line; do pids=$line; done; kill $pids';

export class Processes {
  readonly #running = new Map<string, ChildProcess>();
  /** Those that were told to end. */
  readonly #expected = new WeakSet<ChildProcess>();
  readonly #guard: ChildProcess;
  readonly #onLost: (name: string) => void;

  /** `onLost` hears of those that end by themselves. */
  constructor(onLost: (name: string) => void) {
    this.#onLost = onLost;
    const stdio = ['pipe', 'ignore', 'ignore'] as const;
    this.#guard = spawn('sh', ['-c', GUARD], { detached: true, stdio: [...stdio] });
  }

  has(name: string): boolean {
    return this.#running.has(name);
  }

  async start(
    name: string,
    [file, ...args]: readonly [string, ...string[]],
    user: User | null,
    env: Readonly<Record<string, string>> = {},
  ): Promise<void> {
    const log = openSync(logOf(name), 'a');
    const account = user === null ? { env: process.env } : asUser(user);
    const child = spawn(file, args, {
      // A terminal's Ctrl-C is for the lab, which ends its programs in their order.
      detached: true,
      stdio: ['ignore', log, log],
      ...account,
      env: { ...account.env, ...env },
    });
    closeSync(log);
    await once(child, 'spawn');
    this.#running.set(name, child);
    this.#tellGuard();
    child.once('exit', () => {
      this.#running.delete(name);
      this.#tellGuard();
      if (!this.#expected.has(child)) this.#onLost(name);
    });
  }

  async end(name: string, signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    const child = this.#running.get(name);
    if (child === undefined) return;
    this.#expected.add(child);
    const ended = once(child, 'exit');
    child.kill(signal);
    const isSlow = await Promise.race([
      ended.then(() => false),
      setTimeout(STOP_MS_MAX, true, { ref: false }),
    ]);
    if (isSlow) child.kill('SIGKILL');
    await ended;
  }

  close(): void {
    this.#guard.stdin?.end();
  }

  #tellGuard(): void {
    const pids = [...this.#running.values()].map(({ pid }) => pid);
    this.#guard.stdin?.write(`${pids.join(' ')}\n`);
  }
}

export function asUser({ uid, gid, home }: User): SpawnOptions {
  return { uid, gid, env: { ...process.env, HOME: home } };
}

const logOf = (name: string): string => `${name}.log`;

export function lastLines(name: string): string {
  return readFileSync(logOf(name), 'utf8').split('\n').slice(-LOG_LINES_SHOWN).join('\n');
}
