/** The options and counts of the kit that decide whether a user's test passes. */

import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { PassThrough } from 'node:stream';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { FaultSet } from '../../src/base/fault.ts';
import { limits } from '../../src/base/limits.ts';
import { encodeLeaseGrantResponse } from '../../src/codec/gen/etcdserverpb.ts';
import { encode } from '../../src/codec/wire.ts';
import {
  type CallFilter,
  type Etcd,
  key,
  op,
  startCluster,
  startEtcd,
  ValueError,
} from '../../src/index.ts';
import { checkEffect } from '../../src/kit/control/checks.ts';
import { startControl } from '../../src/kit/control/server.ts';
import { withArguments } from '../../src/kit/dev/arguments.ts';
import { syntaxOf, withCluster } from '../../src/kit/dev/test-cluster.ts';
import { Journal } from '../../src/kit/embed/calls/journal.ts';
import { DiskFaults } from '../../src/kit/embed/faults/disk.ts';
import { Pause } from '../../src/kit/embed/faults/pause.ts';
import { PeerNetwork } from '../../src/kit/embed/faults/peers.ts';
import type { FixtureOptions } from '../../src/kit/embed/fixture.ts';
import { LeaseHolders } from '../../src/kit/embed/leases/holders.ts';
import { jestHooks, jestTest } from '../../src/kit/embed/runners/jest.ts';
import { nodeHooks, nodeTest } from '../../src/kit/embed/runners/node-test.ts';
import { clusterKit, memberKit, type Suite } from '../../src/kit/embed/runners/suite.ts';
import { clusterFixtures, memberFixtures, TestRun } from '../../src/kit/embed/runners/test-run.ts';
import { provide, vitestHooks, vitestTest } from '../../src/kit/embed/runners/vitest.ts';
import { openTime } from '../../src/kit/embed/time/time.ts';
import { after, systemClock } from '../../src/platform/clock.ts';
import { FaultProxy } from '../../src/platform/fault-proxy.ts';
import { controlCaller } from '../support/control.ts';
import { gatewayPut, post } from '../support/post.ts';

const native = vi.hoisted(() => ({
  test: vi.fn(),
  beforeEach: vi.fn(),
  afterEach: vi.fn(),
  after: vi.fn(),
}));
vi.mock('node:test', () => native);

describe.each(['useEtcd', 'useCluster'])('unhitFaults of %s', (name) => {
  /** Begins a test as every runner does. The runner calls `check` after a test has passed. */
  async function begin(options: Pick<FixtureOptions, 'unhitFaults'> = {}) {
    const suites: Suite[] = [];
    const register = (suite: Suite) => void suites.push(suite);
    if (name === 'useEtcd') memberKit(register, options);
    else clusterKit(register, { size: 1, ...options });
    const [suite] = suites as [Suite];
    vi.spyOn(process.stderr, 'write').mockReturnValue(true);
    onTestFinished(() => void vi.restoreAllMocks());
    onTestFinished(() => suite.close());
    await suite.begin({ name, isRunning: () => true, failure: () => undefined });
    const check = (): Promise<void> => {
      suite.endBody();
      return suite.check();
    };
    return { server: suite.server, check };
  }

  it('fails by default, even if the fault was cleared, and faults before and after it were hit', async () => {
    const { server, check } = await begin();
    const strike = async (key: string): Promise<void> => {
      server.fail({ method: 'put', key, code: 'INTERNAL' });
      await expect(server.client.put(key, '')).rejects.toThrow('made to fail');
    };
    await strike('first');
    await check();
    server.fail({ method: 'put', key: 'middle' }).clear();
    await strike('last');
    await expect(check()).rejects.toThrow(/middle.* was never hit/);
  });

  it('fails for a fault that 100 others followed, which were all hit in the end', async () => {
    const { server, check } = await begin();
    const keys = Array.from({ length: 100 }, (_, i) => `key${i}`);
    for (const key of ['oldest', ...keys]) server.fail({ method: 'put', key, code: 'INTERNAL' });
    for (const key of keys)
      await expect(server.client.put(key, '')).rejects.toThrow('made to fail');
    await expect(check()).rejects.toThrow(/oldest.* was never hit/);
  });

  it('fails for a cleared fault that 100 others followed, which were hit and cleared', async () => {
    const { server, check } = await begin();
    server.fail({ method: 'put', key: 'oldest' }).clear();
    for (let i = 0; i <= 100; i++) {
      server.fail({ method: 'put', code: 'INTERNAL' });
      await expect(server.client.put('a', '')).rejects.toThrow('made to fail');
    }
    await expect(check()).rejects.toThrow(/oldest.* was never hit/);
  });

  it('fails for the fault of a link, but not for one that was hit fewer than its times', async () => {
    const { server, check } = await begin();
    server.fail({ method: 'put', times: 3, code: 'INTERNAL' });
    await expect(server.client.put('a', '')).rejects.toThrow('made to fail');
    await check();
    (await server.link()).cut();
    await expect(check()).rejects.toThrow(/cut.* was never hit/);
  });

  it('passes with ignore', async () => {
    const { server, check } = await begin({ unhitFaults: 'ignore' });
    server.hold({ method: 'txn' });
    await expect(check()).resolves.toBeUndefined();
  });
});

it('a fault with times fails exactly that many matching calls', async () => {
  await using etcd = await startEtcd();
  const fault = etcd.fail({ method: 'put', key: 'a', times: 4, code: 'INTERNAL' });
  let outcomes = '';
  for (const key of 'abaaaa')
    outcomes += await etcd.client.put(key, '').then(
      () => '+',
      () => '-',
    );
  expect([outcomes, fault.hits]).toEqual(['-+---+', 4]);
});

it('of several faults that match a call, the oldest takes it', async () => {
  await using etcd = await startEtcd();
  const holds = [etcd.hold({ method: 'put' }), etcd.hold({ method: 'put' }).optional()] as const;
  for (const message of ['older', 'newer']) {
    etcd.fail({ method: 'put', code: 'INTERNAL', message }).optional();
  }
  const failed = etcd.client.put('a', '').catch(String);
  await Promise.any(holds.map((hold) => hold.reached()));
  expect(holds.map(({ hits }) => hits)).toEqual([1, 0]);
  for (const hold of holds) hold.release();
  expect(await failed).toContain('older');
});

it('a fault on the response of a write is not used up by a transaction that writes nothing', async () => {
  await using etcd = await startEtcd();
  const fault = etcd.fail({ method: 'txn', isWrite: true, isCarriedOut: true, code: 'INTERNAL' });
  const putWith = (lease: bigint) =>
    etcd.client
      .txn()
      .do(op.put('a', '', { lease }))
      .commit();
  await expect(putWith(7n)).rejects.toThrow('lease not found');
  await etcd.client.txn().if(key('a').isMissing()).do(op.get('a')).else(op.put('a', '')).commit();
  await etcd.client.txn().do(op.get('a')).commit();
  expect(fault.hits).toBe(0);
  await expect(putWith(0n)).rejects.toThrow('made to fail');
  etcd.fail({ isWrite: false, code: 'INTERNAL' });
  await putWith(0n);
  await expect(etcd.client.get('a')).rejects.toThrow('made to fail');
});

it("a link's fault waits for that link's call, even across a restart", async () => {
  await using etcd = await startEtcd({ time: 'manual' });
  const [other, link] = [await etcd.link(), await etcd.link()];
  link.fail({ method: 'put', code: 'INTERNAL' });
  await etcd.restart();
  const statuses: number[] = [];
  for (const via of [etcd, other, link]) statuses.push((await gatewayPut(via, 'a')).status);
  expect(statuses).toEqual([200, 200, 500]);
  expect([other, link].map((one) => one.calls({ outcome: 'OK' }).length)).toEqual([1, 0]);
});

it('faults on streams reach every open stream, later requests, and any key of an event', async () => {
  await using etcd = await startEtcd({ time: 'manual' });
  const watch = () => post(etcd, 'watch', { create_request: { key: btoa('a') } });
  const open = [await watch(), await watch()];
  expect(etcd.fail({ method: 'watch', times: 2 }).hits).toBe(2);
  await Promise.all(open.map((response) => response.text()));

  const onRequest = etcd.fail({ method: 'watch', key: 'a', code: 'INTERNAL' });
  expect([await (await watch()).text(), onRequest.hits]).toEqual([
    expect.stringContaining('made to fail'),
    1,
  ]);

  await etcd.client.watch({ prefix: '' }).ready();
  const hold = etcd.hold({ method: 'watchEvent', key: 'b' });
  for (const count of [1, 2]) {
    await etcd.client
      .txn()
      .do(...[...'abc'].map((name) => op.put(name, '')))
      .commit();
    await hold.reached({ count });
  }
});

it('a pause lasts until the last of several is cleared', () => {
  const pause = new Pause();
  const [first, second] = [pause.begin(), pause.begin()];
  const work = vi.fn();
  pause.run(work);
  first.clear();
  expect(work).not.toHaveBeenCalled();
  second.clear();
  expect(work).toHaveBeenCalledOnce();
});

it("a link's pause stops its traffic, and hides the loss of a lease until it ends", async () => {
  await using etcd = await startEtcd({ time: 'manual', skippedOutages: 'ignore' });
  const link = await etcd.link();
  const { signal } = await link.client.lease(60);
  const pause = link.pause();
  const put = gatewayPut(link, 'paused');
  await link.expireLeases({ notifyHolder: true });
  // Without the pause, the first put would end before these later ones.
  for (let i = 0; i < 2; i++) await gatewayPut(etcd, 'later');
  expect([await etcd.dump(), signal.aborted]).toEqual([{ later: expect.any(String) }, false]);
  pause.clear();
  await put;
  expect(signal.aborted).toBe(true);
});

it('notifyHolder tells the holder of every expired lease at once', async () => {
  await using etcd = await startEtcd();
  const requests = new PassThrough({ objectMode: true });
  const responses = etcd.client.rpc.leaseKeepAlives(requests)[Symbol.asyncIterator]();
  const nextTtl = async () => (await responses.next()).value?.ttl;
  for (const name of ['a/1', 'a/2']) {
    const { id } = await etcd.client.rpc.leaseGrant({ ttl: 600 });
    await etcd.client.put(name, '', { lease: id });
    requests.write({ id });
    await nextTtl();
  }
  await etcd.expireLeases({ prefix: 'a/', notifyHolder: true });
  requests.end();
  expect([await nextTtl(), await nextTtl()]).toEqual([0, 0]);
});

it('reset names every kind of fault without a hit, and only like faults replace each other', async () => {
  await using cluster = await startCluster(2, { time: 'manual' });
  const link = await cluster.link();
  // Nothing can hit these, because no event loop turn passes before the reset clears them.
  const faults = [
    cluster.partition(['m1'], ['m2']),
    cluster.isolate('m1'),
    cluster.isolate('m2'),
    cluster.disturb('m1', 'm2', { loss: 0.5 }),
    cluster.disturb('m2', 'm1', { delay: '1s' }),
    cluster.disturbDisk('m2', { delay: '1s' }),
    cluster.disturbDisk('m1', { error: 'EIO' }),
    cluster.pause('m2'),
    link.delay('1s'),
    link.blackHole(),
    link.silenceConnections(),
  ];
  expect(faults.filter(({ isActive }) => !isActive)).toEqual([]);
  const error = await cluster.reset().catch(String);
  expect(error?.match(/(?<=The fault )[^(]+/g)?.join(' ')).toBe(
    'partition isolate isolate disturb disturb m2.disturbDisk m1.disturbDisk m2.pause ' +
      'link1.delay link1.blackHole link1.silenceConnections',
  );
});

it('diff compares exactly the two revisions, and dump and diff keep keys that look alike apart', async () => {
  await using etcd = await startEtcd();
  const { client } = etcd;
  const binary = Uint8Array.of(0xff);
  await client.put('a', '1');
  await client.put('gone', '');
  await client.put('a', '2');
  await client.delete('gone');
  await client.put(binary, binary);
  await client.put('base64:/w==', 'text');
  expect(await etcd.diff(0, 2)).toEqual({ a: { from: null, to: '1' } });
  expect(await etcd.diff(3, 5)).toEqual({
    a: { from: '1', to: '2' },
    gone: { from: '', to: null },
  });
  expect(await etcd.diff(5)).toEqual({
    'base64:/w==': { from: null, to: 'text' },
    'base64:/w==_': { from: null, to: 'base64:/w==' },
  });
  expect(Object.keys(await etcd.dump())).toHaveLength(3);
  await expect(etcd.diff(undefined as never)).rejects.toThrow('needs the revision');
});

it('a rewind keeps the exclusions of its checkpoint, and leaves the rest to a later rewind', async () => {
  await using etcd = await startEtcd();
  const keys = ['a/1', 'a/skip', 'b/1', 'b/later', 'c/1'];
  const write = (value: string) =>
    etcd.client
      .txn()
      .do(...keys.map((name) => op.put(name, value)))
      .commit();
  await write('old');
  const checkpoint = await etcd.checkpoint({ prefixes: ['a/', 'b/'], exclude: ['x', 'a/skip'] });
  await write('new');
  const valuesAfter = (exclude: string[]) =>
    etcd.rewind(checkpoint, { exclude }).then(async () => Object.values(await etcd.dump()).join());
  expect(await valuesAfter(['b/later'])).toBe('old,new,old,new,new');
  expect(await valuesAfter([])).toBe('old,new,old,old,new');
});

it('waitForCall counts only the matching calls that follow after, and returns the last of count', async () => {
  await using etcd = await startEtcd();
  for (const key of ['a/1', 'a/2', 'b', 'a/3', 'a/4', 'a/5']) await etcd.client.put(key, '');
  const filter = { method: 'put', prefix: 'a/' } as const;
  const { id: after } = await etcd.waitForCall(filter);
  const third = await etcd.waitForCall({ ...filter, after, count: 3 });
  expect(third).toEqual(await etcd.waitForCall({ method: 'put', key: 'a/4' }));
  await expect(etcd.waitForCall({ ...filter, after, count: 5, timeout: 1 })).rejects.toThrow(
    'waitForCall',
  );
});

it('a hold is reached count times only once that many calls are held', async () => {
  await using etcd = await startEtcd();
  const hold = etcd.hold({ method: 'put', times: 3 });
  const puts = ['a', 'b'].map((key) => etcd.client.put(key, ''));
  await hold.reached({ count: 2 });
  await expect(hold.reached({ count: 3, timeout: 1 })).rejects.toThrow('not reached 3 times');
  hold.release();
  await Promise.all(puts);
});

it.each([
  ['test', memberFixtures, {}],
  ['clusterTest', clusterFixtures, { size: 1 }],
])(
  '%s of Jest and node:test checks the faults of its hooks and body at the end',
  async (_, start, options) => {
    type Fixtures = { etcd?: Etcd; cluster?: Etcd };
    const inject =
      (key: string) =>
      ({ etcd, cluster }: Fixtures) =>
        void (etcd ?? cluster)?.fail({ key });
    vi.spyOn(process.stderr, 'write').mockReturnValue(true);
    onTestFinished(() => void vi.restoreAllMocks());
    const etcdOptions = { ...options, unhitFaults: 'fail' };
    const test = { name: 'a test', body: inject('body'), etcdOptions, origin: new Error() };
    const run = new TestRun(start, test as never);
    onTestFinished(() => run.close());
    await expect(run.execute([inject('hook') as never])).rejects.toThrow(
      /hook.* was never hit.*body/s,
    );
  },
);

it.each(['beforeEach', 'body', 'afterEach', 'done'])(
  'a test of Jest and node:test fails if its %s function fails',
  async (culprit) => {
    vi.spyOn(process.stderr, 'write').mockReturnValue(true);
    onTestFinished(() => void vi.restoreAllMocks());
    const step = (name: string) => () =>
      name === culprit ? Promise.reject(new Error(`${name} failed`)) : Promise.resolve();
    // A function that waits for a done callback would pass before its assertions have run.
    const body = culprit === 'done' ? (_fixtures: unknown, _done: unknown) => {} : step('body');
    const test = { name: 'a test', body, etcdOptions: {}, origin: new Error() };
    const run = new TestRun(memberFixtures, test as never);
    onTestFinished(() => run.close());
    const hooks = ['first', 'beforeEach', 'last'].map(step);
    const whole = run.execute(hooks).then(() => run.tearDown(step('afterEach')));
    await expect(whole).rejects.toThrow(culprit);
  },
);

it("a fault on one member of a cluster is hit only by that member's calls", async () => {
  await using cluster = await startCluster(3);
  const [first, middle, last] = cluster.names.map((name) => cluster.member(name)) as [
    Etcd,
    Etcd,
    Etcd,
  ];
  const fault = middle.fail({ method: 'put', code: 'INTERNAL' });
  for (const member of [first, last]) await member.client.put('a', '');
  expect([fault.hits, cluster.callLog().unhitFaults.length]).toEqual([0, 1]);
  expect([first, middle, last, cluster].map((one) => one.calls({ method: 'put' }).length)).toEqual([
    1, 0, 1, 2,
  ]);
  await expect(middle.client.put('a', '')).rejects.toThrow('made to fail');
  expect(cluster.callLog().unhitFaults).toEqual([]);
});

it.each([
  [{ key: 'a/1' }, [true, false, false, true]],
  [{ key: 'a/' }, [false, false, false, true]],
  [{ prefix: 'a/' }, [true, true, false, true]],
  [{ key: 'b' }, [false, true, true, false]],
  [{ key: 'a0' }, [false, false, false, false]],
])(
  'the filter %j matches any key of a call, and a range that contains it',
  async (filter, expected) => {
    await using etcd = await startEtcd();
    await etcd.client.put('a/1', '');
    await etcd.client
      .txn()
      .do(...['0', 'a/2', 'b', 'c'].map((key) => op.put(key, '')))
      .commit();
    await etcd.client.put('b', '');
    await etcd.client.count({ prefix: 'a/' });
    const matched = etcd.calls(filter).map(({ id }) => id);
    expect(etcd.calls().map(({ id }) => matched.includes(id))).toEqual(expected);
  },
);

it('a filter sees conditions, both branches, nested transactions, open ranges and outcomes', async () => {
  await using etcd = await startEtcd();
  const { client } = etcd;
  const put = (name: string) => ({ request_put: { key: btoa(name) } });
  await client.txn().if(key('if').isMissing()).do(op.get('then')).commit();
  await post(etcd, 'kv/txn', { failure: [{ request_delete_range: { key: btoa('else') } }] });
  await post(etcd, 'kv/txn', { success: [{ request_txn: { failure: [put('nested')] } }] });
  await post(etcd, 'kv/range', { key: btoa('u'), range_end: btoa('\0') });
  etcd.fail({ code: 'CANCELLED' });
  await client.delete('a').catch(() => {});
  await client.get('a', { isBackground: true } as never);
  const ids = etcd.calls().map(({ id }) => id);
  const expected: [CallFilter, number[]][] = [
    [{ key: 'if' }, [0]],
    [{ key: 'else' }, [1]],
    [{ key: 'nested' }, [2]],
    [{ prefix: 'z' }, [3]],
    [{ isWrite: true }, [1, 2, 4]],
    [{ isWrite: false }, [0, 3, 5]],
    [{ outcome: 'CANCELLED' }, [4]],
    [{ key: 'a', outcome: 'OK' }, [5]],
    [{ key: 'a', isBackground: false }, [4]],
    [{ method: 'delete' }, [4]],
  ];
  const found = (filter: CallFilter) => etcd.calls(filter).map(({ id }) => ids.indexOf(id));
  expect(expected.map(([filter]) => [filter, found(filter)])).toEqual(expected);
  // A filter that can match nothing would prove that no such call was made.
  for (const filter of [
    { method: 'putt' },
    { method: 'put', isWrite: false },
    { method: 'leaseGrant', key: 'a' },
    { key: 'a', prefix: 'b' },
    { after: Number.NaN },
  ]) {
    expect(() => etcd.calls(filter as CallFilter)).toThrow(ValueError);
  }
});

it('calls refuses to count what the log has dropped, and leaves out the call that after names', async () => {
  await using etcd = await startEtcd({ callLogSize: 3 });
  for (const key of 'abcde') await etcd.client.put(key, '');
  const second = etcd.callLog().lastId - 3;
  expect(() => etcd.calls()).toThrow('has dropped');
  expect(() => etcd.calls({ after: second - 1 })).toThrow('has dropped');
  expect([second, second + 1].map((after) => etcd.calls({ after }).length)).toEqual([3, 2]);
});

it.each([
  // `n` is a note, `e` a lease's expiry, and `L` a note of 12 MiB.
  ['nnn', 0],
  ['nnnn', 1],
  ['nnneee', 0],
  ['nnneeee', 1],
  ['eeennnn', 4],
  ['eeeeeeennn', 4],
  ['nLL', 0],
  ['LLL', 1],
  ['eLLL', 2],
])('of the entries %s, a call log of size 3 drops the oldest %d', async (entries, dropped) => {
  const log = new Journal({ monotonic: () => 0 } as never, 3);
  const lease = { id: 1n, ttlSeconds: 1, keys: new Set() } as never;
  for (const kind of entries) {
    if (kind === 'e') log.noteExpiry('m1', lease, Promise.resolve({ revision: 1 }));
    else log.note('state', 'x'.repeat(kind === 'L' ? 12 * 2 ** 20 : 1));
    await Promise.resolve();
  }
  expect(log.read(0)).toMatchObject({ dropped, lastId: entries.length });
  expect(log.callsAfter(0)).toEqual([]);
  log.checkCompleteAfter(dropped);
  if (dropped > 0) expect(() => log.checkCompleteAfter(dropped - 1)).toThrow('has dropped');
});

it('a call log that overflows after a reset refuses to count what it has dropped since', () => {
  const log = new Journal({ monotonic: () => 0 } as never, 3);
  for (let id = 1; id <= 10; id++) {
    log.note('state', '');
    if (id === 5) log.clear();
    if (id === 8) log.checkCompleteAfter(0);
  }
  log.checkCompleteAfter(7);
  expect(() => log.checkCompleteAfter(6)).toThrow('has dropped its 2 oldest');
});

it('without a call log, calls throws instead of finding no calls, and faults still strike', async () => {
  await using etcd = await startEtcd({ callLogSize: 0 });
  expect(() => etcd.calls()).toThrow('the call log is off');
  etcd.fail({ method: 'put', key: 'a', code: 'INTERNAL' });
  await expect(etcd.client.put('a', '')).rejects.toThrow('made to fail');
});

it('waitForCall counts a held call once, when it ends, and adds later calls to earlier ones', async () => {
  await using etcd = await startEtcd();
  await etcd.client.put('earlier', '');
  const hold = etcd.hold({ key: 'held' });
  const waits = [2, 3].map((count) => etcd.waitForCall({ method: 'put', count }));
  const held = etcd.client.put('held', '');
  await hold.reached();
  await etcd.client.put('later', '');
  hold.release();
  await held;
  const ids = ['later', 'held'].map((key) => etcd.calls({ key })[0]?.id);
  expect((await Promise.all(waits)).map(({ id }) => id)).toEqual(ids);
});

it('a hold takes only times calls, and reached returns the one that count names', async () => {
  await using etcd = await startEtcd();
  const hold = etcd.hold({ method: 'put', times: 3 });
  const puts: Promise<unknown>[] = [];
  for (const key of 'abc') {
    puts.push(etcd.client.put(key, ''));
    await hold.reached({ count: puts.length });
  }
  await etcd.client.put('beyond', '');
  expect((await hold.reached({ count: 2 })).id).toBe(etcd.calls({ key: 'b' })[0]?.id);
  expect(await etcd.dump()).toEqual({ beyond: '' });
  hold.release();
  await Promise.all(puts);
});

it.each([
  [99, 0],
  [100, 1],
])(
  'a fault with times %d hits %d of the requests that a client sends by itself',
  async (times, hits) => {
    await using etcd = await startEtcd();
    const fault = etcd.fail({ method: 'range', times, code: 'INTERNAL' }).optional();
    // The client marks its own requests with this internal option.
    await etcd.client.get('a', { isBackground: true } as never).catch(() => {});
    expect([etcd.calls({ isBackground: true }).length, fault.hits]).toEqual([1, hits]);
  },
);

it('advance expires exactly the leases whose TTL has passed, counted from their own grant', async () => {
  await using etcd = await startEtcd({ time: 'manual' });
  await etcd.advance('7s');
  for (const ttl of [20, 10, 30]) {
    const { id } = await etcd.client.rpc.leaseGrant({ ttl });
    await etcd.client.put(`${ttl}`, '', { lease: id });
  }
  const keysAfter = (duration: string) =>
    etcd.advance(duration).then(async () => Object.keys(await etcd.dump()));
  expect([await keysAfter('9s'), await keysAfter('2s'), await keysAfter('10s')]).toEqual([
    ['10', '20', '30'],
    ['20', '30'],
    ['30'],
  ]);
});

it('expireLeases expires every lease that has a matching key, however many there are', async () => {
  await using etcd = await startEtcd();
  const grant = async (...keys: string[]) => {
    const { id } = await etcd.client.rpc.leaseGrant({ ttl: 60 });
    await etcd.client
      .txn()
      .do(...keys.map((key) => op.put(key, '', { lease: id })))
      .commit();
  };
  await Promise.all([
    grant('other'),
    ...Array.from({ length: 101 }, (_, i) => grant(`a${i}`, `job/${i}`, `z${i}`)),
  ]);
  expect(await etcd.expireLeases({ prefix: 'job/' })).toHaveLength(101);
  expect(await etcd.dump()).toEqual({ other: '' });
});

it('expireLeases on a link expires the leases that no reachable client has renewed within their TTL', async () => {
  await using etcd = await startEtcd({ time: 'manual', skippedOutages: 'ignore' });
  const [link, healthy, alsoCut] = [await etcd.link(), await etcd.link(), await etcd.link()];
  type Holder = Pick<Etcd, 'client'>;
  const renew = (id: bigint, { client }: Holder) => client.rpc.leaseKeepAlive({ id });
  const grant = async (key: string, ttl: number, { client }: Holder, ...renewers: Holder[]) => {
    const { id } = await client.rpc.leaseGrant({ ttl });
    await client.put(key, '', { lease: id });
    for (const renewer of renewers) await renew(id, renewer);
    return id;
  };
  await grant('foreign', 600, healthy);
  await grant('granted', 60, link);
  await grant('renewed', 40, etcd, link);
  await grant('shared', 600, link, link, healthy);
  await grant('shared directly', 600, link, etcd, link);
  await grant('both cut', 50, link, alsoCut);
  const handedOver = await grant('handed over', 3, healthy, healthy);
  await etcd.advance('2s');
  await renew(handedOver, link);
  await etcd.advance('1500ms');
  await expect(link.expireLeases()).rejects.toThrow('is not cut off');
  await expect(etcd.expireLeases({})).rejects.toThrow('needs a key or a prefix');
  // A link that is not cut off renews a lease first, and another client after it.
  const connected = await etcd.link();
  await grant('shared later', 600, connected, connected, healthy);
  await expect(connected.expireLeases({ notifyHolder: true })).rejects.toThrow('is also renewed');
  link.cut();
  alsoCut.cut();
  const expired = (await link.expireLeases()).flatMap(({ keys }) => keys);
  expect(expired).toEqual(['handed over', 'renewed', 'both cut', 'granted']);
  expect(Object.keys(await etcd.dump())).toEqual([
    'foreign',
    'shared',
    'shared directly',
    'shared later',
  ]);
  await expect(link.expireLeases()).rejects.toThrow('has no lease that would expire');
});

it('the kit still knows the holders of live leases after it has forgotten 1000 revoked ones', async () => {
  const live = [1n, 500n, 1024n, 1025n];
  const holders = new LeaseHolders(
    { monotonic: () => 0 },
    (id) => live.includes(id),
    () => {},
  );
  let id = 0n;
  const unary = () =>
    encode(encodeLeaseGrantResponse, { header: null, id: ++id as never, ttl: 60, error: '' });
  const gate = holders.gate({ unary } as never, 'm1', () => null);
  while (id < 1025n)
    await gate.unary({ name: 'LeaseGrant' } as never, Buffer.alloc(0), {} as never);
  expect(holders.ids).toEqual(live);
});

it.each([
  ['from the history', false, false],
  ['after a compaction', true, false],
  ['with one revision per key', false, true],
])(
  'rewind restores every key of its scope and no other, %s',
  async (_, compacts, revisionPerKey) => {
    const before = { ...limits };
    onTestFinished(() => void Object.assign(limits, before));
    await using etcd = await startEtcd({ time: 'manual' });
    Object.assign(limits, { stepKeysMax: 7, watchCatchUpRevisionsMax: 2 });
    const { client } = etcd;
    const write = (...ops: ReturnType<typeof op.put | typeof op.delete>[]) =>
      client
        .txn()
        .do(...ops)
        .commit();
    const keys = Array.from({ length: 70 }, (_, i) => `in/${i}`);
    await write(
      ...keys.map((key) => op.put(key, 'old')),
      op.put('in/gone', ''),
      op.put('out', 'old'),
    );
    const saved = await etcd.dump();
    const checkpoint = await etcd.checkpoint({ prefixes: ['in/'] });
    await client.put('in/first', '');
    await write(...keys.map((key) => op.put(key, 'new')));
    await write(op.delete('in/gone'), op.put('out', 'new'));
    await client.put('in/0', 'old', { lease: (await client.rpc.leaseGrant({ ttl: 60 })).id });
    await client.put('in/last', '');
    // The writes above have reached revision 7.
    if (compacts) await client.rpc.compact({ revision: 7 });
    const rewound = await etcd.rewind(checkpoint, { revisionPerKey });
    const revision = revisionPerKey ? 80 : 8;
    expect(rewound).toEqual({ revision, restored: 71, deleted: 2, expired: [] });
    expect(await etcd.dump()).toEqual({ ...saved, out: 'new' });
  },
);

it('the control API reports every fault without a hit when a store closes, even at its limit of faults', async () => {
  await using control = await startControl({ faultsMax: 4 });
  const { post, get, send } = controlCaller(control);
  const [other, store] = [await post('/stores', { unhitFaults: 'ignore' }), await post('/stores')];
  const fail = (at: { path: string }, key: string) =>
    post(`${at.path}/fail`, { method: 'put', key, times: 2 });
  await fail(other, 'elsewhere');
  const cleared = await fail(store, 'cleared');
  await post(`${cleared.path}/clear`);
  const ofLink = await fail(await post(`${store.path}/link`), 'link');
  const hold = await post(`${store.path}/hold`, { method: 'txn' });
  for (const key of ['spent', 'hit']) {
    await fail(store, key);
    for (let left = key === 'spent' ? 2 : 1; left > 0; left--) await gatewayPut(store, key);
  }
  const { unhitFaults } = await get(store.path);
  expect(unhitFaults.map(({ path }) => path)).toEqual([cleared.path, ofLink.path, hold.path]);
  const { status, body } = await send('DELETE', store.path);
  expect([status, body.error.match(/was never hit/g)?.length]).toEqual([422, 3]);
});

it.each<[string, object]>([
  ['delay', { duration: '0s' }],
  ['advance', { duration: 0 }],
  ['disturbDisk', { name: 'm1', delay: '0s' }],
  ['disturb', { from: 'm1', to: 'm1', delay: '1s' }],
  ['disturb', { from: 'm1', to: 'm2', loss: 0 }],
  ['partition', { groups: [['m1'], ['m1', 'm2']] }],
])('the control API refuses %s with %j, which would have no effect', (name, body) => {
  const cluster = { names: ['m1', 'm2'], member() {} };
  expect(() => checkEffect(name, cluster, body)).toThrow(' needs ');
});

it('run and serve give their flags to the cluster, and to the stores of the control API', async () => {
  const words = ['--control', '--order-seed=0', '--max-txn-ops=1'];
  const answers: unknown[] = [];
  await withArguments(words, syntaxOf('run', ''), (given) =>
    withCluster(
      given,
      [],
      async ({ ETCD_CONTROL_URL: url = '', ETCD_CONTROL_TOKEN: token = '' }, cluster) => {
        const get = { request_range: { key: btoa('a') } };
        const store = await controlCaller({ url, token }).post('/stores');
        for (const etcd of [cluster, store]) {
          const { status } = await post(etcd, 'kv/txn', { success: [get, get] });
          answers.push(status, Reflect.get(etcd, 'orderSeed'));
        }
        return 0;
      },
    ),
  );
  // A store has an order seed only if it behaves as etcd.
  expect(answers).toEqual([400, 0, 400, 0]);
});

it.runIf(process.platform !== 'win32').each([
  [
    'its arguments and members',
    'test "$*" = "-- --members 2" && exit $(echo "$ETCD_ENDPOINTS" | tr , "\\n" | wc -l)',
    3,
  ],
  ['the signal that killed it', 'kill -9 $$', 137],
])("etcd-node run exits with the program's code, which shows %s", (_, script, code) => {
  const program = ['sh', '-c', script, 'sh', '--', '--members', '2'];
  const words = ['dist/etcd.js', 'run', '--members', code === 3 ? '3' : '1', '--', ...program];
  expect(spawnSync(process.execPath, words, { timeout: 60_000 }).status).toBe(code);
});

describe('while real time stands still', () => {
  function manualTime() {
    vi.spyOn(systemClock, 'monotonic').mockReturnValue(0);
    onTestFinished(() => void vi.restoreAllMocks());
    return openTime('manual');
  }

  it('advances add up exactly on every clock, also if they overlap', async () => {
    const time = manualTime();
    const startMs = time.clock.now();
    await Promise.all(['1.25s', 7, '1m'].map((duration) => time.advance(duration)));
    const { clock, clientClock, delayClock, linkClock } = time;
    const readings = [clock, clientClock, delayClock, linkClock].map((one) => one.monotonic());
    expect([...readings, clock.now() - startMs]).toEqual(Array(5).fill(61_257));
    await expect(openTime().advance('1s')).rejects.toThrow('requires manual time');
  });

  it("advance fires a client's timers when due, and waits for every response in between", async () => {
    const time = manualTime();
    const { clientClock, activity } = time;
    const seen: string[] = [];
    const call = (name: string) => () => {
      seen.push(`${name} ${clientClock.monotonic()}`);
      const respond = activity.expect('m1', name);
      // The response takes more event loop turns than count as idle.
      const wait = (turns: number): void => {
        if (turns > 0) return void setImmediate(wait, turns - 1);
        seen.push(`response ${clientClock.monotonic()}`);
        respond();
      };
      wait(30);
    };
    onTestFinished(clientClock.every(130, call('client')));
    onTestFinished(after(time.linkClock, 200, call('link')));
    call('earlier')();
    await time.advance(260);
    expect(seen.join()).toBe(
      'earlier 0,response 0,client 130,response 130,link 200,response 200,client 260,response 260',
    );
  });

  it('every sync of a slow disk, and all traffic between members, takes the whole delay', async () => {
    const time = manualTime();
    const done: string[] = [];
    const disk = new DiskFaults(time.delayClock);
    disk.set({ delay: '3s' });
    const file = await disk.over({ open: () => ({ sync() {} }) } as never).open('wal', 'create');
    const nodes = ['m1', 'm2'].map((name) => ({
      ...{ name, memberId: name, peerUrls: [name], pause: new Pause(), isActive: false },
      running: { replica: { stopping: new AbortController().signal } },
    }));
    const network = new PeerNetwork(nodes as never, time, () => {});
    for (const delayMs of [2000, 1000])
      network.faults.add({ covers: () => true, loss: 0, delayMs });
    const [self, message] = [nodes[0] as never, { to: 'm2' } as never];
    const inner = { send: () => done.push('message'), sendSnapshot: () => done.push('snapshot') };
    const peers = network.peers(self, inner as never);
    const syncs = (async () => {
      for (const name of ['sync', 'next sync']) await file.sync().then(() => done.push(name));
    })();
    peers.send([message]);
    void peers.sendSnapshot(message, {} as never, new AbortController().signal);
    const send = async () => done.push('request') as never;
    void network
      .requests(self)('m2', send, {} as never)
      .then(() => done.push('response'));
    const steps: string[] = [];
    for (const ms of [2999, 1, 2999, 1]) {
      await time.advance(ms);
      steps.push(done.splice(0).sort().join());
    }
    expect(steps).toEqual(['', 'message,request,snapshot,sync', '', 'next sync,response']);
    await syncs;
  });
});

it("a link's delays add up, and hold the traffic in each direction", async () => {
  let nowMs = 500;
  const clock = {
    monotonic: () => nowMs,
    every(ms: number, fn: () => void) {
      const timer = setImmediate(() => {
        nowMs += ms;
        fn();
      });
      return () => clearImmediate(timer);
    },
  };
  const server = createServer((socket) => socket.once('data', () => socket.write(`${nowMs}`)));
  const proxy = new FaultProxy(clock as never);
  onTestFinished(() => proxy.close().then(() => void server.close()));
  server.on('connection', (socket) => socket.on('error', () => {}));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const url = await proxy.forward(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  for (const delay of ['3s', 2000]) proxy.delay(delay);
  const socket = connect(Number(new URL(url).port), '127.0.0.1');
  onTestFinished(() => void socket.destroy());
  socket.write('?');
  const [arrivedMs] = await once(socket, 'data');
  expect([Number(arrivedMs), nowMs]).toEqual([5500, 10_500]);
});

it("a cluster passes on every part of a fault, and reads a key's whole history", async () => {
  await using cluster = await startCluster(2, {
    time: 'manual',
    seed: { a: '1' },
    unhitFaults: 'ignore',
  });
  await cluster.client.put('ab', '');
  await cluster.client.delete('a');
  await cluster.client.put('a', '2');
  for (const server of [cluster, cluster.member('m1')]) {
    const events = await server.history('a');
    expect(events.map(({ type, modRevision }) => `${type} ${modRevision}`).join()).toBe(
      'put 2,delete 4,put 5',
    );
    expect(await server.diff(2, 3)).toEqual({ ab: { from: null, to: '' } });
  }
  const link = await cluster.link();
  const add = vi.spyOn(FaultSet.prototype, 'add');
  onTestFinished(() => add.mockRestore());
  link.delay('1.5s');
  cluster.disturb('m1', 'm2', { delay: '2m' });
  expect(() => cluster.disturb('m1', 'm1', { delay: '2m' })).toThrow('two different members');
  cluster.disturbDisk('m1', { delay: 70, error: 'EIO' });
  expect(add.mock.calls.flat()).toMatchObject([
    { delayMs: 1500 },
    { delayMs: 120_000 },
    { delayMs: 70, error: 'EIO' },
  ]);
  cluster.heal();
});

describe('with a fault that was never hit', () => {
  const unhit = (): never => {
    throw new Error('never hit');
  };
  const starter = () =>
    vi.fn(async (_options: object) => ({
      close() {},
      endBody() {},
      logs: () => '',
      checkFaults: unhit,
    }));
  const suite = {
    begin() {},
    endBody() {},
    check: async () => unhit(),
    close: async () => {},
  } as never;

  it("Vitest's test fails, and gets the options of its file, its suite and itself", async () => {
    // Like Vitest, this merges the metadata of a suite and its test.
    const meta = {};
    const declare = (_name: string, options: { meta: object }) => Object.assign(meta, options.meta);
    const base = { override() {}, extend: () => Object.assign(declare, { describe: declare }) };
    const test = vitestTest<object, FixtureOptions>(base as never, {}, vi.fn());
    test.describe('suite', { behaveAs: '3.7', unhitFaults: 'ignore' } as never, () => {});
    test('test', { unhitFaults: 'fail' }, () => {});
    const start = starter();
    const context = { onTestFailed() {}, task: { meta, result: { state: 'pass' } } };
    const defaults = { time: 'manual', behaveAs: 'etcd-node' };
    await expect(
      provide(start as never, defaults, context as never, async () => {}),
    ).rejects.toThrow('never hit');
    expect(start.mock.calls).toEqual([[{ time: 'manual', behaveAs: '3.7', unhitFaults: 'fail' }]]);
  });

  it("the last hook of Vitest's useEtcd fails", async () => {
    const [beforeEach, onFinished] = [vi.fn(), vi.fn()];
    vitestHooks(beforeEach)(suite);
    const task = { result: { state: 'pass' } };
    await beforeEach.mock.lastCall?.[0]({ task, onTestFinished: onFinished });
    await expect(onFinished.mock.lastCall?.[0]()).rejects.toThrow('never hit');
  });

  it("Jest's test, a concurrent one and the last hook of useEtcd fail", async () => {
    vi.spyOn(process.stderr, 'write').mockReturnValue(true);
    onTestFinished(() => void vi.restoreAllMocks().unstubAllGlobals());
    const [declare, afterEach] = [vi.fn(), vi.fn()];
    vi.stubGlobal('test', Object.assign(declare, { concurrent: declare }));
    vi.stubGlobal('afterEach', afterEach);
    const test = jestTest(starter() as never);
    for (const form of [test, test.concurrent]) {
      form('test', () => {});
      await expect(declare.mock.lastCall?.[1]()).rejects.toThrow('never hit');
    }
    jestHooks(suite);
    await expect(afterEach.mock.lastCall?.[0]()).rejects.toThrow('never hit');
  });

  it('the last hook of useEtcd for node:test fails, in the second test too', async () => {
    nodeHooks(suite);
    for (const name of ['first', 'second']) {
      const ending = new AbortController();
      const context = { name, signal: ending.signal, after: vi.fn() };
      for (const hook of [native.beforeEach, native.afterEach])
        await hook.mock.lastCall?.[0](context);
      await expect(context.after.mock.lastCall?.[0]()).rejects.toThrow('never hit');
      ending.abort();
    }
  });

  it('the test of node:test fails, after all its hooks, and keeps its options', async () => {
    vi.spyOn(process.stderr, 'write').mockReturnValue(true);
    onTestFinished(() => void vi.restoreAllMocks());
    const start = starter();
    const test = nodeTest<unknown, FixtureOptions>(start as never);
    const ending = new AbortController();
    onTestFinished(() => ending.abort());
    const context = { signal: ending.signal, after() {} };
    const done: string[] = [];
    for (const name of ['first', 'second']) {
      test.beforeEach(() => done.push(name));
      native.beforeEach.mock.lastCall?.[0](context);
    }
    test.afterEach(() => Promise.reject(new Error('the hook failed')));
    test('test', { plan: 2, behaveAs: '3.7' }, () => done.push('body'), 50);
    const [, options, run] = native.test.mock.lastCall ?? [];
    await expect(run(context)).rejects.toThrow('never hit');
    await expect(native.afterEach.mock.lastCall?.[0](context)).rejects.toThrow('the hook failed');
    expect([options, start.mock.lastCall, done.join()]).toEqual([
      { plan: 2, timeout: 50 },
      [{ behaveAs: '3.7' }],
      'first,second,body',
    ]);
  });
});

it.each([
  [{ clientTime: 'manual' }, {}],
  [{}, { clientTime: 'manual' }],
] as const)("advance runs a client's timers with %j and a link with %j", async (options, own) => {
  await using etcd = await startEtcd({ time: 'manual', ...options });
  const link = await etcd.link(own);
  await link.client.lease(60);
  const after = etcd.callLog().lastId;
  await etcd.advance('30s');
  expect(link.calls({ method: 'leaseKeepAlive', after })).not.toEqual([]);
});

it('a user of the option auth has only the access that it lists', async () => {
  const users = { app: { password: 'secret', read: ['r/'], readWrite: ['w/'] } };
  await using etcd = await startEtcd({ auth: { users } });
  const { client } = await etcd.link({ username: 'app', password: 'secret' });
  const calls = ['r/1', 'w/1', 'w0'].flatMap((name) => [client.get(name), client.put(name, '')]);
  const results = await Promise.allSettled(calls);
  expect(results.map(({ status }) => (status === 'fulfilled' ? '+' : '-')).join('')).toBe('+-++--');
});
