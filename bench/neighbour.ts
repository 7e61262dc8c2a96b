/** The row that measures what a member costs the two Go members of its cluster. */

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../src/base/assert.ts';
import { errors } from '../src/base/errors.ts';
import type { LeaseId, MemberId } from '../src/base/types.ts';
import { keyOf } from '../src/client/kv/pairs.ts';
import { unaryMethods } from '../src/client/rpc.ts';
import { freePort } from '../test/support/ports.ts';
import { type Cluster, type Member, type Place, SEED } from './cluster.ts';
import { fill } from './light-loads.ts';
import { cpuMs, inParallel, run, until } from './processes.ts';
import { check, grouped, type Row, scaled } from './row.ts';
import { otherSide, type Side } from './sides.ts';

const KEYS = 1_000_000;
const VALUE_BYTES = 100;
/** Without the strict check, the membership can change while the last member is down. */
const FLAGS = ['--strict-reconfig-check=false', '--max-learners=2'];
/** More entries than a Go leader keeps for a follower, which are 5 000. */
const ENTRIES_MISSED = 6000;
/** A Go leader keeps its whole log for 30 s after it has sent a snapshot. */
const LOG_KEPT_MS = 31_000;
const CRASHES = 4;
const PUT_INTERVAL_MS = 20;
const RENEWAL_INTERVAL_MS = 500;
const CHANGE_INTERVAL_MS = 1000;
const LEASE_TTL = 5;
/** etcdctl's default timeout. */
const CALL_MS_MAX = 5000;
/** A member on a host of its own would take no CPU time from the others. */
const NICE: Place = {
  address: '127.0.0.1',
  pollMs: 100,
  within: (command) => ['nice', '-n', '19', ...command],
};

const freeUrl = async (): Promise<string> => `http://${NICE.address}:${await freePort()}`;

/** The Go members' clients, which record their longest wait and their failed calls. */
class Clients {
  longestMs = 0;
  failed = 0;
  readonly #calls = new Set<Promise<unknown>>();
  readonly #timers: NodeJS.Timeout[] = [];

  /** At a fixed rate, whether or not the earlier calls have ended. */
  async writeAndRenew({ connection }: Member): Promise<void> {
    const grant = { id: 0n as LeaseId, ttl: LEASE_TTL };
    const { id } = await connection.call(unaryMethods.leaseGrant, grant);
    const put = { key: keyOf(`leased/${id}`), value: Buffer.alloc(64), lease: id };
    this.#every(PUT_INTERVAL_MS, () => connection.call(unaryMethods.put, put, CALL_MS_MAX));
    this.#every(RENEWAL_INTERVAL_MS, async () => {
      const { ttl } = await connection.call(unaryMethods.leaseKeepAlive, { id }, CALL_MS_MAX);
      if (ttl <= 0) throw new Error('the lease has expired');
    });
  }

  /** Adds a learner that never starts, and removes it again. Each change awaits the one before. */
  async changeMembers({ connection }: Member, inTurn: InTurn): Promise<void> {
    const learner = { peerUrls: [await freeUrl()], isLearner: true };
    const change = async (): Promise<void> => {
      const { members } = await connection.call(unaryMethods.memberList, {}, CALL_MS_MAX);
      const id = members.find(({ peerUrls }) => peerUrls[0] === learner.peerUrls[0])?.id;
      if (id === undefined) await connection.call(unaryMethods.memberAdd, learner, CALL_MS_MAX);
      else await connection.call(unaryMethods.memberRemove, { id }, CALL_MS_MAX);
    };
    const send = (): void => this.#track(inTurn(() => this.#timed(change)));
    this.#timers.push(setInterval(send, CHANGE_INTERVAL_MS));
  }

  async stop(): Promise<void> {
    for (const timer of this.#timers) clearInterval(timer);
    await Promise.all(this.#calls);
  }

  #every(intervalMs: number, call: () => Promise<unknown>): void {
    this.#timers.push(setInterval(() => this.#track(this.#timed(call)), intervalMs));
  }

  #track(call: Promise<unknown>): void {
    this.#calls.add(call);
    void call.then(() => this.#calls.delete(call));
  }

  async #timed(call: () => Promise<unknown>): Promise<void> {
    const fromMs = performance.now();
    await call().catch(() => this.failed++);
    this.longestMs = Math.max(this.longestMs, performance.now() - fromMs);
  }
}

/** Runs one membership change at a time, because Raft drops one that overlaps another. */
type InTurn = <T>(change: () => Promise<T>) => Promise<T>;

function takingTurns(): InTurn {
  let last: Promise<unknown> = Promise.resolve();
  return (change) => {
    const result = last.then(change);
    last = result.catch(() => undefined);
    return result;
  };
}

/** Adds the last member by etcd's procedure: as a learner, which is promoted when it can be. */
async function joinLast(cluster: Cluster, side: Side, inTurn: InTurn) {
  const { connection } = await cluster.leader();
  const [url, peerUrl] = [await freeUrl(), await freeUrl()];
  const entries = cluster.members.map((member, i) => `m${i}=${member.peerUrl}`);
  const flags = [
    ...[`--initial-cluster=${entries},last=${peerUrl}`, '--initial-cluster-state=existing'],
    ...[`--quota-backend-bytes=${2 ** 33}`, ...FLAGS],
  ];
  const last = cluster.add({ name: 'last', url, peerUrl }, NICE, flags);
  const request = { peerUrls: [peerUrl], isLearner: true };
  const { member } = await inTurn(() => connection.call(unaryMethods.memberAdd, request));
  const id: MemberId = must(member, 'a member was added').id;
  const isPromoted = (): Promise<boolean> =>
    inTurn(() => connection.call(unaryMethods.memberPromote, { id })).then(
      () => true,
      (error: unknown) => {
        if (String(error).includes(errors.learnerNotReady.message)) return false;
        throw error;
      },
    );
  const promoted = until('the promotion', isPromoted, { msMax: 120_000, pollMs: 500 });
  await Promise.all([last.start(side), promoted]);
  return { last, id };
}

async function hasReceivedSnapshot({ url }: Member): Promise<boolean> {
  const metrics = await (await fetch(`${url}/metrics`)).text();
  return /^etcd_network_snapshot_receive_success\{.*\} [1-9]/m.test(metrics);
}

export const NEIGHBOUR: Row = {
  name: 'neighbour',
  group: 'other',
  mustMeetGoals: true,
  title: (scale) =>
    `at two etcd members with ${grouped(scaled(KEYS, scale))} keys of ${VALUE_BYTES} B, during a third member's life`,
  lines: [
    { figure: 'elections', what: 'elections', isCount: true, goal: 1 },
    { figure: 'failed', what: 'failed calls', isCount: true, goal: 1 },
    { figure: 'longestMs', what: 'longest wait, ms', goal: 1.2 },
    { figure: 'cpuMs', what: 'CPU time, ms', goal: 1.2 },
  ],
  async measure({ cluster, side, scale }) {
    const etcd = await otherSide('etcd', '');
    const leader = await cluster.start(2, FLAGS, [etcd, etcd]);
    const goMembers = [...cluster.members];
    await fill(leader, scaled(KEYS, scale), VALUE_BYTES);
    const term = async (): Promise<number> =>
      (await leader.connection.call(unaryMethods.status, {})).raftTerm;
    const cpu = (): number => goMembers.reduce((sum, one) => sum + cpuMs(one.program.pid), 0);
    const clients = new Clients();
    /** A step lasts equally long on both sides, so that the same load is in their CPU time. */
    const step = async <T>(name: string, seconds: number, work: () => Promise<T>): Promise<T> => {
      const [result] = await Promise.all([work(), sleep(1000 * seconds * Math.min(1, scale))]);
      const soFar = `${Math.round(clients.longestMs)} ms, and ${clients.failed} calls have failed`;
      console.error(`  ${side.label}, after the ${name}: the longest wait is ${soFar}`);
      return result;
    };
    const inTurn = takingTurns();
    const before = { term: await term(), cpuMs: cpu() };
    try {
      for (const member of goMembers) await clients.writeAndRenew(member);
      const { last, id } = await step('join', 20, () => joinLast(cluster, side, inTurn));
      const logIsReleased = sleep(LOG_KEPT_MS, undefined, { ref: false });
      // Only now, because a joiner refuses to start if its flags do not list every member.
      await clients.changeMembers(leader, inTurn);
      const restart = async (signal: NodeJS.Signals): Promise<void> => {
        await last.stop(signal);
        await last.start(side);
      };
      await step('restart', 10, () => restart('SIGTERM'));
      for (let i = 0; i < CRASHES; i++) await step('crash', 7, () => restart('SIGKILL'));
      await logIsReleased;
      await step('snapshot', 25, async () => {
        await last.stop('SIGKILL');
        await inParallel(ENTRIES_MISSED, 8, () => leader.connection.call(unaryMethods.put, SEED));
        await last.start(side);
        await until('a snapshot', () => hasReceivedSnapshot(last));
      });
      const file = join(cluster.directory, 'backup.db');
      const save = [...etcd.etcdctl, `--endpoints=${last.url}`, 'snapshot', 'save', file];
      await step('backup', 8, () => run(NICE.within(save)));
      rmSync(file);
      check("the last member's keys", (await last.state()).keys, (await leader.state()).keys);
      await step('removal', 4, async () => {
        await inTurn(() => leader.connection.call(unaryMethods.memberRemove, { id }));
        await until('the exit of the removed member', () => !last.program.isRunning);
      });
    } finally {
      await clients.stop();
    }
    const { failed, longestMs } = clients;
    const elections = (await term()) - before.term;
    return { elections, failed, longestMs, cpuMs: cpu() - before.cpuMs };
  },
};
