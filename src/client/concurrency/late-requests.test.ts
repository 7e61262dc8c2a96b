// An attempt fails at the client, and is applied after later operations.
import { describe, expect, it, onTestFinished } from 'vitest';
import { startEtcd } from '../../../test/support/kit.ts';
import { must } from '../../base/assert.ts';
import { AlarmAction, AlarmType } from '../../codec/gen/etcdserverpb.ts';
import { key } from '../../index.ts';
import { connectWith } from '../client.ts';
import { ClientError } from '../errors.ts';
import { unaryMethods } from '../rpc.ts';
import type { Channel } from '../runtime.ts';
import { systemRuntime } from '../system-runtime.ts';

const ALL = { prefix: '' };
const UNKNOWN = { isOutcomeUnknown: true };

async function setUp() {
  const etcd = await startEtcd({ time: 'manual' });
  let due: { method: string; failure: 'UNAVAILABLE' | 'DEADLINE_EXCEEDED' | null } | null = null;
  const held: (() => Promise<unknown>)[] = [];
  const holding = (inner: Channel): Channel => ({
    get isConnected() {
      return inner.isConnected;
    },
    connect: () => inner.connect(),
    stream: (...args) => inner.stream(...args),
    close: () => inner.close(),
    unary(path, request, metadata, resolve, reject) {
      if (due === null || !path.endsWith(`/${due.method}`)) {
        return inner.unary(path, request, metadata, resolve, reject);
      }
      const { failure: code } = due;
      due = null;
      held.push(() => new Promise((done) => inner.unary(path, request, metadata, done, done)));
      if (code !== null) queueMicrotask(() => reject(new ClientError({ code, text: 'held' })));
      return () => undefined;
    },
  });
  const client = connectWith(
    etcd.clientUrls,
    { timeoutMs: 60_000 },
    { openChannel: async (url, options) => holding(await systemRuntime.openChannel(url, options)) },
  );
  onTestFinished(async () => {
    await client.close();
    await etcd.close();
  });
  return {
    etcd,
    client,
    held,
    lease: await client.lease(600),
    /** The next request of this method is held back. It fails with `failure`, or stays pending. */
    holdNext(method: string, failure: NonNullable<typeof due>['failure'] = 'UNAVAILABLE') {
      due = { method, failure };
    },
    deliver: () => must(held.shift(), 'a request was held')(),
  };
}

describe('a delayed request to join a lock or election queue', () => {
  it.each(['lock', 'tryLock', 'campaign'] as const)(
    'has its key deleted if it arrives after %s() and release()',
    async (method) => {
      const { etcd, client, lease, holdNext, deliver } = await setUp();
      const inner = client.namespace('n/');
      holdNext('Txn');
      const hold = await (method === 'campaign'
        ? inner.campaign('job', 'a', { lease })
        : inner[method]('job', { lease }));
      await hold?.release();
      const events = etcd.client.watch(ALL);
      await events.ready();
      await deliver();
      expect([await events.next(), await events.next()]).toMatchObject([
        { value: { type: 'put' } },
        { value: { type: 'delete' } },
      ]);
      // The attempt is accounted for, so the key is no longer watched.
      await events.close();
      const metrics = async () => (await fetch(`${etcd.clientUrls[0]}/metrics`)).text();
      await expect.poll(metrics).toMatch(/^etcd_debugging_mvcc_watcher_total 0$/m);
    },
  );

  it('leaves no key after its caller aborted, even with several late attempts', async () => {
    const { client, lease, held, holdNext, deliver } = await setUp();
    for (const count of [1, 2]) {
      holdNext('Txn', null);
      const stop = new AbortController();
      const waiting = client.lock('job', { lease, signal: stop.signal });
      await expect.poll(() => held.length).toBe(count);
      stop.abort(new Error('enough'));
      await expect(waiting).rejects.toThrow('enough');
    }
    while (held.length > 0) {
      await deliver();
      await expect.poll(() => client.keys(ALL)).toEqual([]);
    }
  });

  it('does not affect the key of a later holder with the same lease', async () => {
    const { client, lease, holdNext, deliver } = await setUp();
    holdNext('Txn');
    await (await client.lock('job', { lease })).release();
    const second = await client.lock('job', { lease });
    await deliver();
    expect((await client.txn().if(second.isHeld()).commit()).succeeded).toBe(true);
  });

  it('fails with NOT_FOUND once the release has revoked the lease', async () => {
    const { client, holdNext, deliver } = await setUp();
    holdNext('Txn');
    await (await client.lock('job')).release();
    expect(await deliver()).toMatchObject({ code: 'NOT_FOUND' });
  });

  it('does not overwrite a value that the leader has since proclaimed', async () => {
    const { client, holdNext, deliver } = await setUp();
    holdNext('Txn');
    await (await client.campaign('e', 'old')).proclaim('new');
    await deliver();
    expect((await client.leader('e'))?.value).toBe('new');
  });
});

describe('a delayed proclaim request', () => {
  it.each(['UNAVAILABLE', 'DEADLINE_EXCEEDED'] as const)(
    'that failed with %s does not overwrite a value proclaimed later',
    async (failure) => {
      const { client, holdNext, deliver } = await setUp();
      const leader = await client.campaign('e', 'a');
      holdNext('Txn', failure);
      await Promise.allSettled([leader.proclaim('b')]);
      await leader.proclaim('a');
      await deliver();
      expect((await client.leader('e'))?.value).toBe('a');
    },
  );

  it('does not block or reorder later proclaim calls', async () => {
    const { client, holdNext, deliver } = await setUp();
    const leader = await client.campaign('e', 'a');
    holdNext('Txn', 'DEADLINE_EXCEEDED');
    await expect(leader.proclaim('b')).rejects.toMatchObject(UNKNOWN);
    await deliver();
    await Promise.all([...'cde'].map((value) => leader.proclaim(value)));
    expect((await client.history(leader.key)).map(({ value }) => value)).toEqual([...'abcde']);
  });
});

describe('a delayed delete request does not remove the key of a later lock holder', () => {
  it.each(['UNAVAILABLE', 'DEADLINE_EXCEEDED'] as const)(
    'after a release that failed with %s',
    async (failure) => {
      const { client, lease, holdNext, deliver } = await setUp();
      const first = await client.lock('job', { lease });
      holdNext('Txn', failure);
      await Promise.allSettled([first.release()]);
      const second = await client.lock('job', { lease });
      await deliver();
      expect(second.revision).toBeGreaterThan(first.revision);
      expect((await client.txn().if(second.isHeld()).commit()).succeeded).toBe(true);
    },
  );

  it('after a caller aborted while its request to join the queue was in flight', async () => {
    const { client, lease, held, holdNext, deliver } = await setUp();
    holdNext('Txn', null);
    const stop = new AbortController();
    const waiting = client.lock('job', { lease, signal: stop.signal });
    await expect.poll(() => held.length).toBe(1);
    await deliver();
    holdNext('Txn');
    stop.abort(new Error('enough'));
    await expect(waiting).rejects.toThrow('enough');
    await expect.poll(() => client.keys(ALL)).toEqual([]);
    const second = await client.lock('job', { lease });
    await deliver();
    expect((await client.txn().if(second.isHeld()).commit()).succeeded).toBe(true);
  });
});

it('the client retries grants and revocations only of leases whose id the server chooses', async () => {
  const { client, holdNext, deliver } = await setUp();
  holdNext('LeaseGrant');
  const { id } = await client.rpc.leaseGrant({ ttl: 600 });
  holdNext('LeaseRevoke');
  await client.rpc.leaseRevoke({ id });
  const lease = await client.lease(600);
  await client.put('a', '1', { lease });
  await deliver();
  await deliver();
  expect((await client.rpc.leaseTimeToLive({ id })).ttl).toBe(-1);
  expect(await client.get('a')).toBe('1');

  holdNext('LeaseGrant');
  await expect(client.rpc.leaseGrant({ id: 7n, ttl: 600 })).rejects.toMatchObject(UNKNOWN);
  holdNext('LeaseRevoke');
  await expect(client.rpc.leaseRevoke({ id: 7n })).rejects.toMatchObject(UNKNOWN);
  holdNext('LeaseRevoke');
  await lease.revoke();
});

it('the client retries listing alarms, but not raising or clearing one', async () => {
  const { client, holdNext } = await setUp();
  holdNext('Alarm');
  expect(await client.maintenance.alarms()).toEqual([]);
  holdNext('Alarm');
  const raise = client.rpc.alarm({ action: AlarmAction.ACTIVATE, alarm: AlarmType.NOSPACE });
  await expect(raise).rejects.toMatchObject(UNKNOWN);
  holdNext('Alarm');
  const clear = client.maintenance.disarm({ memberId: '1', type: 'NOSPACE' });
  await expect(clear).rejects.toMatchObject(UNKNOWN);
});

it('the client does not retry the commit of an STM', async () => {
  const { client, holdNext } = await setUp();
  holdNext('Txn');
  await expect(client.stm((stm) => stm.put('a', '1'))).rejects.toMatchObject(UNKNOWN);
  expect((await client.txn().if(key('a').isMissing()).commit()).succeeded).toBe(true);
});

it('the client marks only reads, alarms, logins and lease calls as retryable', () => {
  const retried = Object.entries(unaryMethods).filter(([, one]) => one.isRepeatable);
  const reads = /^(range|lease(TimeToLive|Leases)|.*(List|Get|[sS]tatus)|hash(KV)?|leader)$/;
  expect(
    retried
      .map(([name]) => name)
      .filter((name) => !reads.test(name))
      .sort(),
  ).toEqual(['alarm', 'authenticate', 'leaseGrant', 'leaseKeepAlive', 'leaseRevoke']);
});
