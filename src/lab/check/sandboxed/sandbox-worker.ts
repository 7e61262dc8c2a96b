/** The process inside a sandbox. It starts one lab and runs the failures that its parent sends. */

import { once } from 'node:events';
import { join } from 'node:path';
import { must } from '../../../base/assert.ts';
import { errorMessage } from '../../../base/errors.ts';
import { run } from '../../cluster/programs.ts';
import type { LabOptions } from '../../config/options.ts';
import { type Blueprint, buildSandbox } from '../../sandbox/build.ts';
import { NoSandbox } from '../../sandbox/layout.ts';
import { Breach } from '../../sandbox/verify.ts';
import { Session } from '../../session.ts';
import type { Reading } from '../classes.ts';
import { failuresOf } from '../trials/failures.ts';
import type { Demands } from '../trials/findings.ts';
import { type Outcome, runTrial } from '../trials/trial.ts';
import { form, NotFormed } from './formation.ts';
import { tryLogins } from './logins.ts';

/** The subcommand of `lab` that starts the worker. */
export const WORKER_WORD = 'sandbox-worker';

export type Request =
  | { readonly verb: 'try' | 'start'; readonly options: LabOptions; readonly blueprint: Blueprint }
  | {
      readonly verb: 'run';
      readonly failure: string;
      readonly demands: Demands;
      readonly logs: string;
    };

/** The reply to `run` has `outcome`. The reply to `start` has the refused logins between nodes. */
export type Reply = { readonly outcome?: Outcome; readonly refusals?: readonly Reading[] };

export type Response =
  Reply | { readonly kind: 'NotFormed' | 'NoSandbox' | 'Error'; readonly message: string };

/** The message of a program that failed, without its long command line. */
const causeOf = (error: unknown): string =>
  String(Object(error).stderr ?? '')
    .trim()
    .split('\n')
    .at(-1) || errorMessage(error).slice(0, 500);

async function build(options: LabOptions, blueprint: Blueprint) {
  return buildSandbox(options, blueprint).catch((error: unknown) => {
    throw error instanceof Breach ? error : new NoSandbox(causeOf(error));
  });
}

async function tryPrograms(options: LabOptions, blueprint: Blueprint): Promise<void> {
  const { sandbox, programs } = await build(options, blueprint);
  for (const program of [programs.patroni, join(programs.binDir, 'postgres')]) {
    const [file, ...args] = sandbox.commandOn('pg1', [program, '--version']);
    await run(file, args).catch((error: unknown) => {
      throw new NoSandbox(
        `${program} lacks a file in it, which --share can add: ${causeOf(error)}`,
      );
    });
  }
}

export async function serveParent(): Promise<never> {
  let session: Session | undefined;
  const perform = async (request: Request): Promise<Reply> => {
    if (request.verb === 'run') {
      const started = must(session, 'the lab has started');
      const { failure, demands, logs } = request;
      const own = failuresOf(started.lab, true).find(({ name }) => name === failure);
      return { outcome: await runTrial(started, must(own, 'a known failure'), demands, logs) };
    }
    const { verb, options, blueprint } = request;
    if (verb === 'try') return tryPrograms(options, blueprint).then(() => ({}));
    const { signal } = new AbortController();
    session = new Session(await build(options, blueprint), options, () => undefined, signal);
    await form(session);
    return { refusals: await tryLogins(session.lab, blueprint) };
  };
  process.on('message', async (request: Request) => {
    const response = await perform(request).catch((error: unknown): Response => {
      const kind = error instanceof NoSandbox ? 'NoSandbox' : 'Error';
      const message = errorMessage(error);
      return { kind: error instanceof NotFormed ? 'NotFormed' : kind, message };
    });
    process.send?.(response);
  });
  if (process.connected) await once(process, 'disconnect');
  process.exit(0);
}
