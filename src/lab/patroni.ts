/**
 * `etcd-node lab patroni`: PostgreSQL under Patroni on etcd members, for trying failovers and
 * faults. This file has its command line.
 */

import { rmSync } from 'node:fs';
import { programName } from '../base/program-name.ts';
import { type Call, type Command, CommandError, nameOf } from '../cli/commands/command.ts';
import { execute } from '../cli/commands/command-line.ts';
import { untilSignal } from '../cli/commands/interruptible.ts';
import { stdio } from '../platform/stdio.ts';
import { checkCommand } from './check/command.ts';
import { checkLabArchives } from './check/files/archives.ts';
import { serveParent, WORKER_WORD } from './check/sandboxed/sandbox-worker.ts';
import { list } from './cluster/nodes.ts';
import { DEFAULT_DIR, folderOf } from './cluster/setup.ts';
import { isLab } from './config/directory.ts';
import { LAB_FLAGS, optionsOf } from './config/options.ts';
import { Console, VERBS } from './prompt/console.ts';
import {
  ask,
  listen,
  type Perform,
  prompt,
  readCommands,
  SOCKET,
  serve,
} from './prompt/control.ts';
import { runCommand } from './scenario/command.ts';
import { openLab } from './session.ts';

/** Returns the subcommand for one of the prompt's commands. */
function commandFor(verb: (typeof VERBS)[number]): Command {
  const { use, short } = verb;
  return { use, short, needsFullName: true, run: (call) => ask(nameOf(verb), call) };
}

const patroni: Command = {
  use: 'patroni',
  short: 'Run PostgreSQL under Patroni on three etcd members',
  long: `Configures and starts three etcd members and several PostgreSQL nodes under Patroni on this
machine, and stops them on exit. Type the commands below at its prompt, or run them from another
terminal. PostgreSQL and Patroni must be installed.`,
  flags: LAB_FLAGS,
  sharedFlags: [
    {
      name: 'dir',
      kind: 'string',
      default: DEFAULT_DIR,
      usage: 'directory for configuration, data and logs',
      isDirectory: true,
    },
  ],
  commands: [...VERBS.map(commandFor), runCommand, checkCommand],
  run: (call) => untilSignal((signal) => runLab(call, signal)),
};

/** Runs `etcd-node lab` with the arguments `words`, and returns the exit code. */
export function lab(words: readonly string[]): Promise<number> {
  if (words[0] === WORKER_WORD && process.send !== undefined) return serveParent();
  const program = {
    use: programName(),
    short: 'An etcd in TypeScript',
    suggestsFlags: true,
    commands: [{ use: 'lab', short: 'Run a local cluster for experiments', commands: [patroni] }],
  };
  return execute(program, ['lab', ...words], stdio);
}

async function runLab(call: Call, signal: AbortSignal): Promise<void> {
  const options = { ...optionsOf(call), dir: folderOf(call) };
  // An existing lab has filled its own archive.
  if (!isLab(options.dir)) checkLabArchives(options);
  const session = await openLab(options, call.out, signal);
  const { lab, folder } = session;
  const server = await listen(folder);
  const commands = new Console(session);
  const perform: Perform = (line, print) => commands.perform(line, print);
  server.on('connection', (socket) => serve(lab, perform, socket));
  try {
    await session.start();
    await list(lab, call.out);
    commands.isUp = true;
    call.out(guideTo(folder));
    await (process.stdin.isTTY ? prompt : readCommands)(lab, perform, call.out);
  } catch (error) {
    if (!session.signal.aborted) throw error;
  } finally {
    call.out('Stopping PostgreSQL, Patroni and etcd\n');
    await session.close();
    rmSync(SOCKET, { force: true });
  }
  if (session.signal.reason instanceof CommandError) throw session.signal.reason;
}

function guideTo(folder: string): string {
  const verbs = VERBS.map(({ use, short }) => `  ${use.padEnd(28)}${short}\n`);
  return `
Status:  patronictl -c ${folder}/pg1.yml list
SQL:     PGSERVICEFILE=${folder}/pg_service.conf psql service=lab

Commands, here or after "${programName()} lab patroni" in another terminal:
${verbs.join('')}
A node is pg1, pg2 and so on, or leader, replica or sync.
To end a fault after a set time, add that time to the command: "cut leader for 10s".

`;
}
