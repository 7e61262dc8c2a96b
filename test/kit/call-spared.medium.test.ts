/** Without `behaveAs`, the kit marks and warns of the calls that would have fared worse on etcd. */

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { type Etcd, type EtcdCluster, type EtcdOptions, startCluster } from '../../src/index.ts';
import { gatewayPut, post } from '../support/post.ts';

/** Many elections fit into the request timeout, so split votes do not matter. */
const MANUAL = { time: 'manual', heartbeatInterval: 20, electionTimeout: 200 } as const;
const KEY = btoa('a');
const READ = 'failed with "leader changed"';
const WRITE = 'waited for the request timeout, and failed';
const RENEWAL = 'waited for the former leader until the request timeout';

async function withLease(options: EtcdOptions = {}) {
  const cluster = await startCluster(3, { ...MANUAL, ...options });
  const leader = await cluster.leader();
  const follower = cluster.member(cluster.names.find((name) => name !== leader.name) ?? '');
  await post(follower, 'lease/grant', { ID: 7, TTL: 60 });
  return { cluster, leader, follower, [Symbol.asyncDispose]: () => cluster.close() };
}

/** Advances by single heartbeats, because followers that time out in one leap split their votes. */
async function finishCalls(cluster: EtcdCluster) {
  while (cluster.calls({ outcome: 'PENDING' }).length > 0) await cluster.advance('20ms');
}

const SENDERS = {
  gateway: (etcd: Etcd) => [
    post(etcd, 'kv/range', { key: KEY }),
    gatewayPut(etcd, 'a'),
    post(etcd, 'lease/keepalive', { ID: 7 }),
  ],
  grpc: ({ client: { rpc } }: Etcd) => [
    rpc.range({ key: 'a' }),
    rpc.put({ key: 'a' }),
    rpc.leaseKeepAlive({ id: 7n }),
  ],
};

/** The outcome and the mark of the latest read, write and renewal. */
const marks = (etcd: Etcd) =>
  (['range', 'put', 'leaseKeepAlive'] as const).map((method) => {
    const { outcome, spared } = etcd.calls({ method, isBackground: false }).at(-1) ?? {};
    return [outcome, spared];
  });

async function sendAll(etcd: Etcd, protocol: keyof typeof SENDERS) {
  const ended = Promise.allSettled(SENDERS[protocol](etcd));
  const after = etcd.callLog().lastId;
  await etcd.waitForCall({ outcome: 'PENDING', isBackground: false, after, count: 3 });
  return { ended };
}

describe.each(['gateway', 'grpc'] as const)('over %s', (protocol) => {
  it('the call log flags only calls in flight during a leader change as ones that etcd would have failed', async () => {
    await using started = await withLease();
    const { cluster, leader, follower } = started;
    await Promise.all(SENDERS[protocol](follower));
    cluster.isolate(leader.name);
    const { ended } = await sendAll(follower, protocol);
    await finishCalls(cluster);
    await ended;
    expect(marks(follower)).toEqual([READ, WRITE, RENEWAL].map((spared) => ['OK', spared]));
    await Promise.all(SENDERS[protocol](follower));
    const marked = cluster.calls({ isBackground: false }).filter((call) => 'spared' in call);
    expect(marked).toMatchObject([{ protocol }, { protocol }, { protocol }]);
    expect(cluster.callLog().text).toContain(`(spared: on etcd it would have ${READ})`);
  });
});

it('the call log flags only the first of two renewals on a stream as one that etcd would fail in a failover', async () => {
  await using started = await withLease();
  const { cluster, leader, follower } = started;
  cluster.isolate(leader.name);
  const renewals = post(follower, 'lease/keepalive', '{"ID":7}\n{"ID":7}\n');
  await follower.waitForCall({ method: 'leaseKeepAlive', outcome: 'PENDING' });
  await finishCalls(cluster);
  await (await renewals).text();
  const calls = follower.calls({ method: 'leaseKeepAlive' });
  expect(calls.map(({ spared }) => spared)).toEqual([RENEWAL, undefined]);
});

it.each([{ behaveAs: 'etcd-node' }] as const)(
  'the call log does not flag calls that etcd would have failed if the option %j is set explicitly',
  async (options) => {
    await using started = await withLease(options);
    const { cluster, leader, follower } = started;
    cluster.isolate(leader.name);
    const { ended } = await sendAll(follower, 'gateway');
    await finishCalls(cluster);
    await ended;
    expect(marks(follower)).toEqual(Array(3).fill(['OK', undefined]));
  },
);

it('a write that times out during a leadership transfer is not flagged as one that only etcd would fail', async () => {
  await using started = await withLease();
  const { cluster, leader, follower } = started;
  cluster.isolate(leader.name);
  const transfer = post(leader, 'maintenance/transfer-leadership', {
    targetID: String(BigInt(`0x${follower.memberId}`)),
  });
  await leader.waitForCall({ method: 'moveLeader', outcome: 'PENDING' });
  const write = gatewayPut(leader, 'a');
  await leader.waitForCall({ method: 'put', outcome: 'PENDING' });
  await cluster.advance('20ms');
  await cluster.advance('8s');
  await Promise.all([transfer, write]);
  expect(marks(leader)[1]).toEqual([expect.stringMatching(/UNAVAILABLE|DEADLINE/), undefined]);
});

it('in a failover, the "etcd would have failed" flag is set on a call delayed by hold(), not on one hit by fail()', async () => {
  await using started = await withLease();
  const { cluster, leader, follower } = started;
  follower.fail({ method: 'put', isCarriedOut: true });
  const hold = follower.hold({ method: 'range' });
  cluster.isolate(leader.name);
  const { ended } = await sendAll(follower, 'gateway');
  hold.release();
  await finishCalls(cluster);
  await ended;
  expect(marks(follower)).toEqual([
    ['OK', READ],
    ['UNAVAILABLE', undefined],
    ['OK', RENEWAL],
  ]);
});

describe('the warning about calls that etcd would have failed', () => {
  /** Runs the built package, and makes two calls at a follower. */
  async function warningsOf(options: EtcdOptions, method: string, isLeaderLost = true) {
    const script = `(async () => {
      const { startCluster } = require('./dist/index.js');
      const cluster = await startCluster(3, ${JSON.stringify({ ...MANUAL, ...options })});
      const { name: leader } = await cluster.leader();
      const { rpc } = cluster.member(cluster.names.find((name) => name !== leader)).client;
      await rpc.leaseGrant({ id: 7n, ttl: 60 });
      if (${isLeaderLost}) cluster.isolate(leader);
      let pending = 2;
      const request = ${method === 'leaseKeepAlive' ? '{ id: 7n }' : "{ key: 'a' }"};
      for (let i = 0; i < 2; i++) rpc.${method}(request).then(() => pending--);
      // The second round trip on the connection is certain to follow the calls.
      for (let i = 0; i < 2; i++) await rpc.status({});
      while (pending > 0) await cluster.advance('20ms');
      await cluster.close();
    })()`;
    const { stderr } = await promisify(execFile)('node', ['-e', script], { timeout: 25_000 });
    return stderr.match(/\[ETCD_NODE_SPARED_CALL].*/g) ?? [];
  }

  it.each([
    [{}, 'range', READ],
    [{ callLogSize: 0 }, 'put', WRITE],
    [{ callLogSize: 0 }, 'leaseKeepAlive', RENEWAL],
  ])(
    'is emitted once, with the options %j, for %s calls during a leader change',
    async (options, method, outcome) => {
      const text = `a ${method} call would have ${outcome}`;
      expect(await warningsOf(options, method)).toEqual([expect.stringContaining(text)]);
    },
  );

  it.each(['etcd-node', '3.7'] as const)('is not emitted with behaveAs %s', async (behaveAs) => {
    expect(await warningsOf({ behaveAs }, 'range')).toEqual([]);
  });

  it('is not emitted if the leader does not change during any call', async () => {
    expect(await warningsOf({}, 'range', false)).toEqual([]);
  });
});
