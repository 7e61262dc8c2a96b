// Entries that are applied to a state machine directly: their costs, counters, steps and side effects.

import { describe, expect, it } from 'vitest';
import { authOptions } from '../../../test/support/auth.ts';
import { HandClock } from '../../../test/support/hand-clock.ts';
import { changeEntry, type Payload, removalOf } from '../../../test/support/log-tail.ts';
import { MemoryRows } from '../../../test/support/memory-rows.ts';
import { putRequest } from '../../../test/support/put-request.ts';
import { ANONYMOUS_IDENTITY } from '../../auth/identity.ts';
import { buckets, clusterVersionRow, metaRows, rowKey } from '../../base/buckets.ts';
import { errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { Row } from '../../base/ports.ts';
import { finish, type Steps } from '../../base/steps.ts';
import {
  EMPTY_BYTES,
  EMPTY_KEY,
  keyFromText as k,
  type LeaseId,
  type MemberId,
  NO_LEASE,
} from '../../base/types.ts';
import { Type } from '../../codec/gen/authpb.ts';
import {
  AlarmAction,
  AlarmType,
  type Compare,
  CompareResult,
  CompareTarget,
  encodeInternalRaftRequest,
  type RequestOp,
} from '../../codec/gen/etcdserverpb.ts';
import { encodeConfChange, encodeConfChangeV2 } from '../../codec/raftpb.ts';
import { encodeSnapFile, snapFile } from '../../codec/snappb.ts';
import { decodeV2Request, EMPTY_V2_REQUEST, encodeV2Request } from '../../codec/v2-request.ts';
import { encode } from '../../codec/wire.ts';
import { configFromOptions } from '../../config/options.ts';
import { readOptions } from '../../mvcc/range.ts';
import { MemoryDisk } from '../../platform/memory-disk.ts';
import { EMPTY_CONF_STATE } from '../../raft/membership.ts';
import type { Entry, SnapshotMetadata } from '../../raft/messages.ts';
import { MemoryEngine } from '../../storage/memory-engine.ts';
import { RowTable } from '../../storage/rows.ts';
import { completeImport } from '../bootstrap/from-etcd.ts';
import { checkCommand, checkLeasesOf } from './auth-apply.ts';
import {
  type Command,
  type CommandOf,
  commandOf,
  decodeCommand,
  encodeJointChange,
  encodeV2Attributes,
  encodeV2ClusterVersion,
  entryProblem,
  jointChangeOf,
  storesV2Data,
} from './entry.ts';
import { CHANGES, comparesContent, footprintOf } from './footprint.ts';
import { type Member, Members, membershipStoreJson } from './members.ts';
import { ambiguousEntry } from './older-rules.ts';
import { loadBucket, openState } from './open-state.ts';
import { positionRows, storedPosition } from './position.ts';
import { flushState, replay } from './replay.ts';
import { readTxn } from './txn.ts';
import type { V2Backend } from './v2-port.ts';

const LEASE = 7n as LeaseId;
const [A, B, C] = [0xan, 0xbn, 0xcn] as [MemberId, MemberId, MemberId];
const { config } = configFromOptions({ name: 'one', dataDir: 'data' });

const command = <K extends Command['case']>(kind: K, value: CommandOf<K>) =>
  ({ case: kind, value }) as Command;
const putOf = (key: string, more = {}) => putRequest(key, 'value', NO_LEASE, more);
const deleteOf = (key: string, more = {}) => ({
  key: k(key),
  rangeEnd: EMPTY_KEY,
  prevKv: false,
  ...more,
});
const rangeOf = (key: string, more = {}) => ({
  ...readOptions(k(key)),
  serializable: false,
  ...more,
});
const txnOf = (success: RequestOp[], failure: RequestOp[] = [], compare: Compare[] = []) => ({
  compare,
  success,
  failure,
});
const putOp = (key: string, more = {}): RequestOp => ({
  request: { case: 'requestPut', value: putOf(key, more) },
});
const deleteOp = (key: string, more = {}): RequestOp => ({
  request: { case: 'requestDeleteRange', value: deleteOf(key, more) },
});
const rangeOp = (key: string, more = {}): RequestOp => ({
  request: { case: 'requestRange', value: rangeOf(key, more) },
});
const txnOp = (...args: Parameters<typeof txnOf>): RequestOp => ({
  request: { case: 'requestTxn', value: txnOf(...args) },
});
const NO_OP: RequestOp = { request: null };
const put = (key: string, more = {}) => command('put', putOf(key, more));
const txn = (...args: Parameters<typeof txnOf>) => command('txn', txnOf(...args));
const grant = command('leaseGrant', { id: LEASE, ttl: 60 });
const revoke = command('leaseRevoke', { id: LEASE });
const alarm = (action: number, type: number) =>
  command('alarm', { action, memberId: A, alarm: type });
const compareOf = (more: Partial<Compare> = {}): Compare => ({
  key: k('a'),
  rangeEnd: EMPTY_KEY,
  result: CompareResult.EQUAL,
  target: CompareTarget.VERSION,
  targetUnion: { case: 'version', value: 1 },
  ...more,
});

const normal = (data: Uint8Array): Payload => ({ type: 'normal', data });
function payloadOf(request: Command | null, username = '', authRevision = 0): Payload {
  return normal(
    encode(encodeInternalRaftRequest, {
      id: 0n,
      header: { id: 9n, username, authRevision },
      request,
    }),
  );
}
const v2Request = (method: string, path = '/1/key', value = '') =>
  normal(encodeV2Request({ ...EMPTY_V2_REQUEST, id: 4n, method, path, value }, 'bare'));
const attributes = (memberId: MemberId) =>
  command('clusterMemberAttrSet', {
    memberId,
    memberAttributes: { name: 'name', clientUrls: ['url'] },
  });
const memberOf = (id: MemberId, isLearner = false) => ({
  id,
  name: '',
  peerUrls: [`peer ${id}`],
  clientUrls: [],
  isLearner,
});
const added = (id: MemberId, isLearner = false) =>
  ({
    type: isLearner ? 'add-learner-node' : 'add-node',
    nodeId: id,
    member: memberOf(id, isLearner),
  }) as const;
const CANCELLED: Payload = {
  type: 'conf-change',
  data: encodeConfChange({ id: 0n, type: 'add-node', nodeId: null, context: EMPTY_BYTES }),
};
const entriesOf = (payloads: readonly Payload[], after = 0): Entry[] =>
  payloads.map((payload, i) => ({ ...payload, term: 2, index: after + 1 + i }));

/** A v2 store that only lists what it is told. */
function fakeV2(told: string[]): V2Backend {
  return {
    open: async () => ({
      backlog: { isEmpty: true, allow() {}, step() {} },
      hasData: false,
      missedUpTo: 0,
      *apply({ method }, index) {
        yield;
        told.push(`${method} at ${index}`);
        return { v2: method };
      },
      clusterChanged: (change) => told.push(change),
      inherit: () => told.push('inherited'),
    }),
    restore: async () => void told.push('restored'),
    save: async () => EMPTY_BYTES,
  };
}

async function machine(...commands: Command[]) {
  const engine = new MemoryEngine();
  const rows = await RowTable.open(engine, {});
  const world = { costs: [] as number[], hasSpace: true, v2: [] as string[] };
  const options = {
    config,
    clock: new HandClock(),
    yieldToLoop: async () => {},
    auth: authOptions(),
    v2: fakeV2(world.v2),
    space: (cost: number) => world.costs.push(cost) > 0 && world.hasSpace,
  };
  const state = await openState(options, rows);
  const stepsOf = (what: Command | Payload, user = '') => {
    const payload =
      'case' in what ? payloadOf(what, user, user === '' ? 0 : state.auth.revision) : what;
    return state.apply({ ...payload, term: 2, index: state.appliedIndex + 1 });
  };
  const apply = (what: Command | Payload, user = '') => finish(stepsOf(what, user));
  const run = (what: Command | Payload, user = '') => apply(what, user).result;
  for (const each of commands) run(each);
  const target = { ...options, state, signal: new AbortController().signal };
  const replayed = (...payloads: Payload[]) =>
    replay(target, entriesOf(payloads, state.appliedIndex));
  return { engine, rows, options, world, state, target, stepsOf, apply, run, replayed };
}

/** Auth is on, and the user `w` may write, but not read, the keys from `a` to `c`. */
const WITH_AUTH = [
  ...['root', 'w'].map((name) =>
    command('authUserAdd', { name, password: '', options: null, hashedPassword: 'aGFzaA==' }),
  ),
  ...['root', 'w'].map((name) => command('authRoleAdd', { name })),
  ...['root', 'w'].map((name) => command('authUserGrantRole', { user: name, role: name })),
  command('authRoleGrantPermission', {
    name: 'w',
    perm: { permType: Type.WRITE, key: k('a'), rangeEnd: k('c') },
  }),
  command('authEnable', {}),
];

describe('the quota check', () => {
  it.each([
    ['a put', put('key'), [264]],
    ['a lease', grant, [64]],
    [
      'the more expensive branch of a txn',
      txn([putOp('a')], [putOp('b'), NO_OP, deleteOp('c'), txnOp([putOp('key')])]),
      [526],
    ],
    ['nothing for a delete', command('deleteRange', deleteOf('a')), []],
  ])('is checked against the cost of %s', async (_, each, costs) => {
    expect((await machine(each)).world.costs).toEqual(costs);
  });

  it('lets an invalid put fail with its own error, not noSpace, when the quota is exhausted', async () => {
    const { world, run } = await machine();
    world.hasSpace = false;
    expect([run(put('a', { lease: LEASE })), run(put('a'))]).toEqual([
      errors.leaseNotFound,
      errors.noSpace,
    ]);
  });
});

describe('the operation counters', () => {
  it.each<[string, Command, number[]]>([
    ['a put', put('key'), [1, 0, 0, 0, 8]],
    ['a put with prevKv', put('a', { prevKv: true }), [1, 0, 1, 1, 6]],
    [
      'a put that keeps the value',
      put('a', { ignoreValue: true, value: EMPTY_BYTES }),
      [1, 0, 1, 1, 6],
    ],
    ['a delete', command('deleteRange', deleteOf('a')), [0, 1, 0, 0, 0]],
    [
      'a delete with prevKv',
      command('deleteRange', deleteOf('a', { prevKv: true })),
      [0, 1, 1, 1, 0],
    ],
    ['a revocation', revoke, [0, 2, 0, 1, 0]],
    ['a txn with one compare and one put', txn([putOp('a')], [], [compareOf()]), [1, 0, 1, 0, 6]],
    [
      'a txn with two of each',
      txn([putOp('a'), deleteOp('b')], [], [compareOf(), compareOf()]),
      [1, 1, 2, 2, 6],
    ],
    ['a txn that reads', txn([rangeOp('a'), putOp('a', { prevKv: true })]), [1, 0, 3, 1, 6]],
  ])('count %s as etcd does', async (_, each, [puts, deletes, ranges, txns, putBytes]) => {
    const { state, run } = await machine(
      grant,
      put('a', { lease: LEASE }),
      put('b', { lease: LEASE }),
    );
    const { counts } = state;
    expect(counts).toEqual({ puts: 2, deletes: 0, ranges: 0, txns: 0, putBytes: 12 });
    run(each);
    expect({ ...counts, puts: counts.puts - 2, putBytes: counts.putBytes - 12 }).toEqual({
      puts,
      deletes,
      ranges,
      txns,
      putBytes,
    });
  });
});

describe('a long command', () => {
  const yieldsOf = (steps: Steps<unknown>) => [...steps].length;

  it.each([
    [49, 0],
    [50, 1],
    [100, 2],
  ])('with %d compares or operations yields to the event loop %d times', async (count, yields) => {
    const { stepsOf } = await machine(put('a'));
    expect(yieldsOf(stepsOf(txn([], [], Array(count).fill(compareOf()))))).toBe(yields);
    expect(yieldsOf(stepsOf(txn(Array(count).fill(NO_OP))))).toBe(yields);
  });

  it('that revokes a lease deletes its keys in key order, and yields between steps', async () => {
    const keys = Array.from({ length: limits.stepKeysMax }, (_, i) => `${1999 - i}`);
    const { state, stepsOf } = await machine(
      grant,
      txn(keys.map((key) => putOp(key, { lease: LEASE }))),
    );
    const published: string[] = [];
    state.hub.publish = (_, events) => void published.push(...events.map(({ key }) => key));
    const deletesAtYields = Array.from(stepsOf(revoke), () => state.counts.deletes);
    expect(deletesAtYields.filter((count) => count > 0)).toEqual([limits.stepKeysMax]);
    expect(published).toEqual(keys.toReversed());
  });
});

describe('a txn', () => {
  it.each<[string, Partial<Compare>, boolean]>([
    [
      'the version with an operand of another kind, as 0',
      { targetUnion: { case: 'modRevision', value: 1 } },
      false,
    ],
    ['a missing version with no operand', { key: k('x'), targetUnion: null }, true],
    [
      'a missing lease with a lease',
      { key: k('x'), target: CompareTarget.LEASE, targetUnion: { case: 'lease', value: LEASE } },
      false,
    ],
    [
      'a missing version with a lease, as 0',
      { key: k('x'), targetUnion: { case: 'lease', value: LEASE } },
      true,
    ],
    ['no lease with an operand of another kind', { target: CompareTarget.LEASE }, true],
    ['no lease with no operand', { target: CompareTarget.LEASE, targetUnion: null }, true],
    [
      'a value with no operand, as empty',
      { target: CompareTarget.VALUE, result: CompareResult.GREATER, targetUnion: null },
      true,
    ],
    [
      'a value with an operand of another kind',
      { target: CompareTarget.VALUE, result: CompareResult.GREATER },
      true,
    ],
    [
      'the creation',
      { target: CompareTarget.CREATE, targetUnion: { case: 'createRevision', value: 2 } },
      true,
    ],
    [
      'the modification',
      { target: CompareTarget.MOD, targetUnion: { case: 'modRevision', value: 2 } },
      true,
    ],
    ['equal versions by <', { result: CompareResult.LESS }, false],
    ['equal versions by >', { result: CompareResult.GREATER }, false],
    ['equal versions by !=', { result: CompareResult.NOT_EQUAL }, false],
    ['an unknown target, as equal', { target: 9 }, true],
    ['by an unknown operator', { result: 9, key: k('x') }, true],
  ])('evaluates a compare of %s', async (_, more, succeeded) => {
    const { run } = await machine(put('a'));
    expect(run(txn([], [], [compareOf(more)]))).toMatchObject({ succeeded });
  });

  it('that is read-only runs without a log entry, and fails for a compacted or future revision', async () => {
    const { state, run } = await machine(put('a'), put('a'));
    run(command('compaction', { revision: 2, physical: false }));
    const read = (...ops: RequestOp[]) => finish(readTxn(txnOf([], ops, [compareOf()]), state));
    const header = { clusterId: 0n, memberId: 0n, revision: 3, raftTerm: 0 };
    const found = { response: { case: 'responseRange', value: { header, count: 1, more: false } } };
    expect(read(rangeOp('a', { revision: 2 }), rangeOp('a', { revision: 3 }), NO_OP)).toMatchObject(
      {
        revision: 3,
        succeeded: false,
        responses: [found, found, { response: null }],
      },
    );
    expect(state.counts).toMatchObject({ ranges: 3, txns: 1 });
    expect([1, 4].map((revision) => read(rangeOp('a', { revision })))).toEqual([
      errors.compacted,
      errors.futureRev,
    ]);
  });

  it('has the compares and operations of all its branches listed by footprintOf()', () => {
    const none = { compares: [], puts: [], deletes: [], ranges: [] };
    const nested = txnOp([deleteOp('b'), NO_OP], [rangeOp('c')], [compareOf({ key: k('d') })]);
    expect(footprintOf(txn([putOp('a')], [nested], [compareOf()]))).toEqual({
      compares: [compareOf(), compareOf({ key: k('d') })],
      puts: [putOf('a')],
      deletes: [deleteOf('b')],
      ranges: [rangeOf('c')],
    });
    expect(footprintOf(put('a'))).toEqual({ ...none, puts: [putOf('a')] });
    expect(footprintOf(command('deleteRange', deleteOf('a')))).toEqual({
      ...none,
      deletes: [deleteOf('a')],
    });
    expect(footprintOf(grant)).toEqual(none);
    const byContent = Object.values(CompareTarget).filter((target) =>
      comparesContent(compareOf({ target })),
    );
    expect(byContent).toEqual([CompareTarget.VALUE, CompareTarget.LEASE]);
  });
});

describe('alarms', () => {
  const NOSPACE = { memberId: A, alarm: AlarmType.NOSPACE };

  it('are stored once, and deleted from the backend when they are deactivated', async () => {
    const { state, rows, options, run } = await machine(
      alarm(AlarmAction.ACTIVATE, AlarmType.NOSPACE),
    );
    await flushState(state);
    expect([run(alarm(AlarmAction.ACTIVATE, AlarmType.NOSPACE)), rows.stagedRows]).toEqual([
      { alarms: [NOSPACE] },
      0,
    ]);
    const others = [
      alarm(AlarmAction.ACTIVATE, AlarmType.NONE),
      alarm(AlarmAction.DEACTIVATE, AlarmType.CORRUPT),
      alarm(AlarmAction.GET, AlarmType.CORRUPT),
      alarm(9, AlarmType.NOSPACE),
    ];
    expect(others.map((each) => run(each))).toEqual(others.map(() => ({ alarms: [] })));
    const stored = async () => (await openState(options, rows)).alarms.list();
    expect(await stored()).toEqual([NOSPACE]);
    expect(run(alarm(AlarmAction.DEACTIVATE, AlarmType.NOSPACE))).toEqual({ alarms: [NOSPACE] });
    expect(await stored()).toEqual([]);
  });
});

it('the CHANGES table maps each command to the part of the state that it modifies', () => {
  const kindsOf = (part: string | null) =>
    Object.entries(CHANGES).flatMap(([kind, changes]) => (changes === part ? [kind] : []));
  expect(['key', 'compaction', 'lease', 'ttl', 'alarm', 'member', 'version'].map(kindsOf)).toEqual([
    ['put', 'deleteRange', 'txn'],
    ['compaction'],
    ['leaseGrant', 'leaseRevoke'],
    ['leaseCheckpoint'],
    ['alarm'],
    ['clusterMemberAttrSet'],
    ['clusterVersionSet', 'downgradeInfoSet'],
  ]);
  const writesAuth = (kind: string) => /^auth[A-Z]/.test(kind) && !/(Status|Get|List)$/.test(kind);
  expect(kindsOf('auth')).toEqual(Object.keys(CHANGES).filter(writesAuth));
});

it('a lease checkpoint sets the remaining TTL of each lease that exists', async () => {
  const checkpoints = [9n as LeaseId, LEASE].map((id) => ({ id, remainingTtl: 5 }));
  const { state, run } = await machine(grant);
  expect([
    run(command('leaseCheckpoint', { checkpoints })),
    state.lessor.get(LEASE)?.remainingTtl,
  ]).toEqual([null, 5]);
});

describe('with auth enabled,', () => {
  const refusedTo = async (user: string, each: Command) => {
    const { state } = await machine(grant, put('z', { lease: LEASE }), ...WITH_AUTH);
    const who = { user, revision: state.auth.revision };
    return checkCommand(each, who, state) ?? finish(checkLeasesOf(each, who, state));
  };

  it('a non-root user is denied user and role management, but no other non-KV command', async () => {
    const { state } = await machine(...WITH_AUTH);
    const who = { user: 'w', revision: state.auth.revision };
    const kinds = Object.keys(CHANGES).filter((kind) => !/^(put|deleteRange|txn)$/.test(kind));
    for (const kind of kinds) {
      const isAdmin = /^auth(Enable|Disable|User|Role)/.test(kind);
      const each = { case: kind, value: { id: LEASE, name: 'root', role: 'root' } } as Command;
      expect(checkCommand(each, who, state), kind).toBe(isAdmin ? errors.permissionDenied : null);
    }
  });

  it.each([
    ['its own user', command('authUserGet', { name: 'w' }), true],
    ['its own role', command('authRoleGet', { role: 'w' }), true],
    ['a delete in a txn', txn([deleteOp('a'), NO_OP]), true],
    ['a delete of other keys in a txn', txn([], [txnOp([deleteOp('z')])]), false],
    ['a delete with prevKv', command('deleteRange', deleteOf('a', { prevKv: true })), false],
    ['a lease with other keys', put('a', { lease: LEASE }), false],
    ['that lease in a txn', txn([], [txnOp([putOp('a', { lease: LEASE })])]), false],
    ['its revocation', revoke, false],
  ])(
    "a write-only user's request for %s gets allowed=%s, and root is always allowed",
    async (_, each, isAllowed) => {
      expect(await refusedTo('w', each)).toBe(isAllowed ? null : errors.permissionDenied);
      expect(await refusedTo('root', each)).toBeNull();
    },
  );

  it('auth commands return their status, lists, permissions or not-found errors', async () => {
    const { state, run } = await machine(...WITH_AUTH);
    const results: [Command, unknown][] = [
      [command('authStatus', {}), { enabled: true, revision: state.auth.revision }],
      [command('authUserList', {}), { names: ['root', 'w'] }],
      [command('authRoleList', {}), { names: ['root', 'w'] }],
      [command('authUserGet', { name: 'w' }), { roles: ['w'] }],
      [
        command('authRoleGet', { role: 'root' }),
        { permissions: [{ permType: Type.READWRITE, key: '', rangeEnd: '\0' }] },
      ],
      [
        command('authRoleGet', { role: 'w' }),
        { permissions: [{ permType: Type.WRITE, key: 'a', rangeEnd: 'c' }] },
      ],
      [command('authRoleRevokePermission', { role: 'w', key: k('a'), rangeEnd: k('c') }), null],
      [command('authUserRevokeRole', { name: 'w', role: 'w' }), null],
      [
        command('authUserChangePassword', { name: 'w', password: '', hashedPassword: 'aGFzaA==' }),
        null,
      ],
      [command('authRoleDelete', { role: 'w' }), null],
      [command('authUserDelete', { name: 'w' }), null],
      [command('authRoleGet', { role: 'w' }), errors.roleNotFound],
      [command('authUserGet', { name: 'w' }), errors.userNotFound],
      [command('authDisable', {}), null],
    ];
    for (const [each, result] of results) expect(run(each, 'root'), each.case).toEqual(result);
  });
});

describe('the state machine', () => {
  it('stores a storage version only at cluster version 3.6 or later', async () => {
    const { rows, state, run } = await machine();
    const stored = ['3.5.0', '3.6.0', '3.5.0'].map((ver) => {
      run(command('clusterVersionSet', { ver }));
      return [
        state.clusterVersion,
        ...[clusterVersionRow, metaRows.storageVersion].map((key) => rows.get(key)?.toString()),
      ];
    });
    expect(stored).toEqual([
      ['3.5.0', '3.5.0', undefined],
      ['3.6.0', '3.6.0', '3.6.0'],
      ['3.5.0', '3.5.0', undefined],
    ]);
    expect(() => run(command('clusterVersionSet', { ver: '9.0.0' }))).toThrow('invalid downgrade');
  });

  it('stores the target version of a downgrade only while the downgrade is enabled', async () => {
    const { rows, state, options, run } = await machine();
    for (const [enabled, targetVersion] of [
      [true, '3.6.0'],
      [false, ''],
    ] as const) {
      expect(run(command('downgradeInfoSet', { enabled, ver: '3.6.0' }))).toBeNull();
      for (const each of [state, await openState(options, rows)])
        expect(each.downgradeInfo).toEqual({ enabled, targetVersion });
    }
  });

  it('updates the v2 store only for cluster changes that take effect, and reports the kind of each entry', async () => {
    const { world, state, options, rows, apply } = await machine();
    const applied = [
      changeEntry(added(A)),
      changeEntry(added(A)),
      CANCELLED,
      { type: 'conf-change-v2', data: encodeJointChange(5n, [added(B), added(A)]) } as const,
      attributes(A),
      attributes(B),
      command('clusterMemberAttrSet', { memberId: A, memberAttributes: null }),
      normal(encodeV2ClusterVersion(6n, '3.5.0')),
      v2Request('PUT'),
      normal(EMPTY_BYTES),
      command('range', rangeOf('a')),
      command('downgradeVersionTest', { ver: '3.6.0' }),
    ].map((each) => apply(each));
    expect(
      applied.map(({ kind, requestId, result, confChange }) => [
        kind,
        requestId,
        result,
        confChange !== null,
      ]),
    ).toEqual([
      ['confChange', 1n, null, true],
      ['confChange', 1n, errors.memberExist, false],
      ['confChange', 0n, null, true],
      ['confChange', 5n, errors.memberExist, false],
      ...Array(3).fill(['clusterMemberAttrSet', 9n, null, false]),
      ['clusterVersionSet', 6n, null, false],
      ['v2', 4n, { v2: 'PUT' }, false],
      ['noop', null, null, false],
      ['range', 9n, null, false],
      ['downgradeVersionTest', 9n, null, false],
    ]);
    (await openState(options, rows, null, state)).inherit(state);
    expect(world.v2).toEqual(['add-node', 'attributes', 'version', 'PUT at 9', 'inherited']);
    expect(state.members.list()).toMatchObject([{ id: A, name: 'name' }]);
  });

  it('lists voters removed by a joint change as leaving until the first conf change after joint consensus ends', async () => {
    const { state, replayed } = await machine();
    const removed = (nodeId: MemberId) => ({ type: 'remove-node', nodeId, member: null }) as const;
    const empty = { type: 'conf-change-v2', data: EMPTY_BYTES } as const;
    await replayed(...[added(A), added(B), added(C, true)].map(changeEntry));
    const leaving = [];
    for (const payload of [
      { ...empty, data: encodeJointChange(1n, [removed(B), removed(C)]) },
      empty,
      empty,
    ]) {
      await replayed(payload);
      leaving.push(state.leaving.list.map(({ id }) => id));
    }
    expect(leaving).toEqual([[B], [B], []]);
  });
});

describe('a log entry', () => {
  const ATTRIBUTES = '/0/members/a/attributes';

  it('is not applied if it lacks a header or a request', async () => {
    const headless = encode(encodeInternalRaftRequest, { id: 0n, header: null, request: grant });
    for (const payload of [normal(headless), payloadOf(null)]) {
      const { apply } = await machine();
      expect(() => apply(payload)).toThrow('an entry holds a header and a request');
    }
  });

  it.each([
    [payloadOf(null), 'an entry holds no request'],
    [
      normal(encode(encodeInternalRaftRequest, { id: 0n, header: null, request: grant })),
      'an entry holds no request',
    ],
    [v2Request('PUT', '/0/version', 'x'), 'invalid cluster version'],
    [
      v2Request('PUT', ATTRIBUTES, 'null'),
      'an entry cannot be read: v2 request: member attributes must be an object',
    ],
    [
      v2Request('PUT', ATTRIBUTES, '{'),
      'an entry cannot be read: v2 request: attributes of a member are not JSON',
    ],
    [
      {
        type: 'conf-change-v2',
        data: encodeConfChangeV2({
          transition: 'auto',
          changes: [{ type: 'remove-node', nodeId: A }],
          context: Buffer.from('{"requestId":"1","members":[]}'),
        }),
      } as const,
      'an entry cannot be read: one member per change',
    ],
    [v2Request('PUT'), null],
  ])('gets a reason from entryProblem() only if it is invalid (case %#)', (payload, problem) => {
    expect(entryProblem({ ...payload, term: 2, index: 1 })).toBe(problem);
  });

  it('is decoded into a command with its user, or into a v2 request', () => {
    const who = ANONYMOUS_IDENTITY;
    expect(decodeCommand(payloadOf(grant, 'w', 3).data)).toEqual({
      command: grant,
      who: { user: 'w', revision: 3 },
      v2: null,
    });
    expect(decodeCommand(EMPTY_BYTES)).toEqual({ command: null, who, v2: null });
    expect(decodeCommand(v2Request('POST').data)).toMatchObject({
      command: null,
      who,
      v2: { method: 'POST' },
    });
    const version = command('clusterVersionSet', { ver: '3.5.0' });
    expect(decodeCommand(v2Request('PUT', '/0/version', '3.5.0').data)).toEqual({
      command: version,
      who,
      v2: null,
    });
    const methods = ['PUT', 'POST', 'DELETE', 'SYNC'];
    expect(methods.filter((method) => storesV2Data({ ...EMPTY_V2_REQUEST, method }))).toEqual([
      'PUT',
      'POST',
    ]);
  });

  it('with a v2 request sets member attributes only at the exact attributes path, and omits empty attributes', () => {
    const at = (path: string) =>
      commandOf({ id: 0n, method: 'PUT', path, value: '{"other":["x"],"clientURLs":"x"}' });
    expect(at(ATTRIBUTES)?.value).toEqual({
      memberId: A,
      memberAttributes: { name: '', clientUrls: [] },
    });
    expect([at(`/1${ATTRIBUTES}`), at(`${ATTRIBUTES}/x`)]).toEqual([null, null]);
    expect(
      decodeV2Request(encodeV2Attributes(1n, { memberId: A, memberAttributes: null })).value,
    ).toBe('{}');
  });

  it('with a joint change decodes a member removal with an empty context', () => {
    const context = Buffer.from('{"requestId":"1","members":[null]}');
    const { changes } = jointChangeOf({
      transition: 'auto',
      changes: [{ type: 'remove-node', nodeId: A }],
      context,
    });
    expect(changes[0]?.context).toEqual(EMPTY_BYTES);
  });
});

describe('loading the state machine', () => {
  it('reads a bucket a page at a time', async () => {
    const rows = new MemoryRows();
    for (let i = 0; i <= limits.scanPageRowsMax; i++)
      rows.put(rowKey(buckets.lease, `${10_000 + i}`), EMPTY_BYTES);
    const pages: number[] = [];
    await loadBucket(rows as never, buckets.lease, {
      load: (page: readonly Row[]) => pages.push(page.length),
    });
    expect(pages).toEqual([limits.scanPageRowsMax, 1]);
  });

  it('keeps the previous watchers and counters, and derives the minimum lease TTL from the election timeout', async () => {
    const { state, options, rows } = await machine(grant, put('a', { lease: LEASE }));
    state.lessor.promote(0, 0);
    state.lessor.renew(LEASE, 0);
    await flushState(state);
    const slow = { ...config, heartbeatInterval: 500, electionTimeout: 5000 };
    const next = await openState({ ...options, config: slow }, rows, null, state);
    expect([
      next.hub === state.hub,
      next.counts.puts,
      next.lessor.renewals,
      next.lessor.minTtlSeconds,
    ]).toEqual([true, 1, 1, 8]);
    expect([...(next.lessor.get(LEASE)?.keys ?? [])]).toEqual(['a']);
  });
});

describe('WAL replay', () => {
  const flushedIndex = (engine: MemoryEngine) => storedPosition((key) => engine.get(key)).index;

  it('yields to the event loop after each time slice, and can be aborted in the middle of an entry', async () => {
    const { options, target, state } = await machine();
    const yieldsAt: number[] = [];
    const yieldToLoop = async () => void yieldsAt.push(state.appliedIndex);
    const onApplied = async () => options.clock.stall(1);
    await replay(
      { ...target, onApplied, yieldToLoop },
      entriesOf(Array(2 * limits.turnMsMax).fill(normal(EMPTY_BYTES))),
    );
    expect(yieldsAt).toEqual([limits.turnMsMax, 2 * limits.turnMsMax]);
    const aborted = { ...target, signal: AbortSignal.abort('stopped') };
    await expect(replay(aborted, entriesOf([v2Request('PUT')], state.appliedIndex))).rejects.toBe(
      'stopped',
    );
    expect(state.isApplying).toBe(true);
  });

  it('finishes each compaction, and flushes only when the staged rows or bytes reach their limit', async () => {
    const { engine, state, replayed } = await machine(put('a'), put('a'));
    await replayed(payloadOf(command('compaction', { revision: 3, physical: false })));
    expect([state.store.compactionPending, flushedIndex(engine)]).toEqual([false, 0]);
    await replayed(payloadOf(put('a', { value: Buffer.alloc(limits.stagedBytesFlush) })));
    expect(flushedIndex(engine)).toBe(4);
    for (let i = 0; i < limits.stagedRowsFlush; i++)
      state.rows.put(rowKey(buckets.alarm, `${i}`), EMPTY_BYTES);
    await replayed(normal(EMPTY_BYTES));
    expect(flushedIndex(engine)).toBe(5);
  });
});

describe("converting a data directory of Go's etcd", () => {
  const withPrevKv = txn([putOp('a', { prevKv: true })]);

  async function imported(ver: string, ...commands: Command[]) {
    const made = await machine(
      command('clusterVersionSet', { ver }),
      grant,
      put('z', { lease: LEASE }),
      ...commands,
    );
    await flushState(made.state);
    return made;
  }

  it.each([
    ['a put with prevKv', '3.6.0', 'w', withPrevKv, true],
    [
      'a put with a lease',
      '3.4.0',
      'w',
      txn([], [deleteOp('a'), NO_OP, putOp('b', { lease: LEASE })]),
      true,
    ],
    ['a nested txn', '3.5.0', 'w', txn([txnOp([putOp('z')])]), true],
    ['what etcd 3.7 has refused too', '3.7.0', 'w', withPrevKv, false],
    [
      'what every etcd has refused',
      '3.5.0',
      'w',
      txn([putOp('a', { prevKv: true }), deleteOp('z')]),
      false,
    ],
    ['a put of another key with prevKv', '3.5.0', 'w', txn([putOp('z', { prevKv: true })]), false],
    ['what is still allowed', '3.5.0', 'root', withPrevKv, false],
    ['a txn without a user', '3.5.0', '', withPrevKv, false],
    ['a plain put', '3.5.0', 'w', put('a', { prevKv: true }), false],
  ])(
    'detects whether etcd may have authorized %s differently at cluster version %s',
    async (_, ver, user, each, isAmbiguous) => {
      const { state, options, rows } = await imported(ver, ...WITH_AUTH.slice(0, -1));
      const before = [
        normal(EMPTY_BYTES),
        changeEntry(added(A)),
        payloadOf(command('authEnable', {})),
      ];
      const entries = entriesOf([...before, payloadOf(each, user, 1000)], state.appliedIndex);
      expect(await ambiguousEntry(options, rows, entries)).toBe(
        isAmbiguous ? state.appliedIndex + 4 : null,
      );
    },
  );

  it('detects an entry that etcd may have authorized differently, even if a login precedes it', async () => {
    const { state, options, rows } = await imported('3.5.0', ...WITH_AUTH);
    const login = command('authenticate', { name: 'w', password: '', simpleToken: 'letters' });
    const payloads = [payloadOf(login), payloadOf(withPrevKv, 'w', 1000)];
    const entries = entriesOf(payloads, state.appliedIndex);
    expect(await ambiguousEntry(options, rows, entries)).toBe(state.appliedIndex + 2);
  });

  const EMPTY_LOG = { index: 0, term: 0, confState: EMPTY_CONF_STATE };
  const AT_5 = { ...EMPTY_LOG, index: 5, term: 1 };

  async function complete(
    made: Awaited<ReturnType<typeof machine>>,
    index: number,
    payloads: Payload[],
    snapshot: SnapshotMetadata = EMPTY_LOG,
    inFile: readonly Member[] | null = [memberOf(B)],
  ) {
    const { rows, options } = made;
    await rows.flush(positionRows({ ...EMPTY_LOG, index }));
    const disk = new MemoryDisk();
    await disk.makeDir('data/member/snap');
    if (snapshot.index > 0 && inFile !== null) {
      const data = membershipStoreJson({
        members: inFile,
        removed: new Set([C]),
        clusterVersion: '',
      });
      const file = await disk.open(`data/member/snap/${snapFile(snapshot)}`, 'create');
      file.write(0, encodeSnapFile({ metadata: snapshot, data }));
    }
    const log = { snapshot, entries: entriesOf(payloads, snapshot.index) };
    expect(
      await completeImport(rows, log as never, disk, config, { ...options, backend: options.v2 }),
    ).toBe(index);
    return { position: storedPosition((key) => rows.get(key)), members: await Members.view(rows) };
  }

  it('rebuilds the members and the v2 store from the log, up to the applied index', async () => {
    const made = await machine();
    made.state.members.replace([{ ...memberOf(A, true), name: 'a' }, memberOf(C)], new Set());
    const { position, members } = await complete(made, 9, [
      ...[added(A), added(A), added(B, true)].map(changeEntry),
      CANCELLED,
      ...[attributes(A), attributes(C), command('clusterVersionSet', { ver: '3.5.0' })].map(
        (each) => payloadOf(each),
      ),
      normal(EMPTY_BYTES),
      v2Request('PUT'),
      removalOf(B),
    ]);
    expect(position).toEqual({
      index: 9,
      term: 2,
      confState: { ...EMPTY_CONF_STATE, voters: [A], learners: [B] },
    });
    expect(members.list()).toEqual([
      { ...memberOf(A), name: 'name', clientUrls: ['url'] },
      memberOf(B, true),
    ]);
    expect(made.world.v2).toEqual([
      'restored',
      'add-node',
      'add-learner-node',
      'attributes',
      'version',
      'PUT at 9',
    ]);
  });

  it('starts from the last snapshot, and needs the applied index to be in the WAL', async () => {
    const made = await machine();
    const { position, members } = await complete(made, 5, [changeEntry(added(A))], AT_5);
    expect([
      position.term,
      position.confState.voters,
      [...members.removed()],
      made.world.v2,
    ]).toEqual([1, [B], [C], ['restored']]);
    const one = [normal(EMPTY_BYTES)];
    expect((await complete(await machine(), 6, one, AT_5)).position.term).toBe(2);
    await expect(complete(await machine(), 7, one, AT_5)).rejects.toThrow(
      'it is at index 7, but the WAL covers 5 to 6',
    );
  });

  it("takes members' client URLs from the snapshot, and uses the backend only for a missing name", async () => {
    const made = await machine();
    const stale = { name: 'stale', clientUrls: ['stale'] };
    made.state.members.replace([memberOf(A), { ...memberOf(B), ...stale }], new Set());
    const started = { ...memberOf(A), name: 'a', clientUrls: ['url'] };
    const { members } = await complete(made, 5, [], AT_5, [started, memberOf(B)]);
    expect(members.list()).toEqual([started, { ...memberOf(B), name: 'stale' }]);
  });

  it("takes the learners from the snapshot's configuration", async () => {
    const confState = { ...EMPTY_CONF_STATE, voters: [A], learners: [B] };
    const inFile = [memberOf(A, true), memberOf(B)];
    const { position } = await complete(await machine(), 5, [], { ...AT_5, confState }, inFile);
    expect(position.confState).toEqual(confState);
  });

  it('needs the snapshot file only up to cluster version 3.5', async () => {
    const stored = [{ ...memberOf(A), name: 'a', clientUrls: ['url'] }, memberOf(B, true)];
    const withoutFile = async (version: string) => {
      const made = await machine();
      made.rows.put(clusterVersionRow, Buffer.from(version));
      made.state.members.replace(stored, new Set([C]));
      return complete(made, 6, [changeEntry(added(B, true))], AT_5, null);
    };
    const { position, members } = await withoutFile('3.6.0');
    expect(position.confState).toEqual({ ...EMPTY_CONF_STATE, voters: [A], learners: [B] });
    expect([members.list(), [...members.removed()]]).toEqual([stored, [C]]);
    await expect(withoutFile('3.5.0')).rejects.toThrow(`${snapFile(AT_5)} is missing`);
  });

  it('fails for an unknown cluster version, or an entry that etcd may have authorized differently', async () => {
    const newer = await machine();
    newer.rows.put(clusterVersionRow, Buffer.from('9.0.0'));
    await expect(complete(newer, 0, [])).rejects.toThrow('invalid downgrade');
    const payload = payloadOf(withPrevKv, 'w', 1000);
    await expect(
      complete(await imported('3.5.0', ...WITH_AUTH), 1, [payload, payload]),
    ).rejects.toThrow(
      /^entry 2 of its WAL is a transaction .* Start that etcd, write any key, and stop it with SIGTERM$/,
    );
  });
});
