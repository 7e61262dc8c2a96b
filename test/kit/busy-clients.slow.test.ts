/**
 * Every declared operation of the kit ends beside clients that read, write, watch and renew without
 * a pause. The bound is a number of their calls, so it does not depend on the machine's speed.
 */

import { once } from 'node:events';
import { setImmediate } from 'node:timers/promises';
import { Etcd3 } from 'etcd3';
import { describe, expect, it, onTestFinished } from 'vitest';
import {
  type ClientLink,
  connect,
  type Etcd,
  type EtcdClient,
  type EtcdCluster,
  type Fault,
} from '../../src/index.ts';
import { type Kind, type Objects, OPERATIONS } from '../../src/kit/embed/remote/operations.ts';
import { startCluster, startEtcd } from '../support/probed-kit.ts';
import { spyOnWarnings } from '../support/warnings.ts';

/** Each loop stops after this many calls, which ends an operation that waits for it. */
const CALLS_MAX = 1500;
/** An advance waits for 2 000 calls, and one loop makes them all if a fault blocks the others. */
const LONE_CALLS_MAX = 3000;
/** In real time, a fast machine makes many more calls during one election. */
const REAL_TIME_CALLS_MAX = 50_000;
const BUSY = 'ETCD_NODE_BUSY_CLIENT';

type Server = Objects['member' | 'cluster'];
type Call = () => Promise<unknown>;

/** Runs `operation` while each of `calls` is repeated in a loop, and returns their errors. */
async function beside(calls: readonly Call[], operation: () => unknown, limit = CALLS_MAX) {
  const errors: unknown[] = [];
  let isDone = false;
  let most = 0;
  await Promise.all(calls.map((call) => call()));
  for (const call of calls) {
    void (async () => {
      for (let count = 1; !isDone && count <= limit; count++) {
        most = Math.max(most, count);
        await call().catch((error) => setImmediate(errors.push(error)));
      }
    })();
  }
  try {
    await operation();
  } finally {
    isDone = true;
  }
  expect(most, 'the calls of the busiest loop').toBeLessThan(limit);
  return errors;
}

async function callsOf(client: EtcdClient): Promise<Call[]> {
  const { id } = await client.rpc.leaseGrant({ ttl: 5 });
  await client.put('renewed', '', { lease: id });
  return [
    () => client.get('busy'),
    () => client.put('busy', '1'),
    () => client.put('busy', '2'),
    () => client.rpc.leaseKeepAlive({ id }),
    async () => {
      await using watcher = client.watch('busy');
      await watcher.ready();
    },
  ];
}

interface Scene<S = Server> {
  readonly server: S;
  /** The link of the busy clients. */
  readonly link: ClientLink;
  readonly isManual: boolean;
}
type Rows<K extends Kind, S = Server> = Record<
  keyof (typeof OPERATIONS)[K],
  (scene: Scene<S>) => unknown
>;

/** Lets time pass under a fault, and then waits for the recovery. */
async function endure({ server, isManual }: Scene, fault: Fault): Promise<void> {
  if (isManual) await server.advance('2s');
  if ('leader' in server) await server.leader();
  fault.clear();
  expect(await server.dump()).toHaveProperty('seeded');
}

const leaderName = async ({ server }: Scene<EtcdCluster>) => (await server.leader()).name;

const callControls = (of: (scene: Scene) => Etcd | EtcdCluster | ClientLink) => ({
  fail: (scene: Scene) => endure(scene, of(scene).fail({ times: 1_000_000 })),
  hold: (scene: Scene) => endure(scene, of(scene).hold({ method: 'put' })),
  calls: (scene: Scene) => expect(of(scene).calls()).not.toEqual([]),
  waitForCall: (scene: Scene) => of(scene).waitForCall({ method: 'put', count: 8 }),
  callLog: (scene: Scene) => expect(of(scene).callLog().text).toContain('busy'),
  expireLeases: async (scene: Scene) =>
    expect(await of(scene).expireLeases({ key: 'renewed' })).toHaveLength(1),
  heal: (scene: Scene) => of(scene).heal(),
  close: (scene: Scene) => of(scene).close(),
});

const SHARED = {
  ...callControls(({ server }) => server),
  async advance({ server, isManual }: Scene) {
    if (!isManual) return expect(server.advance('12s')).rejects.toThrow('requires manual time');
    // `client.lease` would renew it in real time, if the advance takes seconds.
    const { id } = await server.client.rpc.leaseGrant({ ttl: 10 });
    await server.client.put('unrenewed', '', { lease: id });
    await server.advance('12s');
    expect(await server.dump()).not.toHaveProperty('unrenewed');
  },
  link: ({ server }: Scene) => server.link(),
  async reset({ server }: Scene) {
    await server.reset();
    expect(await server.dump()).toHaveProperty('seeded');
  },
  serverLog: ({ server }: Scene) => server.serverLog(),
  checkpoint: ({ server }: Scene) => server.checkpoint(),
  async rewind({ server }: Scene) {
    const checkpoint = await server.checkpoint();
    await server.client.delete('seeded');
    await server.rewind(checkpoint);
    expect(await server.dump()).toHaveProperty('seeded');
  },
  put: async ({ server }: Scene) => expect(await server.put('a', '')).toBeGreaterThan(1),
  dump: async ({ server }: Scene) => expect(await server.dump()).toHaveProperty('busy'),
  history: async ({ server }: Scene) => expect(await server.history('busy')).not.toEqual([]),
  diff: async ({ server }: Scene) => expect(await server.diff(1)).toHaveProperty('busy'),
  beginCleanup: ({ server }: Scene) => server.beginCleanup(),
  beginTest: ({ server }: Scene) => server.beginTest(),
  endTest: ({ server }: Scene) => server.endTest(),
};

const MEMBER: Rows<'member', Objects['member']> = {
  ...SHARED,
  disturbDisk: (scene) => endure(scene, scene.server.disturbDisk({ delay: '20ms' })),
  pause: (scene) => endure(scene, scene.server.pause()),
  stop: ({ server }) => server.stop(),
  crash: ({ server }) => server.crash(),
  restart: ({ server }) => server.restart(),
  fork: async ({ server }) => (await server.fork()).close(),
  expiredLeases: ({ server }) => expect(server.expiredLeases([1n])).toEqual([1n]),
  checkResettable: ({ server }) => server.checkResettable(),
};

const CLUSTER: Rows<'cluster', Objects['cluster']> = {
  ...SHARED,
  async leader({ server }) {
    for (let i = 0; i < 30; i++) await setImmediate(await server.leader());
  },
  follower: async ({ server }) => expect((await server.follower()).isLeader).toBe(false),
  stop: async (scene) => scene.server.stop(await leaderName(scene)),
  async crash(scene) {
    const name = await leaderName(scene);
    await scene.server.crash(name);
    expect(await leaderName(scene)).not.toBe(name);
  },
  restart: async (scene) => scene.server.restart(await leaderName(scene)),
  addMember: ({ server }) => server.addMember(),
  removeMember: async (scene) => scene.server.removeMember(await leaderName(scene)),
  promoteMember: async ({ server }) =>
    server.promoteMember((await server.addMember({ isLearner: true })).name),
  moveLeader: async ({ server }) => server.moveLeader((await server.follower()).name),
  partition: (scene) => endure(scene, scene.server.partition(['m1', 'm2'], ['m3'])),
  isolate: async (scene) => endure(scene, scene.server.isolate(await leaderName(scene))),
  disturb: (scene) => endure(scene, scene.server.disturb('m1', 'm2', { delay: '20ms' })),
  disturbDisk: (scene) => endure(scene, scene.server.disturbDisk('m1', { delay: '20ms' })),
  pause: async (scene) => endure(scene, scene.server.pause(await leaderName(scene))),
};

async function held({ server }: Scene) {
  const hold = server.hold({ method: 'put' });
  await hold.reached();
  return hold;
}

const OTHERS: { [K in Exclude<Kind, 'member' | 'cluster'>]: Rows<K> } = {
  kit: {
    startEtcd: async () => (await startEtcd({ time: 'manual' })).close(),
    startCluster: async () => (await startCluster(2, { time: 'manual' })).close(),
  },
  link: {
    ...callControls(({ link }) => link),
    cut: (scene) => endure(scene, scene.link.cut()),
    delay: (scene) => endure(scene, scene.link.delay('50ms')),
    blackHole: (scene) => endure(scene, scene.link.blackHole()),
    silenceConnections: (scene) => endure(scene, scene.link.silenceConnections()),
  },
  fault: {
    hits: ({ link }) => expect(link.cut().hits).toBeGreaterThan(0),
    clear: ({ link }) => link.cut().clear(),
    optional: ({ link }) => link.cut().optional(),
  },
  hold: {
    hits: async (scene) => expect((await held(scene)).hits).toBe(1),
    reached: held,
    optional: async (scene) => (await held(scene)).optional(),
    release: async (scene) => (await held(scene)).release(),
    clear: async (scene) => (await held(scene)).clear(),
  },
};

describe.each([
  ['member', 'manual'],
  ['member', 'real'],
  ['cluster', 'manual'],
  ['cluster', 'real'],
] as const)('beside busy clients of a %s in %s time', (kind, time) => {
  const tables = { [kind]: kind === 'member' ? MEMBER : CLUSTER, ...OTHERS };
  const rows = Object.entries(tables).flatMap(([owner, table]) =>
    Object.keys(OPERATIONS[owner as Kind]).map((name) => [owner, name, Reflect.get(table, name)]),
  );
  const isManual = time === 'manual';

  it.each(rows)('%s.%s ends', async (_owner, _name, operate) => {
    const options = { time, behaveAs: '3.7', seed: { seeded: '' }, keepLog: true } as const;
    await using server = await (kind === 'member' ? startEtcd(options) : startCluster(3, options));
    const link = await server.link();
    await using client = connect(link.clientUrls);
    const limit = isManual ? LONE_CALLS_MAX : REAL_TIME_CALLS_MAX;
    await beside(await callsOf(client), () => operate({ server, link, isManual }), limit);
  });
});

it('busy clients in manual time get no error and keep their leases during an advance', async () => {
  await using cluster = await startCluster(3, { time: 'manual', clientTime: 'manual' });
  const { client } = cluster;
  const lock = await client.lock('job', { ttl: 3 });
  // Before the advance, the client's clock runs in real time, and a busy machine can take 200 ms.
  let timeoutMs = 60_000;
  const calls = [...(await callsOf(client)), () => client.put('a', '', { timeoutMs })];
  const advance = () => {
    timeoutMs = 200;
    return cluster.advance('20s');
  };
  expect(await beside(calls, advance)).toEqual([]);
  expect(lock.signal.aborted).toBe(false);
  expect(await cluster.dump()).toHaveProperty('renewed');
});

it('manual time waits for 190 calls in sequence, and for a burst of 1 000', async () => {
  await using etcd = await startEtcd({ time: 'manual', clientTime: 'manual' });
  const { client } = etcd;
  const work = (async () => {
    for (let i = 0; i < 190; i++) await client.put('a', '');
    await Promise.all(Array.from({ length: 1000 }, () => client.delete('a')));
  })();
  await etcd.advance('2s');
  const calls = etcd.calls({ isWrite: true, outcome: 'OK' });
  expect([calls.length, new Set(calls.map(({ timeMs }) => timeMs)).size]).toEqual([1190, 1]);
  await work;
});

describe("advance() past a lease's expiry, after which a standby claims its jobs in turn,", () => {
  it.each([
    ['waits for', 1900, []],
    ['warns once that it does not wait for', 3000, [expect.stringContaining('stopped waiting')]],
  ])('%s %i jobs', async (_, jobs, expected) => {
    const warnings = spyOnWarnings(BUSY);
    await using etcd = await startEtcd({ behaveAs: '3.7', time: 'manual' });
    const client = new Etcd3({ hosts: etcd.clientUrls });
    onTestFinished(() => client.close());
    await client.lease(5, { autoKeepAlive: false }).put('leader').value('');
    const watcher = await client.watch().key('leader').create();
    let claimed = 0;
    const takeover = once(watcher, 'delete').then(async () => {
      for (; claimed < jobs; claimed++) await client.put(`jobs/${claimed}`).value('');
    });

    await etcd.advance('30s');
    expect([claimed === jobs, warnings()]).toEqual([expected.length === 0, expected]);
    await etcd.advance('1s');
    expect(warnings()).toEqual(expected);
    await takeover;
    await watcher.cancel();
  });
});

it('advance() waits for 1 900 writes to a cluster, which take many turns each', async () => {
  const warnings = spyOnWarnings(BUSY);
  await using cluster = await startCluster(3, { time: 'manual', clientTime: 'manual' });
  await using client = connect((await cluster.follower()).clientUrls);
  await client.get('a');
  const chain = (async () => {
    for (let i = 0; i < 1900; i++) await client.put('a', '');
  })();
  await cluster.advance('1s');
  const calls = cluster.calls({ isWrite: true, outcome: 'OK' });
  const times = new Set(calls.map(({ timeMs }) => timeMs));
  expect([calls.length, times.size, warnings()]).toEqual([1900, 1, []]);
  await chain;
});

it('advance() waits for an endless writer once, and for a chain again after that has ended', async () => {
  spyOnWarnings(BUSY);
  await using etcd = await startEtcd({ time: 'manual', clientTime: 'manual' });
  const put = () => etcd.client.put('a', '');
  const advances = async () => {
    for (let i = 0; i < 10; i++) await etcd.advance('1s');
  };
  await beside([put], advances, LONE_CALLS_MAX);
  await etcd.advance('1s');

  let calls = 0;
  const chain = (async () => {
    for (; calls < 300; calls++) await put();
  })();
  await etcd.advance('1s');
  expect(calls).toBe(300);
  await chain;
});

it('advance() ends beside a loop that bypasses the client port, and warns of it', async () => {
  const warnings = spyOnWarnings(BUSY);
  await using etcd = await startEtcd({ time: 'manual' });
  const { lease } = Reflect.get(etcd, 'member').api.services;
  const grant = async () => lease.leaseGrant({ id: 0n, ttl: 600 });
  expect(await beside([grant], () => etcd.advance('12s'), 20_000)).toEqual([]);
  expect(warnings()).toHaveLength(1);
});

it("reset() writes the seed although a client's write arrives first", async () => {
  await using cluster = await startCluster(3, { time: 'manual', seed: { seeded: '' } });
  const puts = cluster.clientUrls.map((url) => async () => {
    await (await fetch(`${url}/v3/kv/put`, { method: 'POST', body: '{"key":"YQ=="}' })).text();
  });
  await beside(puts, () => cluster.reset());
  expect(await cluster.history('seeded')).toMatchObject([{ modRevision: 2 }]);
});
