/** A lab for one run, in a directory that is removed even if this process is killed. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdtempSync, realpathSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { errorMessage } from '../../base/errors.ts';
import type { Print } from '../cluster/lab.ts';
import { keepLogs } from '../cluster/logs.ts';
import type { LabOptions } from '../config/options.ts';
import { openLab, type Session } from '../session.ts';

/**
 * A script that removes the directory once its stdin closes, which happens when this process dies.
 * It first waits for the PID files to disappear, because stopping PostgreSQL needs them.
 */
const REMOVER = `read -r _
for _ in $(seq 60); do ls "$1"/lab/*/data/postmaster.pid || break; sleep 1; done
for _ in 1 2 3; do sleep 1; rm -rf "$1"; done`;

export interface Surroundings {
  /** The path prefix for the copies of the lab's logs. Each log's file name is appended to it. */
  readonly logPrefix: string;
  /** Where the temporary directory is made. The default is that of the system. */
  readonly tmp?: string | undefined;
  readonly print: Print;
  readonly signal: AbortSignal;
}

/**
 * Starts a lab, runs `work` and stops the lab. Without `options.dir`, the lab runs in a temporary
 * directory, of which only the logs are kept.
 */
export function withLab(
  options: Partial<LabOptions>,
  around: Surroundings,
  work: (session: Session) => Promise<void>,
): Promise<void> {
  return withDirectory(options.dir, around, async (dir) => {
    const session = await openLab({ ...options, dir }, around.print, around.signal);
    const started = session.start();
    await started.then(() => work(session)).finally(() => session.close());
  });
}

/**
 * Runs `work` in the directory `given`, or else in a temporary one. Its logs are then copied to
 * `logPrefix`, and log paths in an error's message are replaced with those of the copies.
 */
export function withDirectory(
  given: string | undefined,
  { logPrefix, tmp = tmpdir() }: Surroundings,
  work: (dir: string) => Promise<void>,
): Promise<void> {
  const runIn = async (dir: string): Promise<void> => {
    try {
      await work(dir);
    } catch (error) {
      const [head, ...paths] = errorMessage(error).split(`${dir}/`);
      const moved = paths.map((rest) => (/^\w+\.log/.test(rest) ? logPrefix : `${dir}/`) + rest);
      if (moved.length > 0 && Error.isError(error)) error.message = [head, ...moved].join('');
      throw error;
    } finally {
      await keepLogs(dir, logPrefix);
    }
  };
  return given === undefined ? inTemporaryDirectory(tmp, runIn) : runIn(given);
}

async function inTemporaryDirectory(tmp: string, work: (dir: string) => Promise<void>) {
  const parent = mkdtempSync(join(realpathSync(tmp), 'patroni-lab-'));
  const remover = spawn('sh', ['-c', REMOVER, 'sh', parent], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
  });
  try {
    await once(remover, 'spawn');
    // Make the directory accessible, because PostgreSQL runs as another user if the lab is root.
    chmodSync(parent, 0o755);
    await work(join(parent, 'lab'));
  } finally {
    await rm(parent, { recursive: true, force: true, maxRetries: 3 });
    remover.kill();
  }
}
