/**
 * Writes and verifies backups. For a backend on disk, this runs in a low-priority child process. A
 * worker thread is not enough: V8 would compile its code and collect its garbage on threads shared
 * with the member, which can be neither deprioritized nor throttled.
 */

import { constants, setPriority } from 'node:os';
import { fileURLToPath } from 'node:url';
import { errorMessage } from '../base/errors.ts';
import { type Engine, type EngineSnapshot, pause } from '../base/ports.ts';
import { memberClock } from '../platform/clock.ts';
import { openImage, type Pace } from '../replica/snapshot/snapshot-file.ts';
import { corrupt, isCorrupt } from '../storage/errors.ts';
import { LevelEngine } from '../storage/level-engine.ts';
import { type LostValue, LostValueError, View, type ViewFiles } from '../storage/view.ts';
import { isIntactBackup, verifyBackup, writeBackup } from './backup-file.ts';

export interface BackupJobs {
  /** Writes the engine's current rows, and verifies the file. */
  write(path: string, ownDirs: readonly string[]): Promise<void>;
  isIntact(path: string): Promise<boolean>;
}

/**
 * A job for the child process: back up `source` to `path`. If there is no `source`, the child only
 * verifies the file at `path`.
 */
export interface Job {
  readonly path: string;
  readonly source?: { readonly files: ViewFiles; readonly ownDirs: readonly string[] };
}

/** The child's response. Failures are plain data, because IPC does not keep an error's class. */
type JobResult =
  boolean | { readonly reason: string; readonly damaged?: string; readonly lost?: LostValue };

/** A backup pauses for this many times as long as it worked, to leave CPU and disk to clients. */
const REST_PER_WORK = 3;
const REST_MS_MAX = 50;

export function backupJobs(engine: Engine, signal: AbortSignal): BackupJobs {
  if (engine instanceof LevelEngine) {
    return {
      async write(path, ownDirs) {
        await engine.withView((files) =>
          inChildProcess({ path, source: { files, ownDirs } }, signal),
        );
      },
      isIntact: (path) => inChildProcess({ path }, signal),
    };
  }
  return {
    write: (path, ownDirs) => writeAndVerify(engine.snapshot(), path, ownDirs, pacer(signal)),
    isIntact: (path) => isIntactBackup(path, pacer(signal)),
  };
}

async function inChildProcess(job: Job, signal: AbortSignal): Promise<boolean> {
  const { fork } = await import('node:child_process');
  signal.throwIfAborted();
  const child = fork(fileURLToPath(new URL('./backup-process.cjs', import.meta.url)), {
    execArgv: [],
    serialization: 'advanced',
    stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
    killSignal: 'SIGKILL',
    signal,
  });
  try {
    const result = await new Promise<JobResult>((resolve, reject) => {
      child.on('message', resolve).on('error', reject);
      child.on('close', (code, signalName) =>
        reject(new Error(`the backup process exited without a result: ${signalName ?? code}`)),
      );
      // Without a PID the spawn has failed, and the `error` event will reject the promise.
      if (child.pid === undefined) return;
      lowerPriority(child.pid);
      child.unref();
      child.channel?.unref();
      child.send(job);
    });
    return unwrapResult(result);
  } finally {
    child.kill('SIGKILL');
  }
}

/** Returns the child's result, or reconstructs and throws the error that the child caught. */
export function unwrapResult(result: JobResult): boolean {
  if (typeof result === 'boolean') return result;
  const { damaged, reason, lost } = result;
  if (damaged === undefined) throw new Error(reason);
  throw lost === undefined ? corrupt(damaged, reason) : new LostValueError(damaged, reason, lost);
}

/**
 * Lowers the backup process's CPU priority. Call it right after the fork, because on Linux only
 * threads that start afterwards inherit the new priority.
 */
function lowerPriority(pid: number): void {
  try {
    // Use "below normal": at the lowest priority, a backup would starve on a busy machine.
    setPriority(pid, constants.priority.PRIORITY_BELOW_NORMAL);
  } catch {
    // The inherited priority is already lower, or a sandbox forbids the change. Back up anyway.
  }
}

/** Runs a job that `inChildProcess` sent. It is called in the child process. */
export async function runJob({ path, source }: Job): Promise<JobResult> {
  const pace = pacer(new AbortController().signal);
  if (source === undefined) return isIntactBackup(path, pace);
  try {
    await writeAndVerify(View.of(source.files), path, source.ownDirs, pace);
    return true;
  } catch (error) {
    if (!isCorrupt(error)) return { reason: errorMessage(error) };
    const { cause } = error;
    const reason = errorMessage(cause);
    const failure = { damaged: error.path, reason };
    return error instanceof LostValueError ? { ...failure, lost: error.lost } : failure;
  }
}

async function writeAndVerify(
  view: EngineSnapshot,
  path: string,
  ownDirs: readonly string[],
  pace: Pace,
): Promise<void> {
  const image = await openImage({ snapshot: () => view }, pace);
  const digest = await writeBackup(path, image, ownDirs).finally(() => image.close());
  await verifyBackup(path, { bytes: image.bytes, digest }, pace);
}

/** Throttles the backup in real time, because an embedded member's clock may be frozen. */
function pacer(signal: AbortSignal): Pace {
  let restedMs = memberClock.monotonic();
  return async () => {
    const restMs = (memberClock.monotonic() - restedMs) * REST_PER_WORK;
    if (restMs >= 1) {
      await pause(memberClock, Math.min(Math.round(restMs), REST_MS_MAX), signal);
      restedMs = memberClock.monotonic();
    }
    signal.throwIfAborted();
  };
}
