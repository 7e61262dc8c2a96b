/**
 * `etcd-node lab patroni`: PostgreSQL under Patroni on three etcd members, for trying failovers and
 * DCS faults. This file has its commands, start-up and shutdown.
 */

import { once } from 'node:events';
import { existsSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { type Call, type Command, CommandError, nameOf } from '../commands/command.ts';
import { execute } from '../commands/command-line.ts';
import { untilSignal } from '../commands/interruptible.ts';
import { stdio } from '../platform/stdio.ts';
import { ask, listen, type Perform, prompt, SOCKET, serve } from './control.ts';
import { DcsFaults } from './dcs-faults.ts';
import { MEMBERS } from './files.ts';
import {
  dcsOf,
  type Lab,
  labError,
  oneOf,
  openLinks,
  type Print,
  startProgram,
  stopProgram,
} from './lab.ts';
import { untilVersionIsDecided } from './members.ts';
import {
  failover,
  isLeader,
  list,
  setFailsafe,
  switchover,
  until,
  untilAllFollow,
} from './nodes.ts';
import { lastLines, Processes } from './processes.ts';
import { freeQuota, isQuotaFilled } from './quota.ts';
import { folderOf, makeFolder, postgresPrograms, postgresUser } from './setup.ts';

interface Session {
  readonly lab: Lab;
  readonly faults: DcsFaults;
  readonly print: Print;
}

interface Verb {
  readonly use: string;
  readonly short: string;
  readonly act: (session: Session, first?: string, second?: string) => Promise<void> | void;
}

const VERBS: readonly Verb[] = [
  {
    use: 'list',
    short: 'Show the nodes and active faults',
    act({ lab, faults, print }) {
      for (const fault of faults.active) print(`Fault: ${fault}\n`);
      return list(lab, print);
    },
  },
  {
    use: 'switchover [node]',
    short: 'Hand leadership to a replica',
    act: ({ lab, print }, node) => switchover(lab, print, node),
  },
  {
    use: 'failover',
    short: 'Kill the leader, wait for a new one, restart it',
    act: ({ lab, print }) => failover(lab, print),
  },
  {
    use: 'kill <name>',
    short: 'Kill a node or an etcd member',
    async act({ lab, print }, name) {
      await stopProgram(lab, oneOf([...lab.nodes, ...MEMBERS], name), 'SIGKILL');
      print(`${name} is down. "start ${name}" restarts it.\n`);
    },
  },
  {
    use: 'start <name>',
    short: 'Restart a node or an etcd member',
    async act({ lab, print }, name) {
      await startProgram(lab, oneOf([...lab.nodes, ...MEMBERS], name));
      print(`Started ${name}.\n`);
    },
  },
  {
    use: 'cut [node]',
    short: 'Cut a node off from etcd (default: the leader)',
    act: ({ faults, print }, node) => faults.cut(print, node),
  },
  {
    use: 'lose-quorum',
    short: 'Kill all etcd members but one',
    act: ({ faults, print }) => faults.loseQuorum(print),
  },
  {
    use: 'latency <time> [node]',
    short: 'Delay round trips to etcd (default: of all nodes)',
    act: ({ faults, print }, time, node) => faults.latency(print, time, node),
  },
  {
    use: 'fill-quota',
    short: 'Write to etcd until it raises the NOSPACE alarm',
    act: ({ faults, print }) => faults.fillQuota(print),
  },
  {
    use: 'heal',
    short: 'Remove all DCS faults and wait for recovery',
    act: ({ faults, print }) => faults.heal(print),
  },
  {
    use: 'failsafe <on|off>',
    short: "Set Patroni's failsafe_mode",
    act: ({ lab, print }, mode) => setFailsafe(lab, print, oneOf(['on', 'off'], mode) === 'on'),
  },
  { use: 'stop', short: 'Stop the lab and keep its data', act: ({ lab }) => lab.end.abort() },
];

const patroni: Command = {
  use: 'patroni',
  short: 'Run PostgreSQL under Patroni on three etcd members',
  long: `Configures and starts three etcd members and several PostgreSQL nodes under Patroni on this
machine, and stops them on exit. Type the commands below at its prompt, or run them from another
terminal. PostgreSQL and Patroni must be installed.`,
  flags: [
    { name: 'nodes', kind: 'uint', default: '3', usage: 'number of PostgreSQL nodes in a new lab' },
    { name: 'tls', kind: 'bool', default: 'false', usage: 'use TLS for etcd in a new lab' },
    {
      name: 'dcs',
      kind: 'string',
      default: 'etcd3',
      usage: "Patroni's DCS in a new lab: etcd3, or etcd for the v2 API",
    },
    {
      name: 'failsafe',
      kind: 'bool',
      default: 'false',
      usage: "set Patroni's failsafe_mode, in a new or existing lab",
    },
  ],
  sharedFlags: [
    {
      name: 'dir',
      kind: 'string',
      default: 'patroni-lab',
      usage: 'directory for configuration, data and logs',
      isDirectory: true,
    },
  ],
  commands: VERBS.map(({ use, short }) => ({ use, short, run: (call) => ask(use, call) })),
  run: (call) => untilSignal((signal) => runLab(call, signal)),
};

/** The exit code. */
export function lab(words: readonly string[]): Promise<number> {
  const program = {
    use: 'etcd-node',
    short: 'An etcd in TypeScript',
    commands: [{ use: 'lab', short: 'Run a local cluster for experiments', commands: [patroni] }],
  };
  return execute(program, ['lab', ...words], stdio);
}

/** Creates the lab's directory if necessary, and makes it the current one. */
async function enterFolder(call: Call): Promise<Pick<Lab, 'folder' | 'binDir' | 'user'>> {
  const dcs = call.flag('dcs');
  if (dcs !== 'etcd' && dcs !== 'etcd3') throw labError('--dcs must be etcd or etcd3');
  const user = postgresUser();
  const binDir = postgresPrograms();
  const folder = folderOf(call, user);
  // It holds passwords and keys.
  process.umask(0o077);
  if (existsSync(join(folder, 'pg1.yml'))) call.out(`Using the existing lab in ${folder}\n`);
  else await makeFolder(call, { folder, binDir, dcs, user });
  process.chdir(folder);
  if (call.isGiven('dcs') && dcs !== dcsOf('pg1')) {
    throw labError(`this lab uses --dcs ${dcsOf('pg1')}: delete it or choose another --dir`);
  }
  return { folder, binDir, user };
}

async function runLab(call: Call, signal: AbortSignal): Promise<void> {
  const { folder, binDir, user } = await enterFolder(call);
  const nodes = readdirSync('.').flatMap((file) => /^(pg\d+)\.yml$/.exec(file)?.[1] ?? []);
  const links = await openLinks(nodes);
  const server = await listen(folder);

  const end = new AbortController();
  signal.addEventListener('abort', () => end.abort());
  let isUp = false;
  const processes = new Processes((name) => {
    const text = `${name} exited unexpectedly. ${folder}/${name}.log:\n${lastLines(name)}`;
    if (isUp) call.out(`${text}\n`);
    else end.abort(labError(text));
  });
  const running: Lab = { folder, nodes, binDir, user, processes, links, end };
  const perform = performer(running);
  server.on('connection', (socket) => serve(running, perform, socket));
  try {
    await startAll(running, call.out);
    if (call.isGiven('failsafe')) await setFailsafe(running, call.out, call.isSet('failsafe'));
    await list(running, call.out);
    isUp = true;
    call.out(guideTo(running));
    if (process.stdin.isTTY) await prompt(running, perform, call.out);
    else if (!end.signal.aborted) await once(end.signal, 'abort');
  } catch (error) {
    if (!end.signal.aborted) throw error;
  } finally {
    end.abort();
    call.out('Stopping PostgreSQL, Patroni and etcd\n');
    for (const { proxy } of links.values()) proxy.heal();
    await Promise.all(nodes.map((name) => stopProgram(running, name, 'SIGTERM')));
    await Promise.all(MEMBERS.map((name) => stopProgram(running, name, 'SIGTERM')));
    processes.close();
    rmSync(SOCKET);
  }
  if (end.signal.reason instanceof CommandError) throw end.signal.reason;
}

async function startAll(lab: Lab, print: Print): Promise<void> {
  for (const name of MEMBERS) await startProgram(lab, name);
  await untilVersionIsDecided(lab);
  print('Started the etcd members\n');
  if (isQuotaFilled()) await freeQuota();
  const [first = '', ...others] = lab.nodes;
  const isNew = !existsSync(join(first, 'data'));
  await startProgram(lab, first);
  if (isNew) {
    print(`Started ${first}, which creates the database\n`);
    // The others would look for a leader every ten seconds only.
    await until(lab, `${first} did not become the leader`, (nodes) => nodes.some(isLeader));
  }
  for (const name of others) await startProgram(lab, name);
  print(isNew ? 'Started the other nodes, which clone it\n' : 'Started the nodes\n');
  await untilAllFollow(lab);
}

function guideTo({ folder, nodes: [first] }: Lab): string {
  const verbs = VERBS.map(({ use, short }) => `  ${use.padEnd(24)}${short}\n`);
  return `
Status:  patronictl -c ${folder}/${first}.yml list
SQL:     PGSERVICEFILE=${folder}/pg_service.conf psql service=lab

Commands, here or after "etcd-node lab patroni" in another terminal:
${verbs.join('')}
`;
}

function performer(lab: Lab): Perform {
  const faults = new DcsFaults(lab);
  return async (line, print) => {
    const [word, ...args] = line.trim().split(/\s+/);
    const verb = VERBS.find((one) => nameOf(one) === word);
    if (verb === undefined) throw labError(`the commands are ${VERBS.map(nameOf).join(', ')}`);
    if (args.length >= verb.use.split(' ').length) throw labError(`usage: ${verb.use}`);
    await verb.act({ lab, faults, print }, ...args);
  };
}
