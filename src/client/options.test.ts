import { expect, it } from 'vitest';
import { startEtcd } from '../../test/support/kit.ts';
import { op } from '../index.ts';

it('the client refuses an unknown call option, and accepts one that is undefined', async () => {
  await using etcd = await startEtcd();
  const { client } = etcd;
  const known = { signal: new AbortController().signal, timeoutMs: 60_000 };
  const lease = await client.lease(600, { ...known, keepAlive: false });
  const leader = await client.campaign('e', 'a', { ...known, lease });
  const calls: Record<string, (options: object) => unknown> = {
    put: (options) => client.put('a', '1', options),
    get: async (options) => expect(await client.namespace('').get('a', options)).toBe('1'),
    keys: (options) => client.keys('a', options),
    getJson: (options) => client.getJson('a', options),
    find: (options) => client.find('a', options),
    getAll: (options) => client.getAll('a', options),
    count: (options) => client.count('a', options),
    range: (options) => client.range('a', options).next(),
    history: (options) => client.history('a', options),
    leader: (options) => client.leader('e', options),
    observe: (options) => client.observe('e', options),
    campaign: (options) => client.campaign('e', 'a', { lease, ttl: 600, ...options }),
    lease: (options) => client.lease(600, options),
    'op.range': (options) => op.range('a', options),
    'rpc.watch': (options) => client.rpc.watch([], options),
    delete: (options) => client.delete('b', options),
    commit: (options) => client.txn().commit(options),
    'op.put': (options) => op.put('a', '1', options),
    stm: (options) => client.stm(() => undefined, options),
    watch: (options) => client.watch('a', { from: 1, previous: true, ...options }).ready(),
    mirror: (options) => client.mirror('a', { onChange() {}, ...options }),
    lock: async (options) => (await client.lock('job', options)).release(),
    tryLock: (options) => client.tryLock('e', options),
    proclaim: (options) => leader.proclaim('b', options),
    renew: (options) => lease.renew(options),
    UserList: (options) => client.auth.users(options),
    'rpc.status': (options) => client.rpc.status({}, options),
    syncEndpoints: (options) => client.syncEndpoints(options),
    release: (options) => leader.release(options),
    revoke: (options) => lease.revoke(options),
  };
  for (const [method, call] of Object.entries(calls)) {
    await expect(async () => call({ [`${method}Typo`]: 1 })).rejects.toThrow(
      `${method}() has no option ${method}Typo, only signal, timeoutMs`,
    );
    await call({ ...known, unset: undefined });
  }
});

it('client.rpc refuses an unknown field, and does not make the call', async () => {
  await using etcd = await startEtcd({ seed: { a: '1' } });
  const request = { key: 'a', prefix: true };
  await expect(etcd.client.rpc.deleteRange(request)).rejects.toThrow(/must be one of.*'prefix'/);
  expect(await etcd.dump()).toEqual({ a: '1' });
});
