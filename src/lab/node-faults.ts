/** The faults that kill, freeze or isolate a node. */

import { existsSync } from 'node:fs';
import { onLinks } from './dcs-faults.ts';
import { configOf, labError } from './directory.ts';
import type { Context, Injected } from './faults.ts';
import { type Lab, type Obstacle, sleep, until } from './lab.ts';
import { signalAll } from './processes.ts';
import { postgresPids, postmasterOf, processTable, startIfDown, stopProgram } from './programs.ts';

const EFFECT_MS_MAX = 30_000;
const KILL_AGAIN_MS = 100;

const shown =
  ({ lab, print }: Context, what: string, obstacle: Obstacle) =>
  (): Promise<void> =>
    until(lab, print, what, obstacle, EFFECT_MS_MAX);

/** A member, or a node's Patroni and PostgreSQL. */
export async function kill(context: Context, name: string): Promise<Injected> {
  const { lab, print, isTimed } = context;
  const isNode = lab.nodes.includes(name);
  await stopProgram(lab, name, 'SIGKILL');
  if (!isTimed) print(`${name} is down. "start ${name}" restarts it.\n`);
  return {
    text: `${name} is killed`,
    targets: [name],
    check: shown(context, `${name} to be down`, () =>
      !isNode || lab.probes.roleOf(name) === 'down' ? null : lab.probes.stateOf(name),
    ),
    undo: () => startIfDown(lab, [name]),
    isOver: () => lab.processes.has(name),
    survivesHeal: isNode && !isTimed,
  };
}

function patroniPid(lab: Lab, node: string): number {
  const pid = lab.processes.pidOf(node);
  if (pid === undefined) throw labError(`the Patroni of ${node} is not running`);
  const { mode, device = '/dev/watchdog' } = configOf(lab, node).watchdog ?? {};
  if (mode !== 'off' && mode !== false && existsSync(device)) {
    throw labError(`${device} could reset this machine: set watchdog.mode to off in ${node}.yml`);
  }
  return pid;
}

async function runningPostgres(lab: Lab, node: string): Promise<number[]> {
  const pids = await postgresPids(lab, node);
  if (pids.length === 0) throw labError(`the PostgreSQL of ${node} is not running`);
  return pids;
}

export async function killPatroni({ lab }: Context, node: string): Promise<Injected> {
  patroniPid(lab, node);
  const release = lab.processes.adopt(node, (await postgresPids(lab, node)).slice(0, 1), false);
  await lab.processes.end(node, 'SIGKILL');
  return {
    text: `the Patroni of ${node} is killed`,
    targets: [node],
    undo: () => startIfDown(lab, [node]),
    isOver() {
      if (lab.processes.has(node)) release();
      return lab.processes.has(node);
    },
  };
}

/** Patroni restarts it. With a set time it is killed again whenever it starts. */
export async function killPostgres(context: Context, node: string): Promise<Injected> {
  const { lab, isTimed } = context;
  const pids = await runningPostgres(lab, node);
  signalAll(pids, 'SIGKILL');
  const check = shown(context, `the PostgreSQL of ${node} to exit`, async () => {
    const left = (await processTable()).find(({ pid }) => pids.includes(pid));
    return left === undefined ? null : `process ${left.pid} is still running`;
  });
  const injected = { text: `the PostgreSQL of ${node} is killed`, targets: [node], check };
  if (!isTimed) return injected;
  let isActive = true;
  const killAgain = async (): Promise<void> => {
    for (let [killed] = pids; isActive; await sleep(lab, KILL_AGAIN_MS)) {
      if ([null, killed].includes(postmasterOf(lab, node))) continue;
      const again = await postgresPids(lab, node);
      signalAll(again, 'SIGKILL');
      killed = again[0] ?? killed;
    }
  };
  const killing = killAgain();
  // `undo` reports its error.
  killing.catch(() => undefined);
  return {
    ...injected,
    undo() {
      isActive = false;
      return killing;
    },
  };
}

function freeze(context: Context, node: string, what: string, pids: readonly number[]) {
  const { processes } = context.lab;
  const text = `the ${what} of ${node} is frozen`;
  if (pids.some((pid) => processes.frozenOf(node).includes(pid))) throw labError(`${text} already`);
  return {
    text,
    targets: [node],
    undo: processes.adopt(node, pids, true),
    check: shown(context, `the ${what} of ${node} to freeze`, async () => {
      const own = (await processTable()).filter(({ pid }) => pids.includes(pid));
      if (own.length === 0) return 'it has exited';
      return own.every(({ isStopped }) => isStopped) ? null : 'it is still running';
    }),
  };
}

export function freezePatroni(context: Context, node: string): Injected {
  const pid = patroniPid(context.lab, node);
  const isOver = (): boolean => context.lab.processes.pidOf(node) !== pid;
  return { ...freeze(context, node, 'Patroni', [pid]), isOver };
}

export async function freezePostgres(context: Context, node: string): Promise<Injected> {
  const { lab } = context;
  const postmaster = (await runningPostgres(lab, node)).slice(0, 1);
  // First the postmaster, so that it starts no more children.
  const first = freeze(context, node, 'PostgreSQL', postmaster);
  const children = (await postgresPids(lab, node)).slice(1);
  const rest = freeze(context, node, 'PostgreSQL', children);
  return {
    ...first,
    check: () => first.check().then(rest.check),
    undo() {
      rest.undo();
      first.undo();
    },
    isOver: () => !postmaster.every((pid) => lab.processes.frozenOf(node).includes(pid)),
  };
}

/** From etcd, the other Patronis and replication. Clients still reach it. */
export async function isolate({ lab }: Context, node: string): Promise<Injected> {
  const { links, probes } = lab;
  const direct = lab.nodes.find((name) => !links.isProxied(name));
  if (direct !== undefined) {
    throw labError(`this fault needs loopback addresses and no TLS for REST in ${direct}.yml`);
  }
  const dcs = onLinks(lab, [node], ({ proxy }) => proxy.blackHole());
  const fault = links.peers.isolate(node);
  return {
    text: `${node} is cut off from etcd, the other nodes and replication`,
    targets: [node],
    async check() {
      await dcs.check();
      for (const sender of [...probes.nodesThatAre('primary'), ...probes.nodesThatAre('replica')]) {
        const streams = await probes.query<{ name: string; port: number }>(
          sender,
          'select application_name as name, client_port as port from pg_stat_replication',
        );
        for (const { name, port } of streams) {
          const isAffected = lab.nodes.includes(name) && [sender, name].includes(node);
          if (!isAffected || links.peers.holds(port)) continue;
          throw labError(`the fault had no effect: ${name} still replicates from ${sender}`);
        }
      }
    },
    undo() {
      dcs.undo();
      fault.clear();
    },
  };
}
