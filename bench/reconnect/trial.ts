/** One trial: starts members and a fleet, causes an event, and waits for the fleet to recover. */

import { monitorEventLoopDelay } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import { poll } from '../../test/support/until.ts';
import { inParallel } from '../processes.ts';
import type { Side } from '../sides.ts';
import { type Certificates, type Member, Members } from './members.ts';
import { PatroniNode } from './patroni-node.ts';

const NODES_PER_CLUSTER = 3;
const USERS_MAX = 100;
/** The members flush the login of the setup meanwhile. A restart would otherwise replay it. */
const SETTLE_MS = 2000;

/** An event resolves once it has started the members again, which need not serve yet. */
export type Event = (leader: Member, followers: readonly Member[]) => Promise<unknown>;

async function restart(member: Member, signal: NodeJS.Signals, downMs = 0): Promise<void> {
  await member.stop(signal);
  await sleep(downMs);
  member.start();
}

export const EVENTS: Readonly<Record<string, Event>> = {
  'kill-leader': (leader) => restart(leader, 'SIGKILL', 5000),
  'restart-follower': (_, [follower]) => restart(must(follower, 'a follower'), 'SIGTERM'),
  'restart-all': (leader, followers) =>
    Promise.all([leader, ...followers].map((member) => restart(member, 'SIGKILL'))),
};

export interface Trial {
  readonly side: Side;
  readonly event: Event;
  readonly nodes: number;
  readonly loopWaitMs: number;
  /** The fleet has this long to recover, from the start of the event. */
  readonly limitMs: number;
  readonly certificates: Certificates;
  readonly directory: string;
}

export interface Outcome {
  readonly verdict: 'recovered' | 'not recovered' | 'failed before the event';
  readonly seconds: number;
  readonly cutOff: number;
  readonly leasesLost: number;
  readonly demoted: number;
  readonly logins: number;
  /** The load generator's CPU time, as a percentage of one core. */
  readonly generatorCpu: number;
  /** The longest delay of the load generator's event loop. */
  readonly generatorLagMs: number;
}

export async function runTrial(trial: Trial): Promise<Outcome> {
  const members = new Members(trial.directory);
  let fleet: PatroniNode[] = [];
  try {
    await members.start(trial.side, trial.certificates);
    const userCount = Math.min(USERS_MAX, Math.ceil(trial.nodes / NODES_PER_CLUSTER));
    await members.enableAuth(Array.from({ length: userCount }, (_, i) => `pg${i}`));
    // The nodes begin with a shared token, which saves the setup a login for each.
    const token = await must(members.all[0], 'a member').rootToken();
    fleet = Array.from({ length: trial.nodes }, (_, i) => nodeOf(trial, members, token, i));

    const setup = await observe(fleet, () => startFleet(fleet));
    if (setup.verdict !== 'recovered') return { ...setup, verdict: 'failed before the event' };
    const leader = await members.leader(token);
    const followers = members.all.filter((member) => member !== leader);
    return await observe(fleet, async () => {
      const endMs = performance.now() + trial.limitMs;
      await trial.event(leader, followers);
      return awaitRecovery(fleet, members, endMs);
    });
  } finally {
    for (const node of fleet) node.stop();
    await members.remove();
  }
}

/** Spreads the nodes, their primaries and their second choices evenly over the members. */
function nodeOf(trial: Trial, { all }: Members, firstToken: string, index: number): PatroniNode {
  const cluster = Math.floor(index / NODES_PER_CLUSTER);
  const port = (step: number): number =>
    must(all[(index + cluster + step) % all.length], 'a member').port;
  const user = `pg${cluster % USERS_MAX}`;
  return new PatroniNode({
    name: `node${index}`,
    scope: `${user}/${cluster}`,
    isPrimary: index % NODES_PER_CLUSTER === 0,
    loopWaitMs: trial.loopWaitMs,
    context: trial.certificates.client,
    ports: cluster % 2 === 0 ? [port(0), port(1), port(2)] : [port(0), port(2), port(1)],
    user,
    firstToken,
  });
}

interface Ending {
  readonly isWorking: boolean;
  readonly cutOff: number;
}

async function startFleet(fleet: readonly PatroniNode[]): Promise<Ending> {
  const endMs = performance.now() + 120_000;
  await inParallel(fleet.length, 18, async (i) => {
    if (performance.now() < endMs) await fleet[i]?.start(Math.random());
  });
  await sleep(SETTLE_MS);
  const troubled = (): number =>
    fleet.filter((node) => !node.worksSince(0) || node.hasLostLease || node.isDemoted).length;
  await poll(() => troubled() === 0, 15_000, pause);
  return { isWorking: troubled() === 0, cutOff: troubled() };
}

async function awaitRecovery(
  fleet: readonly PatroniNode[],
  members: Members,
  endMs: number,
): Promise<Ending> {
  const sinceMs = performance.now();
  const cutOff = (): number => fleet.filter((node) => !node.worksSince(sinceMs)).length;
  for (; performance.now() < endMs; await pause()) {
    if (cutOff() > 0) continue;
    const responses = await Promise.all(members.all.map((member) => member.responds()));
    const isWorking = !responses.includes(false) && cutOff() === 0 && performance.now() < endMs;
    if (isWorking) return { isWorking, cutOff: 0 };
  }
  return { isWorking: false, cutOff: cutOff() };
}

function pause(): Promise<void> {
  return sleep(100);
}

async function observe(
  fleet: readonly PatroniNode[],
  work: () => Promise<Ending>,
): Promise<Outcome> {
  const logins = (): number => fleet.reduce((sum, node) => sum + node.logins, 0);
  const loginsBefore = logins();
  const cpuBefore = process.cpuUsage();
  const beganMs = performance.now();
  const delay = monitorEventLoopDelay();
  delay.enable();
  const { isWorking, cutOff } = await work().finally(() => delay.disable());
  const ms = performance.now() - beganMs;
  const { user, system } = process.cpuUsage(cpuBefore);
  return {
    verdict: isWorking ? 'recovered' : 'not recovered',
    seconds: Math.ceil(ms / 100) / 10,
    cutOff,
    leasesLost: fleet.filter((node) => node.hasLostLease).length,
    demoted: fleet.filter((node) => node.isDemoted).length,
    logins: logins() - loginsBefore,
    generatorCpu: Math.ceil((user + system) / 10 / ms),
    generatorLagMs: Math.ceil(delay.max / 1e6),
  };
}
