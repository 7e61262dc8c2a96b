/**
 * The reading and writing of a backup. For a backend on disk it runs in a worker thread: its
 * buffers set off a full garbage collection every few megabytes, which clients would wait for.
 */

import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { type Engine, type EngineSnapshot, pause } from '../base/ports.ts';
import { memberClock } from '../platform/clock.ts';
import { openImage, type Pace } from '../replica/snapshot-file.ts';
import { corrupt, isCorrupt } from '../storage/errors.ts';
import { LevelEngine } from '../storage/level-engine.ts';
import { View, type ViewFiles } from '../storage/view.ts';
import { isIntactBackup, verifyBackup, writeBackup } from './backup-file.ts';

export interface BackupJobs {
  /** Writes the engine's current rows, and verifies the file. */
  write(path: string, ownDirs: readonly string[]): Promise<void>;
  isIntact(path: string): Promise<boolean>;
}

/** Without `source`, the file exists and is only checked. */
export interface Job {
  readonly path: string;
  readonly source?: { readonly files: ViewFiles; readonly ownDirs: readonly string[] };
}

/** Damage is a result, because an error loses its class on its way between threads. */
type JobResult = boolean | { readonly damaged: string; readonly reason: string };

/** Milliseconds of rest for each one of work, which leaves the CPU and the disk to clients. */
const REST_PER_WORK = 3;
const REST_MS_MAX = 50;

export function backupJobs(engine: Engine, signal: AbortSignal): BackupJobs {
  if (engine instanceof LevelEngine) {
    return {
      async write(path, ownDirs) {
        await engine.withView((files) => inThread({ path, source: { files, ownDirs } }, signal));
      },
      isIntact: (path) => inThread({ path }, signal),
    };
  }
  return {
    write: (path, ownDirs) => writeAndVerify(engine.snapshot(), path, ownDirs, pacer(signal)),
    isIntact: (path) => isIntactBackup(path, pacer(signal)),
  };
}

async function inThread(job: Job, signal: AbortSignal): Promise<boolean> {
  signal.throwIfAborted();
  const file = new URL('./backup-thread.cjs', import.meta.url);
  const worker = new Worker(file, { workerData: job, execArgv: [] });
  try {
    const result = await new Promise<JobResult>((resolve, reject) => {
      worker.on('message', resolve).on('error', reject).unref();
      const ended = (): void => reject(new Error('the backup thread exited without a result'));
      once(worker, 'exit', { signal }).then(ended, reject);
    });
    if (typeof result === 'boolean') return result;
    throw corrupt(result.damaged, result.reason);
  } finally {
    await worker.terminate();
  }
}

/** The thread's side of `inThread`. */
export async function runJob({ path, source }: Job): Promise<JobResult> {
  const pace = pacer(new AbortController().signal);
  if (source === undefined) return isIntactBackup(path, pace);
  try {
    await writeAndVerify(View.of(source.files), path, source.ownDirs, pace);
    return true;
  } catch (error) {
    if (!isCorrupt(error)) throw error;
    const { cause } = error;
    return { damaged: error.path, reason: cause instanceof Error ? cause.message : String(cause) };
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

/** In real time, because an embedded member's clock may stand still. */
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
