// Users' tests of small services, each in a wrong and a right version. The tests pass no option but
// the program, and throw if they fail. `bench/kit.ts` times them.
import assert from 'node:assert/strict';
import { connect as connectTcp } from 'node:net';
import { setTimeout } from 'node:timers/promises';
import {
  CompactedError,
  connect,
  type Etcd,
  type EtcdClient,
  key,
  op,
  startCluster,
  startEtcd,
} from '../../src/index.ts';
import { gatewayPut, mustPost, post, postJson } from '../support/post.ts';
import { until } from '../support/until.ts';
import { watchBehindOutage } from './cut-off-watcher.ts';

export interface Service {
  readonly does: string;
  readonly mistake: string;
  /** The failure that the mistake must cause. */
  readonly error: RegExp;
  test(program: string, isRight: boolean): Promise<void>;
}

const PATIENCE_MS = 30_000;
/** A race gets this many rounds in the wrong service, which ends at its first failure. */
const roundsOf = (isRight: boolean): number => (isRight ? 20 : 2000);

const succeeds = (call: Promise<Response>): Promise<boolean> =>
  call.then(
    ({ ok }) => ok,
    () => false,
  );

/** Writes until the write is acknowledged. */
const insist = (client: EtcdClient, name: string, value: string) =>
  client.put(name, value, { repeatable: true, timeoutMs: PATIENCE_MS });

async function expectSoon(look: () => unknown, message: string, ms: number): Promise<void> {
  await until(message, async () => Boolean(await look()), ms).catch(() => assert.fail(message));
}

const ABOUT_CALLS: Service[] = [
  {
    does: 'reads an error of the gateway',
    mistake: 'Reads the field `error`, which 3.7 does not send',
    error: /misses the error/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program });
      const body = await postJson(etcd, 'kv/put', { key: btoa('a'), lease: '12345' });
      const text = String(body[isRight ? 'message' : 'error']);
      assert.match(text, /lease not found/, 'it misses the error');
    },
  },
  {
    does: 'queues jobs in order',
    mistake: 'Relies on the order of concurrent puts',
    error: /out of order/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program });
      await using client = connect(etcd.clientUrls);
      await client.get('a');
      for (let round = 0; round < roundsOf(isRight); round++) {
        const writes = [];
        for (const job of '12345') {
          writes.push(client.put(`jobs/${job}`, 'queued'));
          if (isRight) await writes.at(-1);
        }
        const revisions = (await Promise.all(writes)).map(({ revision }) => revision);
        const sorted = revisions.toSorted((a, b) => a - b);
        assert.deepEqual(revisions, sorted, 'the jobs are out of order');
      }
    },
  },
  {
    does: 'reads its write at another member',
    mistake: 'Expects a serializable read to be current',
    error: /reads an old value/,
    async test(program, isRight) {
      await using cluster = await startCluster(3, { program });
      const [leader, follower] = [await cluster.leader(), await cluster.follower()];
      for (let round = 0; round < roundsOf(isRight); round++) {
        await leader.client.put('a', `${round}`);
        const value = await follower.client.get('a', { serializable: !isRight });
        assert.equal(value, `${round}`, 'it reads an old value');
      }
    },
  },
  {
    does: 'keeps a token across a restart',
    mistake: 'Logs in only once',
    error: /invalid auth token/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program, auth: true });
      const logIn = async (): Promise<string> =>
        (await mustPost(etcd, 'auth/authenticate', { name: 'root', password: 'root' })).token;
      const put = (token: string) => mustPost(etcd, 'kv/put', { key: btoa('a') }, { token });
      const token = await logIn();
      await put(token);
      await etcd.restart();
      await (isRight ? put(token).catch(() => logIn().then(put)) : put(token));
    },
  },
];

/** Opens a watch at the gateway. `chunks` returns the HTTP chunks so far, as Python's requests does. */
export async function gatewayWatch({ clientUrls }: Etcd, name: string) {
  const { hostname, port } = new URL(clientUrls.join());
  const body = JSON.stringify({ create_request: { key: btoa(name) } });
  const socket = connectTcp(Number(port), hostname).on('error', () => undefined);
  socket.write(
    `POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: ${body.length}\r\n\r\n${body}`,
  );
  let text = '';
  socket.on('data', (data) => (text += data));
  const chunks = (): string[] => text.match(/(?<=\r\n[\da-f]+\r\n)[^\r]+(?=\r\n)/g) ?? [];
  await until('the watch is created', () => chunks().length > 0, PATIENCE_MS);
  return { chunks, [Symbol.dispose]: () => void socket.destroy() };
}

const ABOUT_WATCHES: Service[] = [
  {
    does: 'reads its cache after its put',
    mistake: 'Expects the event before the response',
    error: /cache is stale/,
    async test(program, isRight) {
      await using cluster = await startCluster(3, { program });
      await using client = connect(cluster.clientUrls);
      const cache = await client.mirror({ prefix: 'app/' });
      for (let round = 0; round < roundsOf(isRight); round++) {
        await client.put('app/a', `${round}`);
        const isCurrent = () => cache.get('app/a') === `${round}`;
        if (isRight) await until('the event', isCurrent, PATIENCE_MS);
        assert.ok(isCurrent(), 'the cache is stale');
      }
    },
  },
  {
    does: 'waits for the event of its put',
    mistake: 'Expects the response before the event',
    error: /misses its event/,
    async test(program, isRight) {
      await using cluster = await startCluster(3, { program });
      await using client = connect((await cluster.follower()).clientUrls);
      const watcher = client.watch('a');
      await watcher.ready();
      for (let round = 0; round < roundsOf(isRight); round++) {
        let isListening = isRight;
        const heard = watcher.next().then(() => isListening);
        await cluster.member(cluster.names[round % 3] ?? '').client.put('a', '');
        isListening = true;
        assert.ok(await heard, 'it misses its event');
      }
    },
  },
  {
    does: 'lists and then watches',
    mistake: 'Watches from the present',
    error: /misses a key/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program });
      const link = await etcd.link();
      link.delay('100ms');
      const { header } = await link.client.rpc.range({ key: 'a', rangeEnd: 'b' });
      const from = isRight ? { from: (header?.revision ?? 0) + 1 } : {};
      await etcd.client.put('a/early', '');
      const watcher = link.client.watch({ prefix: 'a/' }, from);
      await watcher.ready();
      await etcd.client.put('a/late', '');
      assert.equal((await watcher.next()).value?.key, 'a/early', 'it misses a key');
    },
  },
  {
    does: 'resumes its watch after a compaction',
    mistake: 'Does not list again',
    error: /cache is stale/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program });
      const link = await etcd.link();
      const watcher = link.client.watch('a');
      await watcher.ready();
      const cached = watcher.next().then(
        (event) => event.value?.value,
        (error) => (isRight && error instanceof CompactedError ? link.client.get('a') : null),
      );
      const cut = link.cut();
      await etcd.client.put('a', 'new');
      await etcd.client.put('b', '');
      await etcd.client.compact((await etcd.client.put('b', '')).revision);
      cut.clear();
      assert.equal(await cached, 'new', 'the cache is stale');
    },
  },
  {
    does: 'keeps a cache behind a black hole',
    mistake: 'Ignores the cancellation of its watch',
    error: /cache is stale/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program });
      const { isCancelled, lastValue } = await watchBehindOutage(etcd, 600, 1000);
      const cached = isRight && isCancelled ? await etcd.client.get('config') : lastValue;
      assert.equal(cached?.trim(), '599', 'the cache is stale');
    },
  },
  {
    does: 'watches a member that is cut off',
    mistake: 'Does not require a leader',
    error: /notices nothing/,
    async test(program, isRight) {
      await using cluster = await startCluster(3, { program });
      const member = await cluster.follower();
      const headers = isRight ? { 'Grpc-Metadata-hasleader': 'true' } : {};
      const body = { create_request: { key: btoa('a') } };
      const response = await post(member, 'watch', body, { headers });
      let hasEnded = false;
      const end = (): boolean => (hasEnded = true);
      response.text().then(end, end);
      cluster.isolate(member.name);
      await expectSoon(() => hasEnded, 'it notices nothing', isRight ? PATIENCE_MS : 8000);
    },
  },
  {
    does: 'reads large events from the gateway',
    mistake: 'Takes each HTTP chunk for a message',
    error: /cannot parse/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program });
      using watch = await gatewayWatch(etcd, 'a');
      await etcd.client.put('a', 'x'.repeat(3000));
      await etcd.client.put('a', 'end');
      await until('the last event', () => watch.chunks().join().includes(btoa('end')), PATIENCE_MS);
      const messages = isRight ? watch.chunks().join('').trim().split('\n') : watch.chunks();
      assert.equal(messages.filter((text) => text.includes('result')).length, 3);
      for (const text of messages) assert.doesNotThrow(() => JSON.parse(text), 'it cannot parse');
    },
  },
];

const ABOUT_LEASES: Service[] = [
  {
    does: 'registers under a lease',
    mistake: 'Never renews it',
    error: /has vanished/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program });
      const lease = await etcd.client.lease(3, { keepAlive: isRight });
      await etcd.client.put('service', '', { lease });
      await setTimeout(5000);
      assert.equal(await etcd.client.get('service'), '', 'it has vanished');
    },
  },
  {
    does: 'writes while it believes that it has a lease',
    mistake: 'Has no fence',
    error: /without its lease/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program });
      const { client } = await etcd.link();
      const lease = await client.lease(300);
      const { revision } = await client.put('owner', 'a', { lease });
      await etcd.expireLeases({ key: 'owner' });
      const fences = isRight ? [key('owner').modRevision('=', revision)] : [];
      const write = client.txn().if(...fences);
      if (!lease.signal.aborted) await write.do(op.put('result', 'a')).commit();
      assert.deepEqual(await etcd.dump(), {}, 'it writes without its lease');
    },
  },
  {
    does: 'is cut off until its lease expires',
    mistake: 'Gives up after three failed renewals',
    error: /never registers again/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program });
      const link = await etcd.link();
      const { rpc } = link.client;
      const register = async (): Promise<bigint> => {
        const { id } = await rpc.leaseGrant({ ttl: 4 });
        await rpc.put({ key: 'service', lease: id });
        return id;
      };
      let id = await register();
      const outage = link.blackHole();
      let isOver = false;
      const service = async (): Promise<void> => {
        for (let errors = 0; !isOver && (isRight || errors < 3); await setTimeout(100)) {
          try {
            if ((await rpc.leaseKeepAlive({ id }, { timeoutMs: 500 })).ttl <= 0)
              id = await register();
            errors = 0;
          } catch {
            errors++;
          }
        }
      };
      const running = service();
      try {
        await link.expireLeases();
        outage.clear();
        const isBack = async () => 'service' in (await etcd.dump());
        await expectSoon(isBack, 'it never registers again', isRight ? PATIENCE_MS : 1000);
      } finally {
        isOver = true;
        await running;
      }
    },
  },
  {
    does: 'leads under a lease, and is cut off',
    mistake: 'Has no deadline of its own',
    error: /two leaders/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program });
      const link = await etcd.link();
      const leadsUntilMs = isRight ? performance.now() + 2000 : Number.POSITIVE_INFINITY;
      await link.client.rpc.leaseGrant({ ttl: 3 });
      link.blackHole();
      await link.expireLeases();
      assert.ok(performance.now() > leadsUntilMs, 'there are two leaders');
    },
  },
  {
    does: 'renews its lease at a member that is cut off',
    mistake: 'Tries no other member',
    error: /cannot renew/,
    async test(program, isRight) {
      await using cluster = await startCluster(3, { program });
      const [other, own] = [await cluster.leader(), await cluster.follower()];
      const { id } = await own.client.rpc.leaseGrant({ ttl: 60 });
      cluster.isolate(own.name);
      await own.client.rpc.leaseKeepAlive({ id }, { timeoutMs: 1000 }).catch(() => {
        assert.ok(isRight, 'it cannot renew');
        return other.client.rpc.leaseKeepAlive({ id });
      });
    },
  },
  {
    does: 'takes over from a dead holder',
    mistake: 'Counts down the TTL, which an election resets',
    error: /two holders/,
    async test(program, isRight) {
      await using cluster = await startCluster(3, { program });
      const { client } = cluster;
      const lease = await client.lease(4, { keepAlive: false });
      await client.put('owner', 'dead', { lease });
      const ttlIsOver = setTimeout(4600);
      await cluster.crash((await cluster.leader()).name);
      await cluster.leader();
      await ttlIsOver;
      const isFree = async () => (await client.get('owner')) === null;
      if (isRight) await until('the key is deleted', isFree, PATIENCE_MS);
      assert.ok(await isFree(), 'there are two holders');
    },
  },
  {
    does: 'asks for a lease of one second',
    mistake: 'Ignores the longer TTL that was granted',
    error: /still there/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program });
      const { id, ttl } = await etcd.client.rpc.leaseGrant({ ttl: 1 });
      await etcd.client.put('cooldown', '', { lease: id });
      const isGone = async () => (await etcd.client.get('cooldown')) === null;
      await expectSoon(isGone, 'the key is still there', isRight ? ttl * 1000 + PATIENCE_MS : 1600);
    },
  },
];

const ABOUT_OUTAGES: Service[] = [
  {
    does: 'writes during a failover',
    mistake: 'Dies of the first error',
    error: /dies of the error/,
    async test(program, isRight) {
      await using cluster = await startCluster(3, { program });
      const [leader, follower] = [await cluster.leader(), await cluster.follower()];
      assert.ok(await succeeds(gatewayPut(follower, 'alive')));
      await cluster.crash(leader.name);
      while (!(await succeeds(gatewayPut(follower, 'alive')))) {
        assert.ok(isRight, 'it dies of the error');
      }
    },
  },
  {
    does: 'keeps a watch open during a restart',
    mistake: 'Exits after 15 errors in a row',
    error: /15 errors/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program });
      await using client = connect(etcd.clientUrls);
      await client.watch('config').ready();
      let isBack = false;
      const restart = etcd.restart().then(() => (isBack = true));
      let errors = 0;
      for (; !isBack; await setTimeout(200)) if (!(await succeeds(gatewayPut(etcd, 'a')))) errors++;
      await restart;
      assert.ok(isRight || errors < 15, 'it exits after 15 errors in a row');
    },
  },
  {
    does: 'leaves a member that shuts down',
    mistake: 'Waits for its watch to end',
    error: /silent for/,
    async test(program, isRight) {
      await using cluster = await startCluster(3, { program });
      const [other, own] = [await cluster.leader(), await cluster.follower()];
      const watch = await post(own, 'watch', { create_request: { key: btoa('a') } });
      let member = own;
      const leave = (): Etcd => (member = other);
      watch.text().then(leave, leave);
      const stopped = cluster.stop(own.name);
      let errors = 0;
      for (; member === own; await setTimeout(200)) {
        if (await succeeds(gatewayPut(member, 'alive'))) continue;
        errors++;
        if (isRight) leave();
      }
      await stopped;
      assert.ok(errors < 10, 'it was silent for two seconds');
    },
  },
  {
    does: 'writes while the leader shuts down',
    mistake: 'Dies of the first error',
    error: /dies of the error/,
    async test(program, isRight) {
      await using cluster = await startCluster(3, { program });
      for (let round = 0; round < (isRight ? 1 : 20); round++) {
        const [leader, { client }] = [await cluster.leader(), await cluster.follower()];
        let isOver = false;
        let errors = 0;
        const working = (async () => {
          while (!isOver) await client.put('alive', '', { timeoutMs: 1000 }).catch(() => errors++);
        })();
        await client.get('alive');
        await cluster.stop(leader.name);
        isOver = true;
        await working;
        assert.ok(isRight || errors === 0, 'it dies of the error');
        await cluster.restart(leader.name);
        await insist(client, 'alive', '');
      }
    },
  },
  {
    does: 'is given three endpoints',
    mistake: 'Uses only the first',
    error: /connection refused/,
    async test(program, isRight) {
      await using cluster = await startCluster(3, { program });
      await using client = connect(cluster.clientUrls.slice(0, isRight ? 3 : 1));
      await client.put('a', '1');
      await cluster.crash('m1');
      await cluster.leader();
      await client.get('a', { timeoutMs: isRight ? PATIENCE_MS : 2000 });
    },
  },
  {
    does: 'repeats a write that has timed out',
    mistake: 'Takes a timeout for a failure',
    error: /charged twice/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program });
      await etcd.client.get('a');
      const link = await etcd.link();
      await link.client.get('a');
      const delay = link.delay('300ms');
      const charge = (timeoutMs: number) => {
        const conditions = isRight ? [key('charge').isMissing()] : [];
        return link.client
          .txn()
          .if(...conditions)
          .do(op.put('charge', ''))
          .commit({ timeoutMs });
      };
      await assert.rejects(charge(450));
      delay.clear();
      await charge(PATIENCE_MS);
      assert.equal((await etcd.history('charge')).length, 1, 'it has charged twice');
    },
  },
  {
    does: 'gives up a write during a short partition',
    mistake: 'Expects that it will never be applied',
    error: /applied after all/,
    async test(program, isRight) {
      await using cluster = await startCluster(3, { program });
      const [leader, follower] = [await cluster.leader(), await cluster.follower()];
      const { revision } = await follower.client.put('order', 'new');
      const partition = cluster.isolate(follower.name);
      const fences = isRight ? [key('order').modRevision('=', revision)] : [];
      const ship = follower.client.txn().if(...fences);
      await assert.rejects(ship.do(op.put('order', 'shipped')).commit({ timeoutMs: 200 }));
      await leader.client.put('order', 'cancelled');
      partition.clear();
      await insist(follower.client, 'later', '');
      assert.equal(await leader.client.get('order'), 'cancelled', 'it was applied after all');
    },
  },
  {
    does: 'backs up at the leader',
    mistake: 'Looks the leader up only once',
    error: /at a follower/,
    async test(program, isRight) {
      await using cluster = await startCluster(2, { program });
      const learner = await cluster.addMember({ isLearner: true });
      const findLeader = async (): Promise<string> =>
        (await learner.client.maintenance.status(learner.clientUrls.join())).leader;
      const first = await findLeader();
      await cluster.promoteMember(learner.name);
      await cluster.moveLeader(learner.name);
      assert.equal(
        isRight ? await findLeader() : first,
        learner.memberId,
        'it works at a follower',
      );
    },
  },
  {
    does: 'keeps a connection through a NAT',
    mistake: 'Has no timeout and sends no pings',
    error: /hangs/,
    async test(program, isRight) {
      await using etcd = await startEtcd({ program });
      const link = await etcd.link();
      const keepAlive = { intervalMs: isRight ? 1000 : 3_600_000, timeoutMs: 1000 };
      await using client = connect(link.clientUrls, { keepAlive, timeoutMs: 3_600_000 });
      await client.put('a', '1');
      link.silenceConnections();
      let value: unknown;
      client.get('a').then(
        (found) => (value = found),
        () => undefined,
      );
      await expectSoon(() => value, 'it hangs', isRight ? PATIENCE_MS : 4000);
    },
  },
];

export const SERVICES: readonly Service[] = [
  ...ABOUT_CALLS,
  ...ABOUT_WATCHES,
  ...ABOUT_LEASES,
  ...ABOUT_OUTAGES,
];
