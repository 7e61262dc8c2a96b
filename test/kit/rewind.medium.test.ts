/** `checkpoint` and `rewind`, as docs/testing/rewind.md and the kit's reference describe them. */

import { describe, expect, it, vi } from 'vitest';
import { errors } from '../../src/base/errors.ts';
import type { EtcdClient } from '../../src/client/client.ts';
import { op } from '../../src/client/kv/txn.ts';
import { startControl } from '../../src/kit/control/server.ts';
import type { Etcd, MemberHandle } from '../../src/kit/embed/member.ts';
import { seededRandom } from '../../src/platform/random.ts';
import { controlCaller } from '../support/control.ts';
import { gatewayPut } from '../support/post.ts';
import { startCluster, startEtcd, startEtcdInThread } from '../support/probed-kit.ts';

const seed = { a: '1', b: '2', c: '3' };
/** In manual time, a busy machine causes no election and no expiry. */
const OPTIONS = { seed, time: 'manual' } as const;

const memberOf = (etcd: Etcd) => (etcd as MemberHandle).member;
const manyKeys = (count: number, value: string) =>
  Object.fromEntries(Array.from({ length: count }, (_, i) => [`k${i}`, value]));

async function keysAt(client: EtcdClient, revision?: number) {
  const keys: Record<string, string> = {};
  for await (const { key, value } of client.range({ prefix: '' }, { revision })) keys[key] = value;
  return keys;
}

it.each([
  ['a member', () => startEtcd(OPTIONS)],
  ['a member with TLS and auth', () => startEtcd({ ...OPTIONS, tls: true, auth: true })],
  ['a thread', () => startEtcdInThread(OPTIONS)],
  ['a cluster', () => startCluster(3, OPTIONS)],
  ['a cluster on disk', () => startCluster(1, { seed, memory: false })],
])('a watch on %s sees a rewind as one revision with only the changed keys', async (_, start) => {
  await using etcd = await start();
  const { client } = etcd;
  const checkpoint = await etcd.checkpoint();
  expect(checkpoint).toMatchObject({ revision: 2, keyCount: 3 });
  const changes = [op.put('d', '4'), op.put('c', '3'), op.delete('b'), op.put('a', 'x')];
  await client
    .txn()
    .do(...changes)
    .commit();
  await using watcher = client.watch({ prefix: '' }, { from: 4 });
  const rewound = { revision: 4, restored: 2, deleted: 1, expired: [] };
  expect(await etcd.rewind(checkpoint)).toEqual(rewound);
  expect(await etcd.rewind(checkpoint.id)).toEqual({ ...rewound, restored: 0, deleted: 0 });
  await client.put('end', '');
  const events: string[] = [];
  for await (const { type, key, value, modRevision } of watcher) {
    if (key === 'end') break;
    events.push(`${type} ${key}=${value} @${modRevision}`);
  }
  expect(events).toEqual(['put a=1 @4', 'put b=2 @4', 'delete d= @4']);
});

it('checkpoints and rewinds over the control API', async () => {
  await using control = await startControl({ defaults: OPTIONS });
  const { post, send } = controlCaller(control);
  for (const store of [await post('/stores'), await post('/clusters', { size: 2 })]) {
    const saved = await post(`${store.path}/checkpoint`, { exclude: ['x'] });
    for (const key of ['b', 'x', 'y', 'z']) await gatewayPut(store, key);
    expect(await post(`${store.path}/rewind`, { ...saved, exclude: ['y'] })).toEqual({
      rewound: { revision: 7, restored: 1, deleted: 1, expired: [] },
    });
    await gatewayPut(store, 'z');
    expect(await post(`${store.path}/rewind`, { ...saved, revisionPerKey: true })).toEqual({
      rewound: { revision: 10, restored: 0, deleted: 2, expired: [] },
    });
    expect((await send('POST', `${store.path}/rewind`, { checkpoint: 'x' })).status).toBe(400);
  }
});

it.each([false, true])(
  'random checkpoints and rewinds agree with a reference model (revisionPerKey: %s)',
  async (revisionPerKey) => {
    await using etcd = await startEtcd();
    const random = seededRandom(1);
    const text = (length: number) => Array.from({ length }, () => 'abc'[random.below(3)]).join('');
    const saved = [{ checkpoint: await etcd.checkpoint(), keys: {}, left: 'none' }];
    for (let round = 0; round < 120; round++) {
      await etcd.client.put(text(3), text(1));
      await etcd.client.put(text(3), text(1));
      const { revision } = await etcd.client.delete({ prefix: text(2) });
      if (random.below(6) === 0) await etcd.client.compact(revision);
      if (random.below(40) === 0) await etcd.reset();
      const [before, left] = [await etcd.dump(), text(2)];
      const target = saved[random.below(saved.length + 2)];
      if (target === undefined) {
        saved.push({ checkpoint: await etcd.checkpoint({ exclude: [left] }), keys: before, left });
        continue;
      }
      const prefix = text(random.below(2));
      const isCovered = ([key]: [string, unknown]) =>
        key.startsWith(prefix) && !key.startsWith(left) && !key.startsWith(target.left);
      await etcd.rewind(target.checkpoint, { prefixes: [prefix], exclude: [left], revisionPerKey });
      expect(await etcd.dump(), `round ${round}`).toEqual(
        Object.fromEntries([
          ...Object.entries(before).filter((entry) => !isCovered(entry)),
          ...Object.entries(target.keys).filter(isCovered),
        ]),
      );
    }
  },
);

it('rewind() restores the checkpoint in one revision while clients write through every member', async () => {
  await using cluster = await startCluster(3, { seed, electionTimeout: 5000 });
  const checkpoint = await cluster.checkpoint();
  let [isOver, writes, rewinds] = [false, 0, 0];
  const write = (client: EtcdClient) => client.put(`w${writes++}`, '');
  const writers = [...cluster.names, ...cluster.names].map(async (name) => {
    while (!isOver) await write(cluster.member(name).client);
  });
  for (; rewinds < 20; rewinds++) {
    await write(cluster.client);
    const { revision } = await cluster.rewind(checkpoint);
    expect(await keysAt(cluster.client, revision)).toEqual(seed);
  }
  isOver = true;
  await Promise.all(writers);
  expect((await write(cluster.client)).revision).toBe(checkpoint.revision + writes + rewinds);
}, 60_000);

it.each([false, true])(
  'compares again after a write past the barrier (%s)',
  async (revisionPerKey) => {
    await using etcd = await startEtcd(OPTIONS);
    const checkpoint = await etcd.checkpoint();
    const { replica } = memberOf(etcd);
    const propose = replica.proposeEncoded.bind(replica);
    let intrusions = 1;
    vi.spyOn(replica, 'proposeEncoded').mockImplementation(async (...args) => {
      const put = { key: `late${intrusions}`, value: Buffer.alloc(0), lease: 0n };
      if (intrusions-- > 0) await replica.propose('put', put as never);
      return propose(...args);
    });
    await etcd.client.delete('a');
    await etcd.rewind(checkpoint, { revisionPerKey });
    expect(await etcd.dump()).toEqual(seed);
    intrusions = 100;
    await etcd.client.delete('a');
    await expect(etcd.rewind(checkpoint, { revisionPerKey })).rejects.toThrow(
      'conflicted with other writes',
    );
  },
);

describe('rewind() with revisionPerKey', () => {
  const PER_KEY = { revisionPerKey: true };

  it.each([
    ['a member with auth', () => startEtcd({ auth: true })],
    ['a thread', () => startEtcdInThread()],
    ['a cluster', () => startCluster(3, { time: 'manual' })],
  ])(
    'on %s deletes added keys newest first, and then restores keys oldest first',
    async (_, start) => {
      await using etcd = await start();
      const { client } = etcd;
      for (const key of ['q/c', 'changed', 'q/a', 'same', 'q/b', 'q/c']) await client.put(key, '1');
      const checkpoint = await etcd.checkpoint();
      await client.delete({ prefix: 'q/' });
      for (const key of ['y', 'x', 'z', 'y', 'changed']) await client.put(key, '2');
      await using watcher = client.watch({ prefix: '' }, { from: 14 });
      const rewound = { revision: 20, restored: 4, deleted: 3, expired: [] };
      expect(await etcd.rewind(checkpoint, PER_KEY)).toEqual(rewound);
      const events: string[] = [];
      for await (const { type, key, modRevision } of watcher) {
        events.push(`${type} ${key} @${modRevision}`);
        if (modRevision === rewound.revision) break;
      }
      expect(events).toEqual([
        ...['delete z @14', 'delete x @15', 'delete y @16'],
        ...['put q/c @17', 'put changed @18', 'put q/a @19', 'put q/b @20'],
      ]);
    },
  );

  it('restores 150 keys in their creation order, and blocks other writes until it is done', async () => {
    await using cluster = await startCluster(3, { electionTimeout: 5000 });
    const { client } = cluster;
    const keys = Object.keys(manyKeys(150, '')).reverse();
    for (const key of keys) await client.put(key, '');
    const checkpoint = await cluster.checkpoint();
    const { revision } = await client.delete({ prefix: '' });
    const late = client
      .watch(keys[0] ?? '', { from: revision + 1 })
      .next()
      .then(() => client.put('late', ''));
    expect((await cluster.rewind(checkpoint, PER_KEY)).revision).toBe(revision + 150);
    expect((await late).revision).toBe(revision + 151);
    const created: string[] = [];
    for await (const pair of client.range({ prefix: 'k' })) {
      created[pair.createRevision - revision - 1] = pair.key;
    }
    expect(created).toEqual(keys);
  }, 60_000);

  it('leaves out a key whose lease expires on the way', async () => {
    await using etcd = await startEtcd(OPTIONS);
    const { id } = await etcd.client.rpc.leaseGrant({ ttl: 60 });
    await etcd.client.put('b', '2', { lease: id });
    const checkpoint = await etcd.checkpoint();
    await etcd.client.delete({ prefix: '' });
    const { replica } = memberOf(etcd);
    const propose = replica.proposeEncoded.bind(replica);
    vi.spyOn(replica, 'proposeEncoded').mockImplementationOnce(async (...args) => {
      const [, outcome] = await Promise.all([
        replica.propose('leaseRevoke', { id }),
        propose(...args),
      ]);
      return outcome;
    });
    expect(await etcd.rewind(checkpoint, PER_KEY)).toMatchObject({ restored: 2, expired: ['b'] });
    expect(await etcd.dump()).toEqual({ a: '1', c: '3' });
  });
});

describe('for rewind(), the size', () => {
  it('of the restored data may exceed the request size limit', async () => {
    const keys = manyKeys(2000, 'v'.repeat(1000));
    await using cluster = await startCluster(2, { seed: keys, electionTimeout: 5000 });
    const checkpoint = await cluster.checkpoint();
    const { revision } = await cluster.client.delete({ prefix: '' });
    const rewound = await cluster.rewind(checkpoint);
    expect(rewound).toMatchObject({ revision: revision + 1, restored: 2000 });
    for (const name of cluster.names) expect(await cluster.member(name).dump()).toEqual(keys);
  }, 60_000);

  it('of the restored data is limited to 32 MiB per revision, and a larger rewind writes nothing', async () => {
    await using etcd = await startEtcd({ seed: manyKeys(33, 'v'.repeat(2 ** 20)) });
    const checkpoint = await etcd.checkpoint();
    await etcd.client.delete({ prefix: '' });
    await expect(etcd.rewind(checkpoint)).rejects.toThrow('the limit is 32 MiB');
    expect(await etcd.dump()).toEqual({});
    expect((await etcd.rewind(checkpoint, { revisionPerKey: true })).restored).toBe(33);
  });

  it('of the store does not matter: only keys written since the last rewind are read', async () => {
    await using etcd = await startEtcd({ seed: manyKeys(500, 'v') });
    const checkpoint = await etcd.checkpoint();
    const reads = vi.spyOn(memberOf(etcd).replica.view().store, 'pair');
    for (const key of ['k1', 'k2', 'k3']) {
      await etcd.client.delete(key);
      reads.mockClear();
      await etcd.rewind(checkpoint);
    }
    expect(reads.mock.calls.map(([key]) => key)).toEqual(['k2', 'k3']);
  });
});

describe('when a store is rewound to a checkpoint', () => {
  it('leases are not rewound, and only keys of a live lease are restored', async () => {
    await using etcd = await startEtcd({ time: 'manual' });
    const { client } = etcd;
    const grant = (ttl: number) => client.lease(ttl, { keepAlive: false });
    const [short, long] = [await grant(100), await grant(300)];
    for (const key of ['gone', 'replaced']) await client.put(key, '', { lease: short });
    await client.put('detached', '', { lease: long });
    const checkpoint = await etcd.checkpoint();
    await etcd.advance('200s');
    const later = await grant(1000);
    await client.put('replaced', '', { lease: later });
    await client.put('detached', '');
    expect((await etcd.rewind(checkpoint)).expired).toEqual(['gone', 'replaced']);
    expect(await etcd.dump()).toEqual({ detached: '' });
    await client.put('new', '', { lease: later });
    await etcd.advance('110s');
    expect(await etcd.dump()).toEqual({ new: '' });
  });

  it('a lock is held afterwards only if it was held at the checkpoint and its lease is alive', async () => {
    await using etcd = await startEtcd({ time: 'manual' });
    const { client } = etcd;
    const [options, lease] = [{ ttl: 600 }, await client.lease(600)];
    const kept = await client.lock('kept', options);
    const released = [await client.lock('own', options), await client.lock('session', { lease })];
    const checkpoint = await etcd.checkpoint();
    for (const lock of released) await lock.release();
    const later = await client.lock('later', options);
    await etcd.rewind(checkpoint);
    await expect.poll(() => later.signal.aborted).toBe(true);
    expect((await client.txn().if(kept.isHeld()).commit()).succeeded).toBe(true);
    expect(await client.tryLock('own')).not.toBeNull();
    expect(await client.tryLock('session')).toBeNull();
  });

  it('users and injected faults are kept, and the rewind triggers no call fault', async () => {
    await using etcd = await startEtcd(OPTIONS);
    const checkpoint = await etcd.checkpoint();
    await etcd.client.auth.addUser('ann', 'secret');
    await etcd.client.delete('a');
    const fault = etcd.fail({ method: 'txn' });
    etcd.disturbDisk({ delay: '100ms' });
    expect((await etcd.rewind(checkpoint)).restored).toBe(1);
    expect([fault.hits, fault.isActive]).toEqual([0, true]);
    etcd.heal();
    expect(await etcd.client.auth.users()).toEqual(['ann']);
  });

  it('a call that hold() blocks does not delay the rewind, and the call log shows both', async () => {
    await using etcd = await startEtcd(OPTIONS);
    const checkpoint = await etcd.checkpoint();
    const hold = etcd.hold({ method: 'put', isCarriedOut: true });
    const put = etcd.client.put('d', '4');
    await hold.reached();
    await etcd.rewind(checkpoint);
    hold.release();
    await put;
    expect(etcd.callLog().text).toMatch(/checkpoint of.*put.*revision 4: 0 restored, 1 deleted/s);
  });

  it('a NOSPACE alarm stays active, and fails a rewind that must write keys', async () => {
    await using etcd = await startEtcd(OPTIONS);
    const checkpoint = await etcd.checkpoint();
    await etcd.client.delete('a');
    await etcd.client.rpc.alarm({ action: 1, alarm: 1, memberId: memberOf(etcd).memberId });
    await expect(etcd.rewind(checkpoint)).rejects.toBe(errors.noSpace);
  });
});

it('rewind() works after the leader that made the checkpoint crashes, but fails without a quorum', async () => {
  await using cluster = await startCluster(3, OPTIONS);
  const leader = await cluster.leader();
  const checkpoint = await leader.checkpoint();
  await cluster.client.delete('a');
  await cluster.crash(leader.name);
  await cluster.leader();
  await cluster.rewind(checkpoint);
  expect(await (await cluster.restart(leader.name)).dump()).toEqual(seed);
  cluster.partition();
  await expect(cluster.rewind(checkpoint)).rejects.toThrow('rewind() needs a quorum');
  await expect(cluster.checkpoint()).rejects.toThrow('checkpoint() needs a quorum');
});

it('a store keeps only its 100 most recently used checkpoints', async () => {
  await using etcd = await startEtcd();
  const [used, unused] = [await etcd.checkpoint(), await etcd.checkpoint()];
  await etcd.rewind(used);
  for (let i = 0; i < 99; i++) await etcd.checkpoint();
  await etcd.rewind(used);
  await expect(etcd.rewind(unused)).rejects.toThrow('100 most recently used');
});

it('rewind() explains why it rejects a wrong checkpoint, invalid options, or a paused or closed store', async () => {
  await using etcd = await startEtcd(OPTIONS);
  await using fork = await etcd.fork();
  const checkpoint = await etcd.checkpoint({ prefixes: ['a'] });
  await expect(fork.rewind(checkpoint)).rejects.toThrow('belongs to another store');
  await expect(etcd.rewind(etcd.checkpoint() as never)).rejects.toThrow('not a promise');
  await expect(etcd.rewind(undefined as never)).rejects.toThrow('needs the result of checkpoint');
  for (const [scope, message] of [
    [{ prefix: 'a' }, 'has no option prefix'],
    [{ prefixes: 'a' }, 'must be an array'],
    [{ revisionPerKey: 1 }, 'must be a boolean'],
    [{ exclude: [1] }, 'must list text or bytes'],
    [{ prefixes: [] }, 'leave no key'],
    [{ exclude: [''] }, 'leave no key'],
    [{ prefixes: ['b'] }, 'leave no key that the checkpoint covers'],
  ] as const) {
    await expect(etcd.rewind(checkpoint, scope as never)).rejects.toThrow(message);
  }
  etcd.pause();
  await expect(etcd.rewind(checkpoint)).rejects.toThrow('is paused');
  await etcd.close();
  await expect(etcd.rewind(checkpoint)).rejects.toThrow('is closed');
});
