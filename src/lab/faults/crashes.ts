/**
 * Crashes nodes while replication is made to lag. On loopback a standby gets each commit within a
 * millisecond, so a plain kill would lose nothing even with asynchronous replication.
 */

import type { Rule } from '../../platform/peer-proxy.ts';
import { type Lab, machineOf, poll, quiet, sleep, until } from '../cluster/lab.ts';
import {
  hasQuorum,
  untilVersionIsDecided,
  whyNotReady,
  whyNotReadyAt,
} from '../cluster/members.ts';
import { failoverMsOf } from '../cluster/nodes.ts';
import { startIfDown, stopProgram } from '../cluster/programs.ts';
import { labError } from '../config/directory.ts';
import { CANCELLED_BY_MS } from '../observe/clients.ts';
import { type Context, type Faults, type Injected, WATCHDOG_RESET } from './faults.ts';
import { namesIn, partition } from './network.ts';
import { freezePostgres, killPostgres } from './node-faults.ts';
import { checkProxied, checkStreams, slowReplication } from './replication.ts';

const LAG_MS = CANCELLED_BY_MS + 500;
const EFFECT_MS_MAX = 30_000;

/**
 * Makes the standbys lag by blocking the WAL that a primary among `names` sends them, and then
 * calls `strike` to inject the failure.
 */
async function whileLagging<T>(
  { lab, print }: Context,
  names: readonly string[],
  strike: () => Promise<T>,
): Promise<T> {
  // Safety: wait until slow nodes respond. An unresponsive primary would not be recognized as the
  // primary below, and so would crash before its standbys lag.
  const whoIsSlow = (): string | null => {
    const slow = lab.probes.nodesThatAre('unresponsive').filter((node) => names.includes(node));
    return slow.find((node) => lab.processes.frozenOf(node).length === 0) ?? null;
  };
  await until(lab, print, 'a node to respond', whoIsSlow, EFFECT_MS_MAX);
  const primary = lab.probes.nodesThatAre('primary').find((node) => names.includes(node));
  if (primary === undefined) return strike();
  checkProxied(lab);
  const rule: Rule = {
    matches: ({ from = '', to, isReplication }) =>
      isReplication && names.includes(to) && !names.includes(from),
    isHeld: true,
  };
  using _ = lab.links.peers.add(rule);
  const fromId = lab.probes.nextId;
  lab.timeline.action(`the replication of ${primary} is held before the fault`);
  await Promise.all([checkStreams(lab, rule), sleep(lab, LAG_MS)]);
  // Safety: wait for a commit during the lag. On a slow machine, sleeping does not ensure one.
  const obstacle = async (): Promise<string | null> => {
    const last = lab.timeline.record.writes.findLast(
      ({ node, outcome }) => node === primary && outcome === 'acknowledged',
    );
    if (last !== undefined && last.id >= fromId) return null;
    const text = "select from pg_stat_activity where wait_event = 'SyncRep'";
    const waiting = await lab.probes.query(primary, text);
    return waiting.length > 0 ? null : 'none has returned or waits for a standby';
  };
  await until(lab, print, `a commit on ${primary}`, obstacle, EFFECT_MS_MAX);
  return await strike();
}

/**
 * Starts the nodes once etcd is ready: Patroni exits at startup if it is not, and `heal` may have
 * just restarted it. The wait has a timeout, because another fault can keep etcd from serving.
 */
async function reboot(lab: Lab, nodes: readonly string[]): Promise<void> {
  const running = hasQuorum(lab) ? lab.members.filter((name) => lab.processes.isActive(name)) : [];
  await Promise.all(
    running.map((name) => poll(lab, quiet, name, () => whyNotReady(lab, name), EFFECT_MS_MAX)),
  );
  await startIfDown(lab, nodes);
}

/** Simulates a power cut. No connection is closed, so peers notice only by their timeouts. */
async function powerOff(context: Context, names: readonly string[], text: string) {
  const { lab, print } = context;
  const isUp = (name: string): boolean => lab.processes.has(name);
  if (!names.some(isUp)) throw labError(`already down: ${names.join(', ')}`);
  const nodes = lab.nodes.filter((node) => names.includes(node));
  const silence = await whileLagging(context, names, async () => {
    const fault = partition(lab, names);
    await Promise.all(names.map((name) => stopProgram(lab, name, 'SIGKILL')));
    return fault;
  });
  const obstacle = (): string | null => {
    const alive = nodes.find((node) => lab.probes.roleOf(node) !== 'down');
    return alive === undefined ? null : lab.probes.stateOf(alive);
  };
  return {
    text,
    targets: names,
    check: () => until(lab, print, `${nodes.join(', ')} to be down`, obstacle, EFFECT_MS_MAX),
    async undo() {
      silence.undo();
      const members = lab.members.filter((member) => names.includes(member));
      await startIfDown(lab, members);
      await untilVersionIsDecided(lab, print, members);
      await reboot(lab, nodes);
    },
    isOver() {
      if (names.some(isUp)) silence.undo();
      return names.every(isUp);
    },
  } satisfies Injected;
}

export const crash = (context: Context, node: string): Promise<Injected> =>
  powerOff(context, machineOf(context.lab, node), `${node} has crashed`);

export const loseSite = (context: Context, site: string): Promise<Injected> =>
  powerOff(context, namesIn(context.lab, site), `the site ${site} is lost`);

export const crashPostgres = (context: Context, node: string): Promise<Injected> =>
  whileLagging(context, [node], () => killPostgres(context, node));

/**
 * Freezes PostgreSQL while its standbys lag. The WAL that they lack stays blocked in the proxy, as
 * if the frozen WAL sender had not sent it yet.
 */
export const hangPostgres = (context: Context, node: string): Promise<Injected> =>
  whileLagging(context, [node], async () => {
    checkProxied(context.lab);
    const frozen = await freezePostgres(context, node);
    const held = slowReplication(context, node, 'held', { isHeld: true });
    return {
      ...frozen,
      undo: async () => void (await Promise.all([held.undo?.(), frozen.undo?.()])),
      isOver() {
        const isOver = frozen.isOver?.() === true;
        if (isOver) void held.undo?.();
        return isOver;
      },
    };
  });

/**
 * Kills everything on the node's machine, as a watchdog reset does. The node restarts on `heal`, or
 * once a failover has had time to finish and etcd is reachable. It waits for etcd because, with the
 * lab's `use_proxies`, Patroni exits if it starts without etcd.
 */
export async function resetByWatchdog(lab: Lab, faults: Faults, node: string): Promise<void> {
  const rebootMs = failoverMsOf(lab);
  // The reset bypasses the queue of faults. Isolate the node first, so that no more WAL leaves it.
  const silence = lab.links.peers.isolate(node);
  const targets = machineOf(lab, node);
  // In a sandbox, the machine stays silent until it has booted.
  const off = lab.sandbox && partition(lab, targets);
  const stops = targets.map((name) => stopProgram(lab, name, 'SIGKILL'));
  const killed = Promise.all(stops).finally(() => silence.clear());
  const injected: Injected = {
    text: `the watchdog has reset ${node}`,
    targets,
    async undo() {
      off?.undo();
      await startIfDown(lab, targets.slice(1));
      await reboot(lab, [node]);
    },
    isOver() {
      if (lab.processes.has(node)) off?.undo();
      return lab.processes.has(node);
    },
  };
  const injecting = faults.inject(WATCHDOG_RESET, () => killed.then(() => injected));
  const [span] = await Promise.all([injecting, killed]);
  await sleep(lab, rebootMs);
  off?.undo();
  // A machine that hosts an etcd member does not wait for etcd, since that member is down too.
  const host = targets.length > 1 ? undefined : lab.links.firstHostOf(node);
  const obstacle = () =>
    host !== undefined && faults.active.includes(span) ? whyNotReadyAt(lab, host) : null;
  await poll(lab, quiet, 'etcd', obstacle, Number.POSITIVE_INFINITY);
  await faults.undoAfter(span, 0);
}
