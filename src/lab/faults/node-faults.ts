/** The faults that kill or freeze a node's programs. */

import { signalAll } from '../../platform/processes.ts';
import { type Lab, type Obstacle, sleep, until } from '../cluster/lab.ts';
import {
  postgresPids,
  postmasterOf,
  processTable,
  startIfDown,
  stopProgram,
} from '../cluster/programs.ts';
import { labError } from '../config/directory.ts';
import type { Context, Injected } from './faults.ts';

const EFFECT_MS_MAX = 30_000;
const KILL_AGAIN_MS = 100;

const shown =
  ({ lab, print }: Context, what: string, obstacle: Obstacle) =>
  (): Promise<void> =>
    until(lab, print, what, obstacle, EFFECT_MS_MAX);

/** Kills a member, or a node's Patroni and PostgreSQL. */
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

/** Kills PostgreSQL, which Patroni restarts. A timed fault kills it again whenever it starts. */
export async function killPostgres(context: Context, node: string): Promise<Injected> {
  const { lab, isTimed } = context;
  const pids = await runningPostgres(lab, node);
  signalAll(pids, 'SIGKILL');
  lab.links.peers.discardWalOf(node);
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
  // Prevents an unhandled rejection. `undo` returns this promise, and so reports the error.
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
  // Freeze the postmaster first, so that it starts no more children.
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
