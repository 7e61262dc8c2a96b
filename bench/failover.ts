/** Rows that lose the leader of three members, and time the clients of a follower. */

import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../src/base/assert.ts';
import { keyOf, pairOf } from '../src/client/pairs.ts';
import { unaryMethods } from '../src/client/rpc.ts';
import type { Cluster, Member } from './cluster.ts';
import { check, type Figures, type Row } from './row.ts';
import { otherSide } from './sides.ts';

const PAUSE_MS = 5;
const WARM_UP_MS = 1000;
const FAILOVER_MS_MAX = 60_000;
const TTL = 600;
const KEY = keyOf('failover');

const FAULTS = [
  { name: 'kill', signal: 'SIGKILL', what: 'is killed' },
  { name: 'silent', signal: 'SIGSTOP', what: 'goes silent' },
  { name: 'stop', signal: 'SIGTERM', what: 'stops on SIGTERM' },
] as const;

const KINDS = [
  { suffix: '', leader: 'the leader' },
  { suffix: '-tls', leader: 'with TLS, the leader' },
  { suffix: '-go', leader: 'beside two Go members, their leader' },
] as const;

interface Client {
  /** When each call that succeeded did so. */
  readonly successes: number[];
  calls: number;
}

/** Calls again and again, until a call that began after the election succeeds. */
async function client(call: () => Promise<unknown>, isElected: () => boolean): Promise<Client> {
  const result: Client = { successes: [], calls: 0 };
  for (const end = performance.now() + FAILOVER_MS_MAX; performance.now() < end; ) {
    const isLast = isElected();
    const [{ status }] = await Promise.allSettled([call()]);
    result.calls++;
    if (status === 'fulfilled') result.successes.push(performance.now());
    if (status === 'fulfilled' && isLast) return result;
    await sleep(PAUSE_MS);
  }
  throw new Error('a client did not resume');
}

function longestWait({ successes }: Client): number {
  return Math.max(...successes.map((ms, i) => ms - (successes[i - 1] ?? ms)));
}

/** When the member first names a leader other than `former`. */
async function election({ connection }: Member, former: bigint): Promise<number> {
  for (const end = performance.now() + FAILOVER_MS_MAX; performance.now() < end; ) {
    const { leader } = await connection.call(unaryMethods.status, {});
    if (leader !== 0n && leader !== former) return performance.now();
    await sleep(PAUSE_MS);
  }
  throw new Error('no leader was elected');
}

async function measure(cluster: Cluster, signal: NodeJS.Signals): Promise<Figures> {
  const [leader, , follower] = cluster.members as [Member, Member, Member];
  const { connection } = follower;
  const { header } = await leader.connection.call(unaryMethods.status, {});
  const targetId = must(header, 'a response has a header').memberId;
  await (await cluster.leader()).connection.call(unaryMethods.moveLeader, { targetId });
  const { id } = await leader.connection.call(unaryMethods.leaseGrant, { ttl: TTL });
  const read = () => connection.call(unaryMethods.range, { key: KEY });
  const calls = [
    () => connection.call(unaryMethods.put, { key: KEY }),
    read,
    async () => check('TTL', (await connection.call(unaryMethods.leaseKeepAlive, { id })).ttl, TTL),
  ];
  let [faultMs, electedMs] = [0, 0];
  const strike = async (): Promise<void> => {
    await sleep(WARM_UP_MS);
    check('the first member leads', await leader.isLeader(), true);
    faultMs = performance.now();
    leader.program.kill(signal);
    electedMs = await election(follower, targetId);
  };
  const running = Promise.all(calls.map((call) => client(call, () => electedMs > 0)));
  const [clients] = await Promise.all([running, strike()]);
  const puts = must(clients[0], 'the first client puts');
  const { version } = pairOf(must((await read()).kvs[0], 'the key was written'));
  check('no put is lost', version >= puts.successes.length, true);
  check('no put is applied twice', version <= puts.calls, true);
  const [put, range, renewal] = clients.map(longestWait) as [number, number, number];
  const resumed = clients.map(({ successes }) => Number(successes.find((ms) => ms > electedMs)));
  return {
    ...{ election: electedMs - faultMs, put, range, renewal },
    resumed: Math.max(...resumed) - electedMs,
    failed: clients.reduce((sum, one) => sum + one.calls - one.successes.length, 0),
  };
}

export const FAILOVER: readonly Row[] = KINDS.flatMap(({ suffix, leader }) =>
  FAULTS.map(
    ({ name, signal, what }): Row => ({
      name: `failover-${name}${suffix}`,
      group: 'failover',
      title: () => `${leader} ${what}`,
      lines: [
        { figure: 'election', what: 'election, ms' },
        { figure: 'put', what: 'longest wait for a put, ms' },
        { figure: 'range', what: 'for a linearizable read, ms' },
        { figure: 'renewal', what: 'for a lease renewal, ms' },
        { figure: 'resumed', what: 'from the election until all resume, ms', limit: 300 },
        { figure: 'failed', what: 'failed calls', isCount: true },
      ],
      async measure({ cluster }) {
        if (suffix === '-tls') cluster.useTls();
        await cluster.start(
          3,
          [],
          suffix === '-go' ? Array(2).fill(await otherSide('etcd', '')) : [],
        );
        return measure(cluster, signal);
      },
    }),
  ),
);
