/**
 * The program as a service: what it was started with, whom it tells that it is ready, and what
 * signals do.
 */

import { execFile } from 'node:child_process';
import { closeSync, writeFileSync, writeSync } from 'node:fs';
import { basename } from 'node:path';
import { promisify } from 'node:util';
import type { Log } from '../log/log.ts';
import { drainQueues } from '../log/write-queue.ts';

// As in etcd, SIGTERM and SIGINT stop the program in good order once it is ready, and it then ends
// by that same signal, which systemd takes for a success. Until then they end it at once.

/** As Go names them. */
const STOPPING = { SIGTERM: 'terminated', SIGINT: 'interrupt' } as const;
/** etcd: Go's runtime ends so on SIGQUIT, and where process 1 does not die of a signal. */
const EXIT_GO = 2;

type StopSignal = keyof typeof STOPPING;

/** Called before anything else is done. */
export function prepareForSignals(): void {
  // etcd: of no effect. Node would open its debugger to the machine, or end.
  for (const signal of ['SIGUSR1', 'SIGUSR2'] as const) process.on(signal, () => undefined);
  process.on('SIGQUIT', () => process.exit(EXIT_GO));
  if (process.pid !== 1) return;
  // The kernel keeps signals from process 1 that it does not handle.
  for (const signal of ['SIGTERM', 'SIGINT', 'SIGHUP'] as const) {
    process.on(signal, () => process.exit(EXIT_GO));
  }
}

/**
 * From now on the first signal calls `stop` with Go's name for it, and the process ends when that
 * resolves; more signals meanwhile change nothing. `stop` must not reject.
 */
export function stopOnSignals(stop: (name: string) => Promise<void>): void {
  let isStopping = false;
  for (const signal of Object.keys(STOPPING) as StopSignal[]) {
    process.removeAllListeners(signal);
    process.on(signal, () => {
      if (isStopping) return;
      isStopping = true;
      void stop(STOPPING[signal]).then(() => endBy(signal));
    });
  }
}

function endBy(signal: StopSignal): void {
  if (process.pid === 1) process.exit(0);
  for (const each of Object.keys(STOPPING)) process.removeAllListeners(each);
  drainQueues();
  process.kill(process.pid, signal);
}

// What the packaged `/usr/bin/etcd` leaves to the program that it becomes: sockets that Node cannot
// open, each as `process:descriptor` in a variable of its own. The process is named because a child
// would inherit the variable; reading takes the variable away.

export interface Launched {
  /** As the program was called, for the log. */
  readonly program: string;
  /** Datagram sockets, connected; `null`: not opened. */
  readonly notify: number | null;
  readonly journal: number | null;
}

export function takeLaunched(env: NodeJS.ProcessEnv, pid: number): Launched {
  const notify = take(env, 'NOTIFY_FD', pid);
  const journal = take(env, 'JOURNAL_FD', pid);
  const isLaunched = basename(process.argv0) === 'etcd';
  // So that the process has etcd's name where processes are listed by name.
  if (isLaunched && process.platform === 'linux') writeFileSync('/proc/self/comm', 'etcd');
  const program = isLaunched ? process.argv0 : (process.argv[1] ?? 'etcd');
  return { program, notify, journal };
}

function take(env: NodeJS.ProcessEnv, name: string, pid: number): number | null {
  const match = /^(\d+):(\d+)$/.exec(env[name] ?? '');
  delete env[name];
  return match !== null && Number(match[1]) === pid ? Number(match[2]) : null;
}

// Tells systemd that the program is ready. The message is one datagram from the main process; Node
// cannot open such a socket, so either the launcher has, or `systemd-notify` sends it, which the
// unit must then allow by `NotifyAccess=all`. Without NOTIFY_SOCKET nothing is sent, and that is no
// error.

const READY = 'READY=1';
/** It waits until systemd has read the message. */
const SENDER_MS_MAX = 10_000;

/** Never rejects: a member that nobody waits for is still a member. `socket` is closed. */
export async function notifyReady(socket: number | null, log: Log): Promise<void> {
  log.info('notifying init daemon');
  try {
    await send(socket);
  } catch (error) {
    const reason = error instanceof Error ? error.message : String(error);
    log.error('failed to notify systemd for readiness', { error: reason });
    return;
  }
  log.info('successfully notified init daemon');
}

async function send(socket: number | null): Promise<void> {
  const { NOTIFY_SOCKET: address = '' } = process.env;
  if (socket !== null) {
    writeSync(socket, READY);
    closeSync(socket);
  } else if (address !== '') {
    await promisify(execFile)('systemd-notify', ['--ready'], { timeout: SENDER_MS_MAX });
  }
}
