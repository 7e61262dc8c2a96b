/** How commands reach a running lab: from its prompt, or over a socket in its directory. */

import { once } from 'node:events';
import { existsSync, rmSync } from 'node:fs';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Call } from '../commands/command.ts';
import { type Lab, labError, type Print } from './lab.ts';
import { folderOf, postgresUser } from './setup.ts';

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
      if (!(error instanceof Error)) throw error;
      print(`${error.message}\n`);
    }
    if (signal.aborted) break;
    lines.prompt();
  }
}

/** A command's output, and finally its error or null. */
type Answer = { readonly text: string } | { readonly problem: string | null };

export async function listen(folder: string): Promise<Server> {
  if (existsSync(SOCKET)) {
    const other = connect(SOCKET);
    const isThere = await once(other, 'connect').then(
      () => true,
      () => false,
    );
    other.destroy();
    if (isThere) throw labError(`the lab in ${folder} is already running`);
    rmSync(SOCKET);
  }
  const server = createServer().listen(SOCKET);
  await once(server, 'listening');
  return server;
}

/** One command per connection. That of `stop` stays open until this process exits. */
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
      problem = error instanceof Error ? error.message : String(error);
    }
    if (!lab.end.signal.aborted) tell({ problem });
  });
}

export async function ask(use: string, call: Call): Promise<void> {
  const folder = folderOf(call, postgresUser());
  const noLab = labError(`no lab is running in ${folder}`);
  if (!existsSync(join(folder, SOCKET))) throw noLab;
  // A socket's path is limited to about 100 bytes.
  process.chdir(folder);
  const socket = connect(SOCKET);
  await once(socket, 'connect').catch(() => {
    throw noLab;
  });
  const [verb] = use.split(' ');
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
