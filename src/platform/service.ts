/**
 * Running as a system service: signals, systemd's sockets, and readiness notification.
 */

import { execFile } from 'node:child_process';
import { closeSync, writeFileSync, writeSync } from 'node:fs';
import { basename } from 'node:path';
import { promisify } from 'node:util';
import { errorMessage } from '../base/errors.ts';
import type { StartupObserver } from '../base/ports.ts';
import type { Log } from '../log/log.ts';
import { drainQueues } from '../log/write-queue.ts';
import { openJournalSocket, openNotifySocket } from './systemd-sockets.ts';

// As in etcd, SIGTERM and SIGINT shut a ready server down gracefully. It then re-raises the signal,
// which systemd counts as a clean exit. Before it is ready, they kill it immediately.

/** The shutdown signals, with Go's names for them. */
const STOPPING = { SIGTERM: 'terminated', SIGINT: 'interrupt' } as const;
/**
 * etcd: a Go program exits with this code on SIGQUIT. As PID 1, it also does so on a signal that
 * would kill any other process.
 */
const EXIT_GO = 2;

type StopSignal = keyof typeof STOPPING;

/** Installs the signal handlers for startup. Call it before anything else. */
export function prepareForSignals(): void {
  // etcd: SIGUSR1 and SIGUSR2 are ignored. By default, Node would start its inspector on the first
  // and exit on the second.
  for (const signal of ['SIGUSR1', 'SIGUSR2'] as const) process.on(signal, () => undefined);
  process.on('SIGQUIT', () => process.exit(EXIT_GO));
  if (process.pid !== 1) return;
  // The kernel drops signals to PID 1 unless it has a handler for them.
  for (const signal of ['SIGTERM', 'SIGINT', 'SIGHUP'] as const) {
    process.on(signal, () => process.exit(EXIT_GO));
  }
}

/**
 * The first SIGTERM or SIGINT calls `stop` with Go's name for the signal, and the process exits
 * when that resolves. Further ones are ignored. `stop` must not reject.
 */
export function stopOnSignals(stop: (name: string) => Promise<void>): void {
  let isStopping = false;
  for (const signal of Object.keys(STOPPING) as StopSignal[]) {
    process.removeAllListeners(signal);
    process.on(signal, () => {
      if (isStopping) return;
      isStopping = true;
      void stop(STOPPING[signal]).then(() => exitBySignal(signal));
    });
  }
}

function exitBySignal(signal: StopSignal): void {
  if (process.pid === 1) process.exit(0);
  for (const each of Object.keys(STOPPING)) process.removeAllListeners(each);
  drainQueues();
  process.kill(process.pid, signal);
}

export interface Launched {
  /** The path by which the program was invoked, for the log. */
  readonly program: string;
  /**
   * The descriptors of the datagram sockets connected to systemd's notification service and to its
   * journal. Each is `null` if it is not open.
   */
  readonly notify: number | null;
  readonly journal: number | null;
}

/**
 * Names the process and opens systemd's sockets. Only the single executable and the program of
 * packaging/etcd open them. Both run without Node's warnings, such as the one about node:ffi.
 */
export function takeLaunched(env: NodeJS.ProcessEnv): Launched {
  const name = basename(process.argv0);
  if (name === 'etcd' && process.platform === 'linux') nameProcess();
  const isPackaged = name.includes('etcd') || process.getBuiltinModule('node:sea')?.isSea();
  return {
    program: name === 'etcd' ? process.argv0 : (process.argv[1] ?? 'etcd'),
    notify: isPackaged ? openNotifySocket(env['NOTIFY_SOCKET']) : null,
    journal: isPackaged ? openJournalSocket() : null,
  };
}

/** Makes `ps` and `pgrep` show the process as etcd. */
function nameProcess(): void {
  try {
    writeFileSync('/proc/self/comm', 'etcd');
  } catch {
    // Ignore the failure: a sandbox can make /proc read-only, and the process name is cosmetic.
  }
}

// systemd expects readiness as a datagram from the main process. If its socket is not open, we run
// `systemd-notify`, which requires `NotifyAccess=all` in the unit. Without NOTIFY_SOCKET nothing is
// sent, and that is not an error.

const READY = 'READY=1';
/** Timeout for `systemd-notify`, which blocks until systemd has read the message. */
const SENDER_MS_MAX = 10_000;

/** Notifies systemd and closes `socket`. A failure is only logged; the member keeps serving. */
export async function notifyReady(socket: number | null, log: Log): Promise<void> {
  log.info('notifying init daemon');
  try {
    await send(socket, READY, '--ready');
    if (socket !== null) closeSync(socket);
  } catch (error) {
    const reason = error instanceof Error ? error.message : String(error);
    log.error('failed to notify systemd for readiness', { error: reason });
    return;
  }
  log.info('successfully notified init daemon');
}

/** Extends systemd's start timeout to a minute from now, unless `TimeoutStartSec` ends later. */
const EXTEND = 'EXTEND_TIMEOUT_USEC=60000000';
const EXTEND_EVERY_MS = 2000;

/**
 * Reports a member's startup to systemd. Progress extends the start timeout, so that systemd does
 * not restart a member during a long catch-up. A member that makes no progress does time out, and
 * `systemctl status` shows what it is waiting for.
 */
export class StartupReport implements StartupObserver {
  readonly #socket: number | null;
  readonly #log: Log;
  /**
   * Resolves when all queued messages have been sent to systemd. They are sent one at a time,
   * because each may start a `systemd-notify` process.
   */
  #sending: Promise<void> = Promise.resolve();
  #extendedMs = performance.now();
  #status = '';
  #isBlocked = false;
  #isReady = false;

  constructor(socket: number | null, log: Log) {
    this.#socket = socket;
    this.#log = log;
  }

  progressed(): void {
    // Do not extend the timeout while the member is blocked from joining. A learner that cannot be
    // promoted still applies entries, which counts as progress, so it would never time out.
    if (this.#isBlocked || performance.now() - this.#extendedMs < EXTEND_EVERY_MS) return;
    this.#extendedMs = performance.now();
    this.#send(EXTEND);
  }

  waiting(what: string): void {
    if (!this.#isBlocked) this.#show(`waiting for ${what}`);
  }

  blocked(reason: string | null): void {
    this.#isBlocked = reason !== null;
    this.#show(reason === null ? '' : `waiting to join the cluster: ${reason}`);
  }

  /** Clears the text that `systemctl status` shows, and tells systemd that the member is ready. */
  async ready(): Promise<void> {
    this.#show('');
    this.#isReady = true;
    await this.#sending;
    await notifyReady(this.#socket, this.#log);
  }

  #show(status: string): void {
    if (status === this.#status) return;
    this.#status = status;
    // Safety: replace control characters. The status may contain text from a peer, and systemd
    // would read whatever follows a newline as another message, such as `READY=1`.
    this.#send(`STATUS=${status.replace(/\p{Cc}/gu, ' ')}`);
  }

  #send(message: string): void {
    if (this.#isReady) return;
    this.#sending = this.#sending
      .then(() => send(this.#socket, message))
      .catch((error: unknown) =>
        this.#log.warn('failed to notify systemd', { message, error: errorMessage(error) }),
      );
  }
}

async function send(socket: number | null, message: string, argument = message): Promise<void> {
  const { NOTIFY_SOCKET: address = '' } = process.env;
  if (socket !== null) writeSync(socket, message);
  else if (address !== '') {
    await promisify(execFile)('systemd-notify', [argument], { timeout: SENDER_MS_MAX });
  }
}
