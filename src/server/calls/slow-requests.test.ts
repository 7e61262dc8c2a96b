import { beforeEach, expect, it } from 'vitest';
import { recordedLog } from '../../../test/support/fake-cluster.ts';
import { LoneReplica } from '../../../test/support/lone-replica.ts';
import { errors } from '../../base/errors.ts';
import { keyFromText, type LeaseId } from '../../base/types.ts';
import { op } from '../../client/kv/txn.ts';
import { methodOf } from '../../client/rpc.ts';
import { encodeRangeResponse } from '../../codec/gen/etcdserverpb.ts';
import { KV } from '../../codec/gen/methods.ts';
import { encodeInPieces } from '../../codec/wire.ts';
import { readOptions } from '../../mvcc/range.ts';
import { LOCAL_CALLER } from './access.ts';
import type { UnaryMethod } from './rpc.ts';
import { appliedErrorText, RequestStats, SlowRequests } from './slow-requests.ts';

let lone: LoneReplica;
let lines: Record<string, unknown>[];
let slow: SlowRequests;
let counted: number;

beforeEach(async () => {
  const recorded = recordedLog();
  lines = recorded.lines;
  counted = 0;
  slow = new SlowRequests(recorded.log, 100, () => counted++);
  lone = await LoneReplica.start({
    observer: {
      entryApplied: (applied, seconds, entry) => slow.applied(applied, entry, seconds),
    },
  });
  lines.length = 0;
  counted = 0;
});

it('a request that is slow to apply is logged and counted', async () => {
  await lone.whileRunning(lone.put('a', 'hello'));
  expect(lines).toEqual([]);
  lone.clock.msPerLook = 100;
  await lone.whileRunning(lone.put('a', 'hello'));
  expect(lines).toEqual([]);
  lone.clock.msPerLook = 101.5;
  await lone.whileRunning(lone.put('a', 'hello'));
  expect(counted).toBe(1);
  expect(lines).toEqual([
    {
      level: 'warn',
      msg: 'apply request took too long',
      took: '101.5ms',
      'expected-duration': '100ms',
      prefix: '',
      request: expect.stringMatching(/^header:<ID:\d+> put:<key:"a" value_size:5 >$/),
      response: 'size:4',
    },
  ]);
});

it('a request that fails to apply is logged even if it was fast', async () => {
  const put = lone.whileRunning(lone.put('a', 'v', 5n as LeaseId));
  await expect(put).rejects.toBe(errors.leaseNotFound);
  const late = { revision: 1, physical: false };
  await lone.whileRunning(lone.put('a'));
  await lone.whileRunning(lone.replica.propose('compaction', late));
  // As in etcd, an already compacted revision is not logged as a failure.
  const again = lone.whileRunning(lone.replica.propose('compaction', late));
  await expect(again).rejects.toBe(errors.compacted);
  expect(counted).toBe(0);
  expect(lines).toMatchObject([
    { msg: 'failed to apply request', response: '', error: 'lease not found' },
  ]);
});

it('a slow read is logged', async () => {
  await lone.whileRunning(lone.put('a', 'hello'));
  const request = { ...readOptions(keyFromText('a')), serializable: true };
  const found = lone.replica.view().store.range(request);
  slow.rangeRead(request, found, 100);
  expect(lines).toEqual([]);
  slow.rangeRead(request, found, 150);
  slow.rangeRead(request, errors.futureRev, 150);
  const range = { request: { case: 'requestRange', value: request } } as never;
  const txn = { compare: [], success: [range], failure: [] };
  slow.txnRead(txn, { revision: 2, succeeded: true, responses: [] }, 150);
  expect(counted).toBe(3);
  const told = lines.map(({ prefix, request: asked, response, error }) => {
    return [prefix, asked, response, error];
  });
  expect(told).toEqual([
    ['read-only range ', 'key:"a" serializable:true', 'range_response_count:1 size:24', undefined],
    [
      'read-only range ',
      'key:"a" serializable:true',
      '',
      'mvcc: required revision is a future revision',
    ],
    [
      'read-only txn ',
      'compare:<> success:<request_range:{key:"a" serializable:true}> failure:<>',
      'responses:<> size:6',
      undefined,
    ],
  ]);
});

it.each<[string, unknown, string]>([
  ['deleteRange', { revision: 2, deleted: 1, prevKvs: [] }, 'size:6'],
  ['txn', { revision: 2, succeeded: true, responses: [] }, 'size:6'],
  ['compaction', { revision: 2 }, 'size:4'],
  ['leaseGrant', { id: 1n, ttlSeconds: 5 }, 'size:6'],
  ['leaseGrant', errors.leaseExist, 'size:0'],
  ['leaseGrant', errors.noSpace, ''],
  ['leaseRevoke', { revision: 2 }, 'size:2'],
  ['leaseRevoke', errors.leaseNotFound, 'size:2'],
  ['leaseRevoke', errors.corrupt, ''],
  ['alarm', { alarms: [{ memberId: 1n, alarm: 1 }] }, 'size:6'],
  ['authStatus', { enabled: true, revision: 3 }, 'size:6'],
  ['authenticate', { token: 'secret' }, 'size:10'],
  ['authUserGet', { roles: ['r'] }, 'size:5'],
  ['authUserList', { names: ['u'] }, 'size:5'],
  ['authRoleList', { names: ['r'] }, 'size:5'],
  ['authRoleGet', { permissions: [] }, 'size:2'],
  ['clusterVersionSet', null, ''],
  ['clusterMemberAttrSet', null, ''],
  ['downgradeInfoSet', null, ''],
  ['v2', null, ''],
])(
  'the log line of a slow %s request shows at most the size of the response, not its content',
  (kind, result, response) => {
    slow.applied({ kind, result } as never, { data: new Uint8Array(0) } as never, 1);
    expect(lines[0]).toMatchObject({ took: '1s', response });
  },
);

it("auth errors are logged under the name of etcd's auth package", () => {
  const names =
    /^(root|user|role|permission|auth(Failed|NotEnabled|OldRevision)|invalidAuth(Token|Mgmt))/;
  const texts = Object.entries(errors)
    .filter(([name]) => names.test(name))
    .map(([, error]) => appliedErrorText(error));
  expect(texts).toEqual(Array(17).fill(expect.stringMatching(/^auth: \w/)));
  expect(appliedErrorText(errors.keyNotFound)).toBe(errors.keyNotFound.message);
});

it('a slow read-only transaction is logged with its result counts or its error', () => {
  const request = { compare: [], success: [], failure: [] };
  const value = { header: null, kvs: [], more: false, count: 0 };
  const range = { response: { case: 'responseRange', value } } as const;
  slow.txnRead(request, errors.compacted, 100);
  slow.txnRead(request, errors.compacted, 101);
  slow.txnRead(request, { revision: 2, succeeded: true, responses: [range, range] }, 101);
  expect(lines).toMatchObject([
    { response: '', error: 'mvcc: required revision has been compacted' },
    { response: 'responses:<range_response_count:0 range_response_count:0> size:14' },
  ]);
});

const TXN = {
  success: [op.put('a', 'secret').request],
  failure: [...'ab'].map((key) => op.get(key).request),
};

// Each response is in hexadecimal, and begins with an empty header.
it.each([
  ['Range', { key: 'a' }, '0a002007', [0, 3, 7, 4], /^key:"a"/],
  ['Range', { key: 'a' }, null, [0, 3, 0, 0], /^key:"a"/],
  ['Put', { key: 'a', value: Buffer.from('secret') }, '0a00', [1, 11, 0, 2], /value_size:6/],
  ['DeleteRange', { key: 'a' }, '0a001005', [0, 3, 5, 4], /^key:"a"/],
  ['Txn', TXN, '0a001001', [1, 13, 0, 4], /value_size:6/],
  ['Txn', TXN, '0a00', [2, 10, 0, 2], /value_size:6/],
  ['Txn', TXN, null, [0, 0, 0, 0], /^$/],
  ['Compact', {}, '0a00', [-1, -1, -1, -1], /^$/],
] as const)(
  'the statistics of a %s request are logged if it is slow or the log level is debug',
  (name, fields, hex, numbers, content) => {
    const recorded = recordedLog();
    const call = {
      method: KV[name] as unknown as UnaryMethod,
      request: methodOf(KV[name]).encode(fields as never),
      response: hex === null ? null : Buffer.from(hex, 'hex'),
    };
    const warning = { warn: recorded.log.warn.bind(recorded.log), enabled: () => false };
    const stats = new RequestStats(warning as never, 300, () => 5000);
    for (const ms of [300, 2000])
      stats.answered({ ...call, ms, caller: { ...LOCAL_CALLER, address: 'host:1' } });
    new RequestStats(recorded.log, 300, () => 0).answered({ ...call, ms: 0, caller: LOCAL_CALLER });
    expect(recorded.lines).toMatchObject([
      {
        level: 'warn',
        msg: 'request stats',
        remote: 'host:1',
        'start time': expect.stringContaining(':03.000'),
        'time spent': '2s',
        'request count': numbers[0],
        'request size': numbers[1],
        'response count': numbers[2],
        'response size': numbers[3],
        'request content': expect.stringMatching(content),
      },
      { level: 'debug', remote: '' },
    ]);
  },
);

it.each([
  ['one long value', [5000]],
  ['a short value after a long one', [5000, 10]],
  ['many long values', Array(100).fill(5000)],
  ['many short values', Array(1000).fill(500)],
])('the statistics of a range with %s have its count', (_, sizes) => {
  const recorded = recordedLog();
  const kvs = sizes.map((size) => Buffer.alloc(size, 0x20));
  const range = { header: null, kvs: kvs as never, more: true, count: 1234 };
  new RequestStats(recorded.log, 300, () => 5000).answered({
    method: KV.Range as unknown as UnaryMethod,
    request: methodOf(KV.Range).encode({ key: 'a' } as never),
    response: encodeInPieces(encodeRangeResponse, range),
    ms: 2000,
    caller: LOCAL_CALLER,
  });
  expect(recorded.lines).toMatchObject([{ 'response count': 1234 }]);
});
