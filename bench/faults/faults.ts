/** The rows of the fault matrix: what strikes whom, and for how long. */

import { setTimeout as sleep } from 'node:timers/promises';
import { keyOf } from '../../src/client/kv/pairs.ts';
import { unaryMethods } from '../../src/client/rpc.ts';
import type { Member } from '../cluster.ts';
import { until } from '../processes.ts';
import type { Schedule } from './load.ts';
import {
  ALL,
  BYSTANDER,
  type Equipment,
  FOLLOWER,
  LEADER,
  type Link,
  type Testbed,
} from './testbed.ts';

export interface Fault {
  readonly name: string;
  readonly title: string;
  /** The members whose clients' waits are shown apart. */
  readonly struck: readonly number[];
  /** The calls of this long count. A lasting fault ends when they all have. */
  readonly windowMs: number;
  readonly schedule?: Partial<Schedule>;
  readonly equipment?: Equipment;
  readonly tls?: boolean;
  /** The other two members are Go's etcd on both sides, and only the follower has a client. */
  readonly besideGo?: boolean;
  /** It needs much CPU time, so it would disturb other rows, and they it. */
  readonly isHeavy?: boolean;
  /** A figure that only some rows have. */
  readonly also?: 'resumed' | 'abandoned' | 'late';
  /** Runs under load, before the window. */
  prepare?(testbed: Testbed): unknown;
  /** Runs when the window begins. */
  strike(testbed: Testbed): unknown;
}

const [SHORT_MS, LONG_MS] = [5000, 8000];
const STALL_MS = 3000;
const WARM_UP_CALLS = 1500;
/** Longer than a lease's TTL and an election together. */
const LONG_PAUSE_MS = 9000;

const TARGETS = [
  { suffix: 'leader', who: 'the leader', struck: [LEADER] },
  { suffix: 'follower', who: 'a follower', struck: [FOLLOWER] },
  { suffix: 'all', who: 'all', struck: ALL },
];

type Common = Omit<Fault, 'name' | 'title' | 'struck' | 'strike'>;
type Strike = (testbed: Testbed, struck: readonly number[]) => unknown;

/** At the leader, at a follower and at all members. */
function atEach(name: string, what: string, common: Common, strike: Strike): Fault[] {
  return TARGETS.map(({ suffix, who, struck }) => ({
    ...{ ...common, name: `${name}-${suffix}`, title: `${what} at ${who}`, struck },
    strike: (testbed) => strike(testbed, struck),
  }));
}

/** Also at all members, whose leader is killed once the fault has lasted for `leadMs`. */
function withKill(
  name: string,
  what: string,
  common: Common,
  strike: Strike,
  leadMs = 1000,
): Fault[] {
  const killed: Fault = {
    ...{ ...common, name: `${name}-all-kill`, title: 'the same, and the leader is killed' },
    ...{ struck: ALL, windowMs: common.windowMs + leadMs },
    async prepare(testbed) {
      await strike(testbed, ALL);
      await sleep(leadMs);
      await testbed.killLeader();
    },
    strike: () => undefined,
  };
  return [...atEach(name, what, common, strike), killed];
}

const outOf = (i: number): Link[] => ALL.filter((n) => n !== i).map((n) => [i, n]);
const into = (i: number): Link[] => ALL.filter((n) => n !== i).map((n) => [n, i]);

const SLOW = [200, 800, 1300, 2000].flatMap((ms) =>
  withKill(
    `slow-${ms}`,
    `syncs of ${ms / 1000} s`,
    { equipment: 'disks', windowMs: ms < 1000 ? SHORT_MS : LONG_MS },
    (testbed, struck) => testbed.delaySyncs(struck, ms),
    ms + 1000,
  ),
);

/** A leader that gives way gains nothing here, or only if it picks the right successor. */
const SLOW_QUORUM = [
  { name: 'slow-two', who: 'the leader and a follower', struck: [LEADER, FOLLOWER] },
  { name: 'slow-leader-one-dead', who: 'the leader', struck: [LEADER], dead: BYSTANDER },
  { name: 'slow-follower-one-dead', who: 'a follower', struck: [FOLLOWER], dead: BYSTANDER },
  { name: 'slow-both-one-dead', who: 'two', struck: [LEADER, FOLLOWER], dead: BYSTANDER },
].map(
  ({ name, who, struck, dead }): Fault => ({
    ...{ name, struck, equipment: 'disks', windowMs: LONG_MS },
    title: `syncs of 1.3 s at ${who}${dead === undefined ? '' : ', and one member is dead'}`,
    strike(testbed) {
      if (dead !== undefined) testbed.lose(dead);
      testbed.delaySyncs(struck, 1300);
    },
  }),
);

const STALLS = [
  ...atEach(
    'stall',
    'one sync of 3 s',
    { equipment: 'disks', windowMs: SHORT_MS },
    async (testbed, struck) => {
      testbed.delaySyncs(struck, Infinity);
      await sleep(STALL_MS);
      await testbed.heal();
    },
  ),
  ...atEach('hung', 'a hung disk', { equipment: 'disks', windowMs: SHORT_MS }, (testbed, struck) =>
    testbed.delaySyncs(struck, Infinity),
  ),
];

/** Has each member serve as many requests as the load sends in ten minutes, so that V8 compiles. */
async function warmUp(testbed: Testbed): Promise<void> {
  const key = keyOf('warm-up');
  const client = async ({ connection }: Member): Promise<void> => {
    const { id } = await connection.call(unaryMethods.leaseGrant, { ttl: 600 });
    for (let i = 0; i < WARM_UP_CALLS; i++) {
      await connection.call(unaryMethods.put, { key });
      await connection.call(unaryMethods.range, { key });
      await connection.call(unaryMethods.leaseKeepAlive, { id });
    }
  };
  await Promise.all(ALL.map((i) => client(testbed.member(i))));
  await sleep(2000);
}

const CPU: Fault[] = [
  ...withKill(
    'cpu',
    '5 % of a core',
    { windowMs: SHORT_MS, also: 'abandoned' },
    (testbed, struck) => testbed.limitCpu(struck, 5, 100),
  ),
  {
    ...{ name: 'cpu-bursts', title: '20 ms of CPU time once a second at all', struck: ALL },
    ...{ windowMs: LONG_MS, also: 'abandoned' },
    strike: (testbed) => testbed.limitCpu(ALL, 20, 1000),
  },
  {
    ...{ name: 'cpu-warm', title: '5 % of a core at all, after a warm-up', struck: ALL },
    ...{ windowMs: SHORT_MS, isHeavy: true, prepare: warmUp },
    strike: (testbed) => testbed.limitCpu(ALL, 5, 100),
  },
];

const PAUSES: Fault[] = [
  ...atEach(
    'pause',
    'a pause of 3 s',
    { windowMs: SHORT_MS, also: 'abandoned' },
    (testbed, struck) => testbed.pause(struck, STALL_MS),
  ),
  ...atEach(
    'pause-long',
    'a pause of 9 s',
    { windowMs: LONG_PAUSE_MS + 2000, also: 'abandoned' },
    (testbed, struck) => testbed.pause(struck, LONG_PAUSE_MS),
  ),
  {
    name: 'pause-in-run',
    title: 'the followers pause for 0.3 s in turn, during back-to-back puts',
    ...{ struck: [BYSTANDER, FOLLOWER], windowMs: 3000, isHeavy: true },
    schedule: { puts: { at: LEADER, forMs: 3000 } },
    async strike(testbed) {
      for (const follower of [BYSTANDER, FOLLOWER, BYSTANDER, FOLLOWER]) {
        await sleep(400);
        await testbed.pause([follower], 300);
      }
    },
  },
];

const ONE_WAY = [
  { name: 'from-leader', what: 'from the leader', links: outOf(LEADER), struck: LEADER },
  { name: 'to-leader', what: 'to the leader', links: into(LEADER), struck: LEADER },
  { name: 'from-follower', what: 'from a follower', links: outOf(FOLLOWER), struck: FOLLOWER },
  { name: 'to-follower', what: 'to a follower', links: into(FOLLOWER), struck: FOLLOWER },
  { name: 'down', what: 'from the leader to one follower', links: [[LEADER, FOLLOWER] as const] },
  { name: 'up', what: 'from one follower to the leader', links: [[FOLLOWER, LEADER] as const] },
].map(
  ({ name, what, links, struck = FOLLOWER }): Fault => ({
    ...{ name: `one-way-${name}`, title: `no packets ${what}`, struck: [struck] },
    ...{ equipment: 'hosts', windowMs: SHORT_MS },
    strike: (testbed) => testbed.dropPackets(links),
  }),
);

const NETWORK: Fault[] = [
  ...withKill(
    'delay',
    'messages leave 0.2 s late',
    { equipment: 'proxies', windowMs: SHORT_MS },
    (testbed, struck) => testbed.delayMessages(struck, 200),
  ),
  ...withKill(
    'loss',
    '10 % packet loss',
    { equipment: 'hosts', windowMs: SHORT_MS },
    (testbed, struck) =>
      testbed.dropPackets(
        struck.flatMap((i) => [...outOf(i), ...into(i)]),
        10,
      ),
  ),
  ...ONE_WAY,
  {
    name: 'give-up',
    title: 'puts give up after 0.5 s at a follower without a leader',
    ...{ struck: [FOLLOWER], equipment: 'hosts', windowMs: SHORT_MS, also: 'late' },
    schedule: { putMsMax: 500, everyMs: 200 },
    async prepare(testbed) {
      await testbed.refuseConnections([...outOf(FOLLOWER), ...into(FOLLOWER)]);
      const { connection } = testbed.member(FOLLOWER);
      const leader = async () => (await connection.call(unaryMethods.status, {})).leader;
      await until('the follower has no leader', async () => (await leader()) === 0n);
    },
    strike: (testbed) => sleep(1500).then(() => testbed.heal()),
  },
  ...atEach(
    'reset',
    'a reset of peer connections each second',
    { equipment: 'hosts', windowMs: SHORT_MS },
    async (testbed, struck) => {
      for (let i = 0; i < 4; i++)
        await Promise.all([testbed.resetConnections(struck), sleep(1000)]);
    },
  ),
  {
    name: 'reset-one-end',
    title: 'with TLS and 150 puts a second, only a follower sees its streams reset',
    ...{ struck: [FOLLOWER], equipment: 'proxies', tls: true, windowMs: 3000, isHeavy: true },
    schedule: { puts: { at: FOLLOWER, everyMs: 1000 / 150, forMs: 3000 } },
    async prepare(testbed) {
      // Without a round trip, a fast CPU would hide the cost of new connections.
      testbed.delayMessages(ALL, 10);
      await testbed.resetOneEnd(FOLLOWER);
    },
    strike: () => undefined,
  },
];

const KILLS = TARGETS.slice(1).map(
  ({ suffix, who, struck }): Fault => ({
    ...{ name: `kill-${suffix}`, title: `a kill of ${who}, and a restart after 0.5 s`, struck },
    ...{ windowMs: SHORT_MS, isHeavy: true },
    strike: (testbed) => testbed.restart(struck, 500),
  }),
);

const FAILOVER = [
  { suffix: '', leader: 'the leader' },
  { suffix: '-tls', leader: 'with TLS, the leader' },
  { suffix: '-go', leader: 'beside two Go members, their leader' },
].flatMap(({ suffix, leader }) =>
  (
    [
      { name: 'kill', signal: 'SIGKILL', what: 'is killed', windowMs: 3000, everyMs: 100 },
      { name: 'silent', signal: 'SIGSTOP', what: 'goes silent', windowMs: 3000, everyMs: 100 },
      // A handover takes some 20 ms, and calls must meet it.
      { name: 'stop', signal: 'SIGTERM', what: 'gets SIGTERM', windowMs: 1000, everyMs: 40 },
    ] as const
  ).map(
    ({ name, signal, what, windowMs, everyMs }): Fault => ({
      ...{ name: `failover-${name}${suffix}`, title: `${leader} ${what}`, struck: [LEADER] },
      ...{ tls: suffix === '-tls', besideGo: suffix === '-go', also: 'resumed' },
      ...{ windowMs, schedule: { everyMs }, isHeavy: suffix === '-tls' || name === 'kill' },
      strike: (testbed) => testbed.lose(LEADER, signal),
    }),
  ),
);

/** Followers take these leaders for dead: one is not, and the other is soon back. */
const REFUSALS: Fault[] = [
  {
    ...{ name: 'reject-leader', title: "a firewall rejects the leader's peer connections" },
    ...{ struck: [LEADER], equipment: 'hosts', windowMs: SHORT_MS, also: 'resumed' },
    async strike(testbed) {
      await testbed.refuseConnections([...outOf(LEADER), ...into(LEADER)]);
      await testbed.resetConnections([BYSTANDER, FOLLOWER], [LEADER]);
    },
  },
  {
    ...{ name: 'kill-leader', title: 'a kill of the leader, and a restart at once' },
    ...{ struck: [LEADER], windowMs: SHORT_MS, isHeavy: true },
    strike: (testbed) => testbed.restart([LEADER], 0),
  },
];

export const FAULTS: readonly Fault[] = [
  ...[...SLOW, ...SLOW_QUORUM, ...STALLS, ...CPU, ...PAUSES],
  ...[...NETWORK, ...REFUSALS, ...KILLS, ...FAILOVER],
];
