/** Passes commands to a running lab from its prompt, a pipe, or a socket in its directory. */

import { once } from 'node:events';
import { existsSync, lstatSync, rmSync } from 'node:fs';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { errorMessage } from '../../base/errors.ts';
import type { Call } from '../../cli/commands/command.ts';
import type { Lab, Print } from '../cluster/lab.ts';
import { folderOf } from '../cluster/setup.ts';
import { labError } from '../config/directory.ts';

export const SOCKET = 'control';

export type Perform = (line: string, print: Print) => Promise<void>;

/** Runs until the lab stops or the input ends. */
export async function prompt(lab: Lab, perform: Perform, print: Print): Promise<void> {
  const { signal } = lab.end;
  const lines = createInterface({ input: process.stdin, output: process.stdout, signal });
  lines.setPrompt('lab> ');
  lines.on('SIGINT', () => lab.end.abort());
  lines.prompt();
  for await (const line of lines) {
    try {
      if (line.trim() !== '') await perform(line, print);
    } catch (error) {
      if (signal.aborted) break;
      if (!Error.isError(error)) throw error;
      print(`${error.message}\n`);
    }
    if (signal.aborted) break;
    lines.prompt();
  }
}

/**
 * Runs the commands on a standard input that is no terminal, until the lab stops. The end of the
 * input does not stop it, but a command that fails does: the later ones may depend on it.
 */
export async function readCommands(lab: Lab, perform: Perform, print: Print): Promise<void> {
  const { signal } = lab.end;
  let hasRead = false;
  for await (const line of createInterface({ input: process.stdin, signal })) {
    if (signal.aborted) break;
    if (/^\s*(#|$)/.test(line)) continue;
    hasRead = true;
    print(`lab> ${line}\n`);
    await perform(line, print);
  }
  if (signal.aborted) return;
  if (hasRead) print('End of input. The lab runs until "stop" or Ctrl-C.\n');
  await once(signal, 'abort');
}

/**
 * A response on the control socket. A command sends its output as `text` messages, and then one
 * `problem`, which is its error, or null on success.
 */
type Answer = { readonly text: string } | { readonly problem: string | null };

/**
 * Listens on the control socket. Changes the working directory to `folder` first, because a
 * socket's path is limited to about 100 bytes.
 */
export async function listen(folder: string): Promise<Server> {
  process.chdir(folder);
  if (existsSync(SOCKET)) {
    const other = connect(SOCKET);
    const isThere = await once(other, 'connect').then(
      () => true,
      () => false,
    );
    other.destroy();
    if (isThere) throw labError(`the lab in ${folder} is already running`);
    if (!lstatSync(SOCKET).isSocket()) throw labError(`${join(folder, SOCKET)} is not a socket`);
    rmSync(SOCKET);
  }
  const server = createServer().listen(SOCKET);
  await once(server, 'listening');
  return server;
}

/** Serves one command per connection. A `stop` keeps its connection open until the lab exits. */
export function serve(lab: Lab, perform: Perform, socket: Socket): void {
  const tell = (answer: Answer): void => void socket.write(`${JSON.stringify(answer)}\n`);
  // A command continues if its client disconnects.
  socket.on('error', () => socket.destroy());
  const lines = createInterface({ input: socket }).on('error', () => socket.destroy());
  lines.once('line', async (line) => {
    let problem: string | null = null;
    try {
      await perform(line, (text) => tell({ text }));
    } catch (error) {
      problem = errorMessage(error);
    }
    if (!lab.end.signal.aborted) tell({ problem });
  });
}

export async function ask(verb: string, call: Call): Promise<void> {
  const folder = folderOf(call);
  const noLab = labError(`no lab is running in ${folder}: start one, or give another --dir`);
  if (!existsSync(join(folder, SOCKET))) throw noLab;
  // A socket's path is limited to about 100 bytes.
  process.chdir(folder);
  const socket = connect(SOCKET);
  await once(socket, 'connect').catch(() => {
    throw noLab;
  });
  socket.write(`${[verb, ...call.args].join(' ')}\n`);
  for await (const line of createInterface({ input: socket })) {
    const answer: Answer = JSON.parse(line);
    if ('text' in answer) {
      call.out(answer.text);
      continue;
    }
    socket.destroy();
    if (answer.problem !== null) throw labError(answer.problem);
    return;
  }
  if (verb !== 'stop') throw labError('the lab has stopped');
}
