// Every call that the package's exports lead to must refuse what it does not use.
import { readFileSync } from 'node:fs';
import { afterAll, describe, expect, it } from 'vitest';
import { startEtcd } from '../../test/support/kit.ts';
import * as api from '../index.ts';

const { connect, key, op } = api;
const etcd = await startEtcd({ seed: { 'app/a': '1', 'app/b': '2' } });
afterAll(() => etcd.close());
const { client } = etcd;

/** The client's exports, with the classes that are exported only as types. */
const exported = new Map<string, unknown>();
const index = readFileSync(new URL('../index.ts', import.meta.url), 'utf8');
for (const [, names = '', path] of index.matchAll(/\{([^}]*)\} from '\.\/client\/(.*)'/g)) {
  const module = await import(/* @vite-ignore */ `./${path}`);
  for (const name of names.match(/\w+/g) ?? [])
    if (name in module) exported.set(name, module[name]);
}

/** The objects whose methods no exported class has. */
const others = { rpc: client.rpc, 'key()': key('a'), Stm: await client.stm((stm) => stm) };

type Call = (...args: unknown[]) => unknown;
const calls = new Map<string, Call>();
for (const [owner, value] of [...exported, ...Object.entries(others)]) {
  const isClass = typeof value === 'function' && String(value).startsWith('class');
  if (typeof value === 'function' && !isClass) calls.set(owner, value as Call);
  const methods = isClass
    ? value.prototype
    : owner === 'Stm'
      ? Object.getPrototypeOf(value)
      : value;
  for (const [name, field] of Object.entries(Object.getOwnPropertyDescriptors(methods))) {
    if (typeof field.value !== 'function' || name === 'constructor') continue;
    calls.set(`${owner}.${name}`, field.value);
  }
}

/** These are listeners or part of the iterator protocol. Only the client itself commits an STM. */
const UNCHECKED = [
  'EtcdClient.close',
  'Mirror.close',
  'Watcher.close',
  'Watcher.return',
  'Stm.commit',
];
/** These take any number of arguments. */
const VARIADIC = ['Txn.if', 'Txn.do', 'Txn.else'];
const LISTENERS = ['Lease.revoke', 'Hold.release'];

/** The calls by the number of arguments before their options. All others have one. */
const COUNTS: readonly (readonly [number, RegExp])[] = [
  [0, /\.(txn|commit|syncEndpoints|renew|revoke|isHeld|release|ready|next|entries)$/],
  [0, /^(Auth|Cluster|Maintenance)\.(enable|disable|isEnabled|users|members|alarms|snapshot)$/],
  [0, /^key\(\)\.(exists|isMissing)$/],
  [2, /^key\(\)\.|\.(put|putJson|campaign|update|replace|moveLeader)$/],
  [2, /\.(addUser|changePassword|grantRole|revokeRole|revokePermission)$/],
  [3, /\.grantPermission$/],
];

it('the exports lead to the calls of every part of the client', () => {
  const some = ['connect', 'op.get', 'Namespace.watch', 'Auth.users', 'rpc.put', 'Stm.put'];
  expect([...calls.keys()]).toEqual(expect.arrayContaining([...some, ...UNCHECKED, ...VARIADIC]));
});

describe.each([...calls].filter(([name]) => ![...UNCHECKED, ...VARIADIC].includes(name)))(
  '%s',
  (name, call) => {
    const patterns = name.startsWith('rpc.') ? [] : COUNTS;
    const count = patterns.find(([, pattern]) => pattern.test(name))?.[0] ?? 1;
    // The check comes first, so a call needs neither its object nor valid arguments to fail it.
    const refusalOf = (...more: unknown[]): Promise<string> =>
      Promise.try(call, ...Array(count).fill('a'), ...more).then(() => 'none', String);

    it('refuses an unknown option, and arguments that it does not use', async () => {
      expect(await refusalOf({ typo: 1 })).toMatch(/^TypeError: .* has no option typo, /);
      if (LISTENERS.includes(name)) return;
      for (const more of [['z'], [true], [1n], [() => 0], [AbortSignal.abort()], [{}, {}]]) {
        const place = count + more.length;
        expect(await refusalOf(...more)).toMatch(`() does not use argument ${place}: `);
      }
    });
  },
);

it.each(VARIADIC)('%s refuses options', (name) => {
  expect(() => calls.get(name)?.call(client.txn(), { typo: 1 })).toThrow(TypeError);
});

const typo = (fields: object): never => ({ ...fields, typo: 1 }) as never;
const wrong = (given: unknown): never => given as never;
const loose = op as unknown as Record<keyof typeof op, Call>;

it.each<[string, () => unknown]>([
  ['no field revision', () => client.watch(wrong({ prefix: 'app/', revision: 2 }))],
  ['client.find(key, { revision })', () => loose.get('app/a', { revision: 2 })],
  ['in place of the key', () => loose.delete('app/', { prefix: true })],
  ['does not use argument 2', () => client.get('app/a', wrong(2))],
  ['does not use argument 3', () => client.put('app/a', '3', wrong(10))],
  ['no option timeoutMs', () => op.put('a', '1', wrong({ timeoutMs: 1 }))],
  ['no option pageSize', () => op.range('a', wrong({ pageSize: 1 }))],
  ['no option previous', () => client.stm((stm) => stm.put('a', '1', wrong({ previous: true })))],
  ['no field typo', () => client.delete(typo({ from: 'a', to: 'b' }))],
  ['no field typo', () => client.auth.grantPermission('r', 'read', typo({ prefix: 'a' }))],
  ['no field typo', () => client.maintenance.disarm(typo({ memberId: '1', type: 'NOSPACE' }))],
  ['no field typo', () => connect(etcd.clientUrls, { keepAlive: typo({}) })],
  ['no field typo', () => connect(etcd.clientUrls, { tls: typo({}) })],
  ['no field typo', () => client.rpc.txn({ success: [{ request: typo({ case: 'requestPut' }) }] })],
  ["'prefix'", () => client.rpc.deleteRange(wrong({ key: 'app/a', prefix: true }))],
  ['', () => client.auth.roles(wrong({ timeoutMs: 1 }))],
  ['', () => client.auth.addUser('u', wrong({ password: 'p' }))],
])('a misplaced option is a TypeError with "%s" (%#)', async (text, call) => {
  await expect(Promise.try(call)).rejects.toMatchObject({
    name: 'TypeError',
    message: expect.stringContaining(text),
  });
  expect(await etcd.dump()).toEqual({ 'app/a': '1', 'app/b': '2' });
});

it('a call that returns a promise rejects, and does not throw', async () => {
  await expect(client.get('a', typo({}))).rejects.toThrow(TypeError);
});

it('calls accept their options, and undefined for anything', async () => {
  await using own = await startEtcd();
  const { client } = own;
  const known = { signal: new AbortController().signal, timeoutMs: 60_000, unset: undefined };
  const lease = await client.lease(600, { ...known, keepAlive: false });
  const leader = await client.campaign('e', 'a', { ...known, lease, ttl: 600 });
  for (const name of [
    'get',
    'getJson',
    'find',
    'getAll',
    'keys',
    'count',
    'history',
    'leader',
    'delete',
  ] as const) {
    await client[name]('a', known);
  }
  await client.putJson('a', 1, { ...known, lease, previous: true });
  await client.range(wrong({ prefix: 'a', from: undefined }), known).next();
  await client.observe('e', known).next();
  await client.watch('a', { ...known, from: 1, previous: true }).ready();
  await client.mirror('a', { ...known, onChange() {} });
  await client.stm((stm) => stm.put('a', '1', { lease }), known);
  await client
    .txn()
    .do(wrong(loose.get('a', undefined, undefined)))
    .commit(known);
  await (await client.lock('job', known)).release(known);
  await client.tryLock('e', known);
  await leader.proclaim('b', known);
  await lease.renew(known);
  await client.auth.users(known);
  await client.rpc.status({}, known);
  await client.syncEndpoints(known);
  await lease.revoke(known);
});

it('calls work as callbacks of collections', async () => {
  const keys = ['app/a', 'app/b'];
  const reads = [...keys.map(op.get), ...Array.from(keys, op.get), ...keys.values().map(op.get)];
  const outcome = await client
    .txn()
    .do(...reads)
    .commit();
  expect(outcome.results.map((pair) => pair?.value).join('')).toBe('121212');
  expect(await Promise.all(keys.map(client.get.bind(client) as Call))).toEqual(['1', '2']);
  expect(keys.map(key)).toHaveLength(2);
  await client.stm((stm) => new Set(['x', 'y']).forEach(stm.delete, stm));
});

it('the calls that end something work as listeners', async () => {
  for (const args of [[new Event('abort')], ['SIGTERM', 15], [new Error('failed')]]) {
    const own = connect(etcd.clientUrls);
    const [lease, lock] = [await own.lease(60), await own.lock('job')];
    const [watcher, mirror] = [own.watch('a'), await own.mirror('a')];
    await Reflect.apply(lease.revoke, lease, args);
    await Reflect.apply(lock.release, lock, args);
    for (const one of [watcher, mirror, own])
      await Reflect.apply(one.close, one, [{ a: 1 }, ...args]);
  }
});

it('a listed permission can be passed back as a target', async () => {
  await client.auth.addRole('reader');
  await client.auth.grantPermission('reader', 'read', { prefix: 'app/' });
  for (const permission of await client.auth.permissions('reader')) {
    await client.auth.revokePermission('reader', permission);
  }
  expect(await client.auth.permissions('reader')).toEqual([]);
});
