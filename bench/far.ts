/** Rows for three members that are far apart: renewals at a follower, and its catching up. */

import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../src/base/assert.ts';
import type { LeaseId } from '../src/base/types.ts';
import { keyOf } from '../src/client/kv/pairs.ts';
import { unaryMethods } from '../src/client/rpc.ts';
import { FaultProxy } from '../src/platform/fault-proxy.ts';
import { frame, messagesOf } from '../test/support/grpc.ts';
import { type Cluster, LOOPBACK, type Member, SEED } from './cluster.ts';
import { NarrowLink } from './narrow-link.ts';
import { elapsedMs, inParallel, until } from './processes.ts';
import { check, type Figures, grouped, type Row, scaled } from './row.ts';

const ROUND_TRIP_MS = 50;
const MEGABITS = 20;
const LEASES = 1000;
const TIMED_LEASES = 100;
const TTL_MS = 10_000;
/** Go's client looks for leases to renew at this interval. */
const ASK_MS = 500;
const MISSED_PUTS = 400;
const VALUE_BYTES = 10_000;
const READ_INTERVAL_MS = 20;
/** The link is quiet once it carries less than this in a second. Heartbeats take a tenth of it. */
const QUIET_BYTES = 50_000;

interface FarCluster {
  readonly leader: Member;
  readonly follower: Member;
  /** Starts the delay, which would only slow a row's preparation down. */
  separate(): void;
}

/** Runs `measure` on three members. With `narrow`, the follower's next connections use that link. */
async function farApart(
  cluster: Cluster,
  narrow: NarrowLink | null,
  measure: (far: FarCluster) => Promise<Figures>,
): Promise<Figures> {
  const proxy = new FaultProxy();
  const advertised = new Map<string, string>();
  const advertise = async (peerUrl: string): Promise<string> => {
    const url = await proxy.forward((await narrow?.forward(peerUrl)) ?? peerUrl);
    advertised.set(peerUrl, url);
    return url;
  };
  cluster.places.push(...Array(3).fill({ ...LOOPBACK, pollMs: 20, advertise }));
  try {
    const leader = await cluster.start(3, ['--election-timeout=5000']);
    const follower = must(
      cluster.members.find((member) => member !== leader),
      'a member follows',
    );
    const term = async () => (await leader.connection.call(unaryMethods.status, {})).raftTerm;
    const termBefore = await term();
    const separate = (): void => {
      proxy.delay(ROUND_TRIP_MS / 2);
      narrow?.narrowTo(follower.peerUrl, must(advertised.get(follower.peerUrl), 'it has a proxy'));
    };
    const figures = await measure({ leader, follower, separate });
    check("the leader's term", await term(), termBefore);
    return figures;
  } finally {
    narrow?.close();
    await proxy.close();
  }
}

async function grant(leader: Member, count: number, ttlMs: number): Promise<LeaseId[]> {
  const ids: LeaseId[] = [];
  await inParallel(count, 50, async () => {
    ids.push((await leader.connection.call(unaryMethods.leaseGrant, { ttl: ttlMs / 1000 })).id);
  });
  return ids;
}

const renewal = unaryMethods.leaseKeepAlive;
const requestsFor = (ids: readonly LeaseId[]): Buffer =>
  Buffer.concat(ids.map((id) => frame(renewal.encode({ id }))));

async function renewOnce(at: Member, ids: readonly LeaseId[]): Promise<void> {
  const renewed: LeaseId[] = [];
  for await (const message of messagesOf(at.connection.open(renewal.path).end(requestsFor(ids)))) {
    const { id, ttl } = renewal.decode(message);
    if (ttl > 0) renewed.push(id);
  }
  check('the renewed leases', renewed.join(), ids.join());
}

/** Renews the leases for two TTLs, on the schedule of Go's client. Returns those that it still has. */
async function keepAlive(at: Member, ids: readonly LeaseId[]): Promise<ReadonlySet<LeaseId>> {
  const beganMs = performance.now();
  const held = new Map(ids.map((id) => [id, { dueMs: 0, endMs: beganMs + TTL_MS }]));
  const open = () => {
    const stream = at.connection.open(renewal.path);
    const read = async (): Promise<void> => {
      for await (const message of messagesOf(stream)) {
        const { id, ttl } = renewal.decode(message);
        const nowMs = performance.now();
        if (ttl <= 0) held.delete(id);
        if (held.has(id))
          held.set(id, { dueMs: nowMs + (ttl * 1000) / 3, endMs: nowMs + ttl * 1000 });
      }
    };
    // Like Go's client, this one opens another stream after an error.
    read().catch(() => stream.destroy());
    return stream;
  };
  let stream = open();
  for (let nowMs = beganMs; nowMs < beganMs + 2 * TTL_MS; nowMs = performance.now()) {
    if (stream.destroyed) stream = open();
    for (const [id, { endMs }] of held) if (endMs < nowMs) held.delete(id);
    stream.write(requestsFor([...held].flatMap(([id, { dueMs }]) => (dueMs < nowMs ? id : []))));
    await sleep(ASK_MS);
  }
  stream.destroy();
  return new Set(held.keys());
}

const RENEWALS: Row = {
  name: 'far-renewals',
  group: 'operations',
  title: (scale) =>
    `${grouped(scaled(LEASES, scale))} leases on one stream at a follower, ${ROUND_TRIP_MS} ms from the leader`,
  lines: [
    { figure: 'onceMs', what: 'renewing a tenth of them once, ms' },
    { figure: 'lost', what: 'leases of 10 s that are lost in 20 s', isCount: true, limit: 0 },
  ],
  measure: ({ cluster, scale }) =>
    farApart(cluster, null, async ({ leader, follower, separate }) => {
      separate();
      const lasting = await grant(leader, scaled(TIMED_LEASES, scale), 60 * TTL_MS);
      const onceMs = await elapsedMs(() => renewOnce(follower, lasting));
      const ids = await grant(leader, scaled(LEASES, scale), TTL_MS);
      const held = await keepAlive(follower, ids);
      const { leases } = await leader.connection.call(unaryMethods.leaseLeases, {});
      return { onceMs, lost: ids.length - leases.filter(({ id }) => held.has(id)).length };
    }),
};

/** Makes linearizable reads at a steady rate while `work` runs. Each is a round of heartbeats. */
async function readingAt<T>(member: Member, work: () => Promise<T>): Promise<T> {
  const reads: Promise<boolean>[] = [];
  const read = () => member.connection.call(unaryMethods.range, { key: SEED.key });
  const timer = setInterval(
    () =>
      reads.push(
        read().then(
          () => true,
          () => false,
        ),
      ),
    READ_INTERVAL_MS,
  );
  const result = await work().finally(() => clearInterval(timer));
  check('whether all reads succeeded', (await Promise.all(reads)).every(Boolean), true);
  return result;
}

const CATCH_UP: Row = {
  name: 'far-catch-up',
  group: 'operations',
  title: (scale) =>
    `a follower that missed ${grouped(scaled(MISSED_PUTS, scale))} puts of 10 KB, at ${MEGABITS} Mbit/s and ${ROUND_TRIP_MS} ms`,
  lines: [
    { figure: 'sent', what: 'bytes sent to it over bytes that it lacked', limit: 1.3 },
    { figure: 'writeMs', what: 'start to its first write, ms' },
  ],
  measure({ cluster, side, scale }) {
    const link = new NarrowLink(MEGABITS * 1e6);
    const isQuiet = async (): Promise<boolean> => {
      const before = link.bytes;
      await sleep(1000);
      return link.bytes - before < QUIET_BYTES;
    };
    return farApart(cluster, link, async ({ leader, follower, separate }) => {
      await follower.stop('SIGTERM');
      const puts = scaled(MISSED_PUTS, scale);
      await inParallel(puts, 8, (i) => {
        const request = { key: keyOf(`missed/${i}`), value: randomBytes(VALUE_BYTES) };
        return leader.connection.call(unaryMethods.put, request);
      });
      separate();
      const writeMs = await readingAt(leader, () => elapsedMs(() => follower.start(side)));
      await until('the link is quiet', isQuiet, { msMax: 120_000 });
      check("the follower's keys", (await follower.state()).keys, puts + 1);
      const sent = link.bytes / (puts * VALUE_BYTES);
      check('whether the link counted all that the follower lacked', sent >= 1, true);
      return { sent, writeMs };
    });
  },
};

export const FAR: readonly Row[] = [RENEWALS, CATCH_UP];
