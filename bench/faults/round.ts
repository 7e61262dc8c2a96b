/** One round of one fault on one side. */

import { existsSync, readdirSync, writeFileSync } from 'node:fs';
import { cpus, getPriority, setPriority } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import { unaryMethods } from '../../src/client/rpc.ts';
import { Cluster } from '../cluster.ts';
import { until } from '../processes.ts';
import { check, type Figures } from '../row.ts';
import type { Side } from '../sides.ts';
import type { Fault } from './faults.ts';
import {
  CALL_MS_MAX,
  checkEffects,
  checkHistory,
  figuresOf,
  lateWrites,
  owesReason,
  resumedMs,
} from './figures.ts';
import { Load, TTL_S } from './load.ts';
import { ALL, FOLLOWER, LEADER, Testbed } from './testbed.ts';

const USUAL = { everyMs: 400 };
const START_PRIORITY = 10;
const WARM_UP_MS = 1000;
const ELECTION_POLL_MS = 5;
const REASON = 'member cannot serve requests';
/** After the end of the window and of the fault. */
const EXPIRY_MS_MAX = 2000 * TTL_S;

export interface Round {
  readonly side: Side;
  /** The servers of the first members, if they are not that of `side`. */
  readonly peers: readonly Side[];
  readonly directory: string;
  /** Also outside the namespaces. */
  readonly isRoot: boolean;
  /** The prefix of the files that get the members' logs and the calls. */
  readonly logs?: string | undefined;
}

function statusOf(testbed: Testbed, i: number) {
  return testbed.member(i).connection.call(unaryMethods.status, {}, CALL_MS_MAX);
}

/** Returns a function that tells how busy the machine's cores have been since, in percent. */
function machineLoad(): () => number {
  const idleMs = (): number =>
    cpus().reduce((sum, { times }, _, all) => sum + times.idle / all.length, 0);
  const [fromMs, before] = [performance.now(), idleMs()];
  return () => 100 * (1 - (idleMs() - before) / (performance.now() - fromMs));
}

/** Waits for the follower to name a new leader, and then sends it requests until they succeed. */
async function failover(testbed: Testbed, load: Load, former: bigint) {
  const isElected = async () => ![0n, former].includes((await statusOf(testbed, FOLLOWER)).leader);
  await until('a leader is elected', isElected, { pollMs: ELECTION_POLL_MS });
  const fromMs = performance.now();
  const resumed = (['put', 'read', 'renewal'] as const).map((kind) =>
    until(`a ${kind} succeeds`, () => load.send(FOLLOWER, kind), { pollMs: ELECTION_POLL_MS }),
  );
  const toMs = performance.now();
  await Promise.all(resumed);
  return { fromMs, toMs };
}

async function measure(fault: Fault, round: Round, testbed: Testbed, load: Load): Promise<Figures> {
  const { calls } = load;
  await load.grantLeases();
  load.start(USUAL);
  await sleep(WARM_UP_MS);
  const before = await statusOf(testbed, LEADER);
  check('the leader before the fault', before.leader, before.header?.memberId);
  const reasons = (i: number): number => testbed.member(i).log.split(REASON).length - 1;
  const reasonsBefore = ALL.map(reasons);

  const grantedMs = performance.now();
  if (fault.also === 'abandoned') await load.abandonLease();
  await fault.prepare?.(testbed);
  const [fromMs, busyPercent] = [performance.now(), machineLoad()];
  load.start({ ...USUAL, ...fault.schedule }, fault.windowMs);
  const [, election] = await Promise.all([
    fault.strike(testbed),
    fault.also === 'resumed' ? failover(testbed, load, before.leader) : undefined,
    sleep(fault.windowMs + 1).then(() => load.start(USUAL)),
  ]);
  // Ending the fault earlier would rescue the calls of a server that hangs.
  const isOpen = (member: number, endMs?: number) => !endMs && !testbed.lost.has(member);
  await until('the calls end', () => !calls.some((c) => c.isCounted && isOpen(c.member, c.endMs)));
  const lasted = { fromMs, toMs: performance.now() };
  const unexplained = load.members.filter(
    (i) =>
      !round.side.isGo &&
      reasons(i) === reasonsBefore[i] &&
      owesReason(calls, i, lasted, testbed.downtimes[i] ?? []),
  );
  const effects = await testbed.effects();
  checkEffects(effects);

  await testbed.heal();
  const servesAgain = (i: number): boolean =>
    calls.some((c) => c.member === i && c.kind === 'put' && c.isOk && c.sentMs > lasted.toMs);
  await until('all members serve again', () => load.members.every(servesAgain));
  const figures: Figures = { unexplained: unexplained.length, busy: busyPercent() };
  if (fault.also === 'abandoned') {
    const isGone = (): boolean => load.abandonedGoneMs !== undefined;
    await until('the abandoned lease expires', isGone, { msMax: EXPIRY_MS_MAX });
    figures['abandoned'] = Number(load.abandonedGoneMs) - grantedMs;
    check('the abandoned lease lasted for its TTL', figures['abandoned'] >= 1000 * TTL_S, true);
  }
  const after = await Promise.all(testbed.survivors.map((i) => statusOf(testbed, i)));
  figures['elections'] = Math.max(...after.map(({ raftTerm }) => raftTerm)) - before.raftTerm;

  // A put that is acknowledged during the final reads need not be in them.
  const history = calls.map((call) => ({ ...call }));
  const stores = await Promise.all(load.members.map((i) => load.stored(i)));
  for (const stored of stores) checkHistory(history, stored);
  const stored = must(stores[0], 'a member survives');
  figures['leasesLost'] = load.members.filter((i) => !stored.has(`lease/${i}`)).length;
  if (fault.also === 'late') figures['late'] = lateWrites(history, stored);
  if (election !== undefined) {
    await until('the calls end', () =>
      calls.every((c) => c.sentMs > election.toMs || !isOpen(c.member, c.endMs)),
    );
    figures['election'] = election.fromMs - fromMs;
    figures['resumed'] = resumedMs(calls, FOLLOWER, election);
  }
  const surviving = calls.filter(({ member }) => !testbed.lost.has(member));
  return { ...figuresOf(surviving, fault.struck, fromMs + fault.windowMs), ...figures, ...effects };
}

function keepLogs(prefix: string, { members }: Cluster, { calls }: Load): void {
  for (const [i, { log }] of members.entries()) writeFileSync(`${prefix}-m${i}.log`, log);
  const lines = calls.map(({ sentMs, endMs = Number.NaN, ...call }) => {
    const sent = new Date(performance.timeOrigin + sentMs);
    return `${JSON.stringify({ sent, ms: Math.round(endMs - sentMs), ...call })}\n`;
  });
  writeFileSync(`${prefix}-calls.jsonl`, lines.join(''));
}

/** Keeps a start from slowing the clusters that are being measured. Only root can undo that. */
async function atLowPriority({ isRoot }: Round, work: () => Promise<void>): Promise<void> {
  if (!isRoot) return work();
  const usual = getPriority();
  setPriority(Math.max(usual, START_PRIORITY));
  await work();
  for (const pid of readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
    for (const thread of readdirSync(`/proc/${pid}/task`)) {
      try {
        setPriority(Number(thread), usual);
      } catch (error) {
        if (existsSync(`/proc/${pid}/task/${thread}`)) throw error;
      }
    }
  }
}

/** Must run in network and PID namespaces of its own. */
export async function measureFault(fault: Fault, round: Round): Promise<Figures> {
  const cluster = new Cluster(round.side, round.directory);
  const testbed = new Testbed(cluster, round.side);
  const load = new Load(testbed, fault.besideGo ? [FOLLOWER] : ALL);
  try {
    if (fault.tls) cluster.useTls();
    await atLowPriority(round, async () => {
      await testbed.start(fault.equipment, round.peers);
      await Promise.all(load.members.map((i) => load.send(i, 'metrics')));
    });
    await testbed.appointLeader();
    const figures = await measure(fault, round, testbed, load);
    // Throws if the member has logged an unexpected error.
    await Promise.all(cluster.members.map(({ program }) => program.close()));
    return figures;
  } finally {
    load.stop();
    if (round.logs !== undefined) keepLogs(round.logs, cluster, load);
    await testbed.remove();
  }
}
