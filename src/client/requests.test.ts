// What the client's methods ask of the server, and what they make of its responses.
import { describe, expect, it, vi } from 'vitest';
import { at, outcomeOf, pair, scriptedClient } from '../../test/support/scripted-client.ts';
import { errors } from '../base/errors.ts';
import { keyFromText } from '../base/types.ts';
import { connectWith, type EtcdClient } from './client.ts';
import { ClientError } from './errors.ts';
import { keyOf, keyTextOf } from './kv/pairs.ts';
import { Prefix, prefixed } from './kv/prefix.ts';
import { key, op } from './kv/txn.ts';
import { rpcOf } from './raw.ts';
import type { Streamer } from './requester.ts';
import { streamMethods } from './rpc.ts';

type Use = (client: EtcdClient) => unknown;

const ALL = { prefix: '' };
const MEMBER = { id: 0xabn, name: 'm', peerUrls: ['p'], clientUrls: [], isLearner: false };
const result = (kind: string, value: object) => ({
  response: { case: `response${kind}`, value: { header: null, ...value } },
});
const listed = (...kvs: Uint8Array[]) => result('Range', { kvs, more: false, count: 0 });
const compared = (name: string, value: unknown) => ({ targetUnion: { case: name, value } });

it.each<[string, Use, object, object?, unknown?]>([
  ['AuthStatus', ({ auth }) => auth.isEnabled(), {}, { enabled: true }, true],
  [
    'UserAdd',
    ({ auth }) => auth.addUser('u'),
    { name: 'u', password: '', options: { noPassword: true } },
  ],
  ['UserAdd', ({ auth }) => auth.addUser('u', ''), { options: null }],
  ['UserDelete', ({ auth }) => auth.deleteUser('u'), { name: 'u' }],
  ['UserChangePassword', ({ auth }) => auth.changePassword('u', 'p'), { name: 'u', password: 'p' }],
  ['UserList', ({ auth }) => auth.users(), {}, { users: ['u'] }, ['u']],
  ['UserGet', ({ auth }) => auth.roles('u'), { name: 'u' }, { roles: ['r'] }, ['r']],
  ['RoleList', ({ auth }) => auth.roles(), {}, { roles: ['r'] }, ['r']],
  ['RoleDelete', ({ auth }) => auth.deleteRole('r'), { role: 'r' }],
  ['UserRevokeRole', ({ auth }) => auth.revokeRole('u', 'r'), { name: 'u', role: 'r' }],
  [
    'RoleGrantPermission',
    ({ auth }) => auth.grantPermission('r', 'write', 'a'),
    { perm: { permType: 1, key: 'a', rangeEnd: '' } },
  ],
  [
    'RoleRevokePermission',
    ({ auth }) => auth.revokePermission('r', { prefix: 'a' }),
    { role: 'r', key: 'a', rangeEnd: 'b' },
  ],
  [
    'RoleGet',
    ({ auth }) => auth.permissions('r'),
    { role: 'r' },
    { perm: [1, 2, 9].map((permType) => ({ permType, key: 'a', rangeEnd: '' })) },
    [{ type: 'write' }, { type: 'readwrite' }, { type: 'read' }],
  ],
  [
    'MemberList',
    ({ cluster }) => cluster.members(),
    { linearizable: true },
    { members: [MEMBER] },
    [{ id: 'ab' }],
  ],
  [
    'MemberAdd',
    ({ cluster }) => cluster.add(['p']),
    { peerUrls: ['p'], isLearner: false },
    { member: MEMBER },
    { id: 'ab' },
  ],
  [
    'MemberAdd',
    ({ cluster }) => cluster.add(['p'], { isLearner: true }),
    { isLearner: true },
    { member: MEMBER },
    { id: 'ab' },
  ],
  ['MemberUpdate', ({ cluster }) => cluster.update('AB', ['p']), { id: 0xabn, peerUrls: ['p'] }],
  ['MemberPromote', ({ cluster }) => cluster.promote('ab'), { id: 0xabn }],
  [
    'Status',
    ({ maintenance }) => maintenance.status('b:1'),
    { url: 'b:1' },
    { dbSize: 2, dbSizeInUse: 1 },
    { dbSize: 2, dbSizeInUse: 1, leader: '0' },
  ],
  ['Defragment', ({ maintenance }) => maintenance.defragment('b:1'), { url: 'b:1' }],
  [
    'MoveLeader',
    ({ maintenance }) => maintenance.moveLeader('b:1', 'ab'),
    { url: 'b:1', targetId: 0xabn },
  ],
  [
    'Alarm',
    ({ maintenance }) => maintenance.alarms(),
    { action: 0 },
    { alarms: [2, 9].map((alarm) => ({ memberId: 0xabn, alarm })) },
    [{ memberId: 'ab', type: 'CORRUPT' }, { type: 'NONE' }],
  ],
  [
    'Alarm',
    ({ maintenance }) => maintenance.disarm({ memberId: 'ab', type: 'NOSPACE' }),
    { action: 2, memberId: 0xabn, alarm: 1 },
  ],
  ['Compact', (client) => client.compact(12), { revision: 12, physical: true }],
  ['Range', (client) => client.get('a'), { serializable: false, sortOrder: 0 }, {}, null],
  [
    'Range',
    (client) =>
      client.get('a', {
        serializable: true,
        endpoint: 'b:1',
        repeatable: false,
      }),
    { serializable: true, revision: 0, url: 'b:1' },
    {},
    null,
  ],
  [
    'Range',
    (client) => client.leader('e'),
    { serializable: false, sortTarget: 2, sortOrder: 1, limit: 1 },
    {},
    null,
  ],
  [
    'Range',
    (client) => client.count({ from: '', to: undefined }),
    { key: '\0', rangeEnd: '\0', countOnly: true, serializable: false },
    { count: 3 },
    3,
  ],
  [
    'Range',
    (client) =>
      client.keys({ prefix: Uint8Array.of(1, 0xff) }, { limit: Number.POSITIVE_INFINITY }),
    { rangeEnd: '\x02', keysOnly: true, limit: 1000 },
    { more: true },
    [],
  ],
  [
    'Range',
    (client) =>
      client.getAll(ALL, {
        limit: -1,
        revision: -1,
        pageSize: 2,
        sortBy: 'version',
        order: 'ascend',
      }),
    { limit: 0, revision: 0, sortTarget: 1 },
    {},
    {},
  ],
  ['Put', (client) => client.put('a', ''), { prevKv: false }, {}, { previous: null }],
  ['DeleteRange', (client) => client.delete('a'), { prevKv: false }, {}, { previous: [] }],
  [
    'DeleteRange',
    (client) => client.namespace('n/').delete('', { previous: true }),
    { key: '', prevKv: true },
    { prevKvs: [pair('n/a', 2)] },
    { previous: [{ key: 'a' }] },
  ],
  [
    'Txn',
    (client) =>
      client
        .txn()
        .if(key('a').version('<', 3), key('a').lease('!=', 4n))
        .else(op.delete('a'), op.range(ALL, 2))
        .commit(),
    {
      compare: [compared('version', 3), compared('lease', 4n)],
      failure: [{}, { request: { value: { limit: 2 } } }],
    },
    { responses: [result('DeleteRange', { deleted: 1, prevKvs: [] }), listed()] },
    { results: [1, []] },
  ],
  [
    'Txn',
    (client) =>
      client
        .txn()
        .else(op.get('a'), op.put('b', '', { previous: true }), op.delete('c'), op.range(ALL))
        .commit(),
    {},
    {},
    { results: [null, null, 0, []] },
  ],
  [
    'Txn',
    ({ rpc }) => rpc.txn({ compare: [{ targetUnion: { case: 'version', value: 3n as never } }] }),
    { compare: [compared('version', 3)] },
    {},
    {},
  ],
  ['LeaseRevoke', ({ rpc }) => rpc.leaseRevoke({ id: 7 } as never), { id: 7n }, {}, {}],
  [
    'Put',
    ({ rpc }) => rpc.put({ key: '\xff', value: undefined, lease: null } as never),
    { key: '\xff', lease: 0n },
    {},
    {},
  ],
  ['Lock', ({ rpc }) => rpc.lock({ name: Uint8Array.of(0xff) }), { name: '\xff' }, {}, {}],
  ['RoleAdd', ({ rpc }) => rpc.roleAdd({ name: 'ключ' }), { name: 'ключ' }, {}, {}],
])(
  'a client method sends its arguments in a %s request, without a warning (case %#)',
  async (name, use, request, response = {}, value = undefined) => {
    const { client, next } = scriptedClient();
    using warn = vi.spyOn(process, 'emitWarning');
    const used = use(client);
    const call = await next(name);
    await call.reply(response);
    expect([{ url: call.url, ...call.requests[0] }, await used]).toMatchObject([request, value]);
    expect(warn).not.toHaveBeenCalled();
  },
);

const ODD = 1.5 as never;

it.each<[string, Use]>([
  ['rpc.put must be an object, not null', ({ rpc }) => rpc.put(null as never)],
  ['rpc.txn.success must be an object, not 1.5', ({ rpc }) => rpc.txn({ success: [ODD] })],
  ['rpc.txn.success must be an array', ({ rpc }) => rpc.txn({ success: ODD })],
  [
    'rpc.txn.success.request.case must be one of requestRange, ',
    ({ rpc }) => rpc.txn({ success: [{ request: ODD }] }),
  ],
  ['rpc.put.value must be text or bytes', ({ rpc }) => rpc.put({ value: ODD })],
  ['rpc.put.lease must be a bigint', ({ rpc }) => rpc.put({ lease: ODD })],
  ['rpc.put.prevKv must be a boolean', ({ rpc }) => rpc.put({ prevKv: ODD })],
  ['rpc.put.key must be bytes or a string', ({ rpc }) => rpc.put({ key: ODD })],
  ['one character per byte', ({ rpc }) => rpc.range({ rangeEnd: 'ключ' })],
  ['rpc.range.limit must be an integer', ({ rpc }) => rpc.range({ limit: ODD })],
  ['a field of rpc.range must be', ({ rpc }) => rpc.range({ range_end: 'a' } as never)],
  ['hexadecimal string, not xa', ({ cluster }) => cluster.remove('xa')],
  ['hexadecimal string, not ax', ({ cluster }) => cluster.remove('ax')],
  ['hexadecimal string, not 10', ({ cluster }) => cluster.remove(10 as never)],
  ['the permission type must be', ({ auth }) => auth.grantPermission('r', ODD, 'a')],
  ['revision must be', (client) => client.get('a', { revision: null as never })],
  ['revision must be', (client) => client.compact('12' as never)],
  ['the alarm type must be', ({ maintenance }) => maintenance.disarm({ memberId: '1', type: ODD })],
  ['no option limit', (client) => client.delete(ALL, { limit: 1 } as never)],
  ['no field limit', (client) => client.delete({ ...ALL, limit: 1 } as never)],
  ['not both', (client) => client.delete({ ...ALL, to: 'a' } as never)],
  ['`to` must come after `from`', (client) => client.delete({ from: 'a', to: 'a' })],
  ['text or bytes, not null', (client) => client.delete(null as never)],
  ['revision must be a non-negative integer', (client) => client.compact(-1)],
  ['from must be', (client) => client.watch('a', { from: '1e3' as never })],
  ['timeoutMs must be', (client) => client.lock('a', { timeoutMs: Number.NaN })],
  ['cannot be stored as JSON', (client) => client.putJson('a', undefined)],
  ['as { onChange', (client) => client.mirror('a', { onChange: ODD })],
  ['at least one endpoint, for example', (client) => client.setEndpoints([])],
  ['cannot use 1.5', (client) => client.setEndpoints(['unixs://a', ODD])],
  ['syncIntervalMs must be', () => connectWith('a:1', { syncIntervalMs: ODD }, {})],
  ['only username, password', () => connectWith('a:1', { user: '' } as never, {})],
  ['a comparison must be', () => key('a').version(ODD, 1)],
  ['a compared lease must be', () => key('a').lease('=', null as never)],
  ['txn().if() takes conditions', (client) => client.txn().if(ODD)],
  ['txn().do() takes operations', (client) => client.txn().do(ODD)],
  ['txn().else() takes operations', (client) => client.txn().else(ODD)],
  ...(['version', 'createRevision', 'modRevision'] as const).map((name): [string, Use] => [
    `${name} must be an integer`,
    () => key('a')[name]('=', ODD),
  ]),
  ...['limit', 'revision', 'pageSize', 'order', 'sortBy', 'timeoutMs'].map(
    (name): [string, Use] => [`${name} must be`, (client) => client.keys(ALL, { [name]: 'x' })],
  ),
])(
  'the client rejects an invalid argument with "%s" and sends no request',
  async (message, use) => {
    const { client, calls } = scriptedClient();
    await expect(async () => use(client)).rejects.toThrow(message);
    expect(calls).toEqual([]);
  },
);

it.each([
  [errors.compacted, 'continue from its revision'],
  [errors.noSpace, 'client.maintenance.disarm'],
  [errors.requestTooLarge, '--max-request-bytes'],
  [errors.tooManyOps, '--max-txn-ops'],
  [errors.invalidAuthToken, '`username`'],
  [errors.permissionDenied, 'grantPermission'],
  [errors.timeout, '`repeatable: true`'],
])('the client appends a suggested fix to the server error "%s"', async (error, advice) => {
  const { client, next } = scriptedClient();
  const put = outcomeOf(client.put('a', ''));
  await (await next('Put')).end(error);
  expect(String(put.error)).toMatch(
    new RegExp(`^\\w+Error: ${error.message} \\(\\w+ in KV/Put\\)\\. .*${advice}`),
  );
});

it('the client recognizes an etcd error whose message a proxy has prefixed', () => {
  const behind = ({ message }: Error) =>
    new ClientError({ code: 'UNKNOWN', text: `rpc error: ${message}` });
  expect(behind(errors.noSpace).is(errors.noSpace)).toBe(true);
  expect(behind(errors.noSpace).message).toContain('defragment');
  expect(behind(errors.emptyKey).message).toMatch(/\(UNKNOWN\)$/);
});

it('the client converts keys to text and back, whether or not they are UTF-8', () => {
  const text = 'aé€💀\udcff\udced\udca0\udc80z';
  expect(Buffer.from(keyOf(text), 'latin1').toString('hex')).toBe('61c3a9e282acf09f9280ffeda0807a');
  expect(keyTextOf(keyOf(text))).toBe(text);
});

it('a paginated range applies one explicit timeout to all its pages together', async () => {
  const { client, next, wait } = scriptedClient();
  await wait(10);
  const keys = outcomeOf(client.keys(ALL, { timeoutMs: 100 }));
  await (await next('Range', 60)).reply({ kvs: [pair('a', 2)], more: true });
  expect(await next('Range', 39)).toMatchObject({
    requests: [{ key: 'a\0', revision: 5 }],
    isCancelled: false,
  });
  await wait(1);
  expect(String(keys.error)).toContain('A larger `timeoutMs`');
});

describe('a namespace', () => {
  const leader = (prefix: string) => ({
    leader: { name: `${prefix}e`, key: `${prefix}e/1`, rev: 2, lease: 1n },
  });
  const name = (prefix: string) => ({ name: `${prefix}e` });
  const lockKey = (prefix: string) => ({ key: `${prefix}e/1` });
  const stored = (prefix: string) => Buffer.from(pair(`${prefix}a`, 2));
  const nothing = () => ({});
  const nested = (prefix: string) => ({
    failure: [
      { request: null },
      {
        request: {
          case: 'requestTxn',
          value: {
            compare: [lockKey(prefix)],
            success: [op.delete({ prefix: `${prefix}a` }).request],
          },
        },
      },
    ],
  });
  const results = (prefix: string) => ({
    responses: [
      { response: null },
      result('Txn', {
        succeeded: true,
        responses: [
          listed(stored(prefix)),
          result('DeleteRange', { deleted: 1, prevKvs: [stored(prefix)] }),
        ],
      }),
    ],
  });

  it.each([
    ['lock', name, lockKey],
    ['unlock', lockKey, nothing],
    ['campaign', name, leader],
    ['proclaim', leader, nothing],
    ['resign', leader, nothing],
    ['leader', name, (prefix: string) => ({ kv: stored(prefix) })],
    ['txn', nested, results],
    [
      'leaseTimeToLive',
      () => ({ id: 7n }),
      (prefix: string) => ({ keys: prefix === '' ? ['a'] : ['other/n/', 'n/a'] }),
    ],
  ] as const)(
    'adds its prefix to %s, and shows only its own keys',
    async (method, request, response) => {
      const { connection, calls, wait } = scriptedClient();
      const rpc = rpcOf(prefixed(connection, keyFromText('n/')) as Streamer);
      const called = rpc[method](request('') as never);
      await wait(0);
      await calls[0]?.reply(response('n/'));
      expect([calls[0]?.requests, await called]).toMatchObject([[request('n/')], response('')]);
    },
  );

  it('limits an open-ended range stream to its prefix, and propagates watch errors', async () => {
    const { client, connection, next } = scriptedClient();
    const method = new Prefix(keyFromText('n/')).method(streamMethods.rangeStream);
    const called = connection.call(method, { rangeEnd: keyFromText('\0') });
    const call = await next('RangeStream');
    await call.reply({ rangeResponse: listed(stored('n/')).response.value });
    expect([call.requests, await called]).toMatchObject([
      [{ key: 'n/', rangeEnd: 'n0' }],
      { rangeResponse: { kvs: [stored('')] } },
    ]);
    const watcher = client.namespace('n/').watch('');
    const watch = await next('Watch');
    await watch.end(errors.permissionDenied);
    expect(watch.requests).toMatchObject([{ key: 'n/\0', rangeEnd: '' }]);
    await expect(watcher.ready()).rejects.toThrow('permission denied');
  });
});

describe('an STM', () => {
  it('reads at one revision, and commits only if no key that it reads or writes has changed since', async () => {
    const { client, next } = scriptedClient();
    const done = client.stm(async (stm) => {
      const values = await Promise.all([...'abca'].map((name) => stm.get(name)));
      stm.delete('a');
      stm.put('z', '', { lease: 7n });
      return { values: [...values, await stm.get('a')], stm };
    });
    await (await next('Range')).reply({ kvs: [pair('a', 3)] });
    for (const name of 'bc') {
      const read = await next('Range');
      expect(read.requests).toMatchObject([{ key: name, revision: 5 }]);
      await read.reply(at(9));
    }
    const commit = await next('Txn');
    const is = (name: string, sign: '=' | '<', revision: number) =>
      key(name).modRevision(sign, revision);
    expect(commit.requests).toMatchObject([
      {
        compare: [is('a', '=', 3), is('b', '=', 0), is('c', '=', 0), is('z', '<', 6)],
        success: [op.delete('a').request, { request: { value: { key: 'z', lease: 7n } } }],
      },
    ]);
    await commit.reply({ succeeded: true });
    const { values, stm } = await done;
    expect(values).toEqual(['v', null, null, 'v', null]);
    expect(() => stm.put('late', '')).toThrow('the transaction has finished');
  });

  it('starts over after a compaction, and commits nothing if it only reads', async () => {
    const { client, next } = scriptedClient();
    const done = outcomeOf(client.stm((stm) => stm.get('a'), { endpoint: 'b:1' }));
    await (await next('Range')).end(errors.compacted);
    const read = await next('Range', 1);
    await read.reply();
    expect([read.url, done.value]).toEqual(['b:1', null]);
  });

  it('backs off after each conflict, until its timeout', async () => {
    const { client, runtime, next } = scriptedClient();
    runtime.random.below = (bound) => bound;
    const done = outcomeOf(client.stm((stm) => stm.put('a', ''), { timeoutMs: 14 }));
    for (const ms of [0, 2, 4]) {
      const commit = await next('Txn', ms);
      expect(commit.requests).toMatchObject([{ compare: [] }]);
      await commit.reply({ succeeded: false });
    }
    expect(done.error).toMatchObject({
      code: 'DEADLINE_EXCEEDED',
      isOutcomeUnknown: false,
      text: 'the transaction conflicted 3 times and was not applied',
    });
  });
});
