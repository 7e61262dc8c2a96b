/** Handles the output directory, exit codes and signals for both `run` and `check`. */

import { readdirSync, rmSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { errorMessage } from '../../base/errors.ts';
import { CommandError, type Flag } from '../../cli/commands/command.ts';
import { EXIT_CODES, type Result } from './result.ts';

const ENDINGS = ['SIGINT', 'SIGTERM', 'uncaughtException'] as const;

export const OUT_FLAG: Flag = {
  name: 'out',
  kind: 'string',
  default: 'patroni-results',
  usage: 'directory for the JSON, JUnit and HTML results and the logs',
  isDirectory: true,
};

export async function exitWith(work: Promise<Result['status']>): Promise<void> {
  const status = await work.catch((error) => {
    throw new CommandError(EXIT_CODES.error, errorMessage(error));
  });
  if (status !== 'passed') throw new CommandError(EXIT_CODES[status], '');
}

/** Removes the logs of an earlier run whose results had the path `base`. */
export function removeLogs(base: string): void {
  for (const file of readdirSync(dirname(base))) {
    const name = /^(.*?)(\.lab\d+)?\.(pg\d|etcd\d|haproxy)\.log$/.exec(file)?.[1];
    if (name === basename(base)) rmSync(join(dirname(base), file));
  }
}

/**
 * Runs `work`, and turns signals and uncaught exceptions into a rejection, so that the caller
 * chooses the exit code.
 */
export async function untilEnded(work: (signal: AbortSignal) => Promise<void>): Promise<void> {
  const controller = new AbortController();
  const end = (cause: unknown): void =>
    controller.abort(new Error(`interrupted by ${errorMessage(cause)}`));
  for (const event of ENDINGS) process.on(event, end);
  try {
    await work(controller.signal);
  } finally {
    for (const event of ENDINGS) process.off(event, end);
  }
  controller.signal.throwIfAborted();
}
