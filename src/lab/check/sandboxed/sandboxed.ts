/**
 * Runs a lab in a child process that has no access to the host's network and can write only to the
 * lab's directory. When this process exits, the kernel kills the child and its descendants.
 */

import { spawn } from 'node:child_process';
import { dirname } from 'node:path';
import { must } from '../../../base/assert.ts';
import type { Blueprint } from '../../sandbox/build.ts';
import { NoSandbox } from '../../sandbox/layout.ts';
import type { Options } from '../../scenario/scenario.ts';
import { type Surroundings, withDirectory } from '../../scenario/temporary.ts';
import type { Reading } from '../classes.ts';
import type { TrialRunner } from '../trials/trial.ts';
import { NotFormed } from './formation.ts';
import { type Reply, type Request, type Response, WORKER_WORD } from './sandbox-worker.ts';

const ERROR_LENGTH_MAX = 2000;

type Ask = (request: Request) => Promise<Reply>;

async function withWorker(
  { host }: Blueprint,
  dir: string,
  signal: AbortSignal,
  work: (ask: Ask) => Promise<void>,
): Promise<void> {
  const args = [
    ...(host.programs.user === null ? ['--unshare-user', '--uid', '0', '--gid', '0'] : []),
    '--unshare-net',
    '--unshare-pid',
    '--unshare-ipc',
    '--die-with-parent',
    '--cap-add',
    'ALL',
    '--ro-bind',
    '/',
    '/',
    '--dev',
    '/dev',
    '--proc',
    '/proc',
    '--tmpfs',
    '/run',
    '--bind',
    dirname(dir),
    dirname(dir),
    '--setenv',
    'TMPDIR',
    dirname(dir),
    process.execPath,
    '--no-warnings',
    process.argv[1] ?? '',
    'lab',
    WORKER_WORD,
  ];
  signal.throwIfAborted();
  const child = spawn(host.tools.bwrap, args, {
    serialization: 'advanced',
    stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
    detached: true,
  });
  // Kill the whole group: early in its start, bubblewrap's child does not yet die with its parent.
  const kill = (): void => {
    const isRunning = child.exitCode === null && child.signalCode === null;
    if (isRunning && child.pid !== undefined) process.kill(-child.pid, 'SIGKILL');
  };
  signal.addEventListener('abort', kill);
  let errors = '';
  const note = (text: unknown): void => {
    errors = (errors + text).slice(0, ERROR_LENGTH_MAX);
  };
  child.on('error', note).stderr?.on('data', note);
  const closed = new Promise<null>((resolve) => child.once('close', () => resolve(null)));
  const ask: Ask = async (request) => {
    const responded = new Promise<Response>((resolve) => child.once('message', resolve));
    // A send error is ignored: the worker has then exited, and its stderr is reported below.
    child.send(request, () => undefined);
    const response = await Promise.race([responded, closed]);
    signal.throwIfAborted();
    if (response === null) throw new NoSandbox(errors.trim() || "the lab's process has exited");
    if (!('kind' in response)) return response;
    throw new { NotFormed, NoSandbox, Error }[response.kind](response.message);
  };
  try {
    await work(ask);
  } finally {
    signal.removeEventListener('abort', kill);
    kill();
    await closed;
  }
}

/**
 * Starts a lab in a sandbox, calls `work` and cleans up. Throws `NoSandbox` if the system cannot
 * create the sandbox, and `NotFormed` if the nodes do not form a cluster. Without `work`, it only
 * builds and verifies the sandbox, and starts no node.
 */
export function withSandbox(
  options: Options,
  blueprint: Blueprint,
  around: Surroundings,
  work?: (run: TrialRunner, refusals: readonly Reading[]) => Promise<void>,
): Promise<void> {
  return withDirectory(undefined, around, (dir) =>
    withWorker(blueprint, dir, around.signal, async (ask) => {
      const verb = work ? 'start' : 'try';
      const { refusals = [] } = await ask({ verb, options: { ...options, dir }, blueprint });
      await work?.(async ({ name: failure, writesWal }, given, logs) => {
        // The worker receives only the failure's name, so it would miss an overridden `writesWal`.
        // Set `walBytes` to 0 to tell it to write no extra WAL.
        const walBytes = writesWal ? given.walBytes : 0;
        const demands = { ...given, walBytes, readings: [...refusals, ...given.readings] };
        return must((await ask({ verb: 'run', failure, demands, logs })).outcome, 'an outcome');
      }, refusals);
    }),
  );
}
