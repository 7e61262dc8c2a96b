// Calls that stay open or wait for memory: they lose nothing, and outlive no permission.
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import {
  PERMITTED,
  type User,
  userOf,
  watchRequest,
  withUsers,
} from '../../../test/support/service-users.ts';
import { type Services, startServices } from '../../../test/support/services.ts';
import { errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { finish, type Steps } from '../../base/steps.ts';
import { op } from '../../client/kv/txn.ts';
import type { Rpc } from '../../client/raw.ts';
import { streamMethods } from '../../client/rpc.ts';
import { eventOf, eventRevision } from '../../client/watch/events.ts';
import { Type } from '../../codec/gen/authpb.ts';
import { SortOrder, SortTarget } from '../../codec/gen/etcdserverpb.ts';
import { keyOf } from '../../codec/key-value.ts';
import type { History } from '../../mvcc/history.ts';

const VALUE = 'x'.repeat(2000);
const DENIED = {
  canceled: true,
  cancelReason: 'rpc error: code = PermissionDenied desc = etcdserver: permission denied',
};
const GET = op.get('k').request;
const DELETE = op.delete('kk').request;

let services: Services;
let root: Rpc;
let user: User;

beforeEach(async () => {
  services = await startServices();
  ({ root, user } = await withUsers(services));
  await root.put({ key: 'k', value: VALUE });
});

const LIMITS = { ...limits };
afterEach(() => void Object.assign(limits, LIMITS));

const revoke = () => root.roleRevokePermission({ role: 'r', ...PERMITTED });
const revisionsOf = (sent: { events: readonly Uint8Array[] }[]) =>
  sent.flatMap(({ events }) => events.map(eventRevision));

async function tick(): Promise<void> {
  for (const name of ['watch', 'election']) services.served.backgroundTasks[name]?.(0);
  await services.clock.settle();
}

/** Starts a call that must wait for memory, and frees the memory after `meanwhile`. */
async function afterWait(call: (rpc: Rpc) => Promise<unknown>, meanwhile: () => unknown) {
  const free = user.fillMemory();
  const settled = vi.fn((outcome: unknown) => outcome);
  const outcome = call(user.rpc).then(settled, settled);
  await services.clock.settle();
  expect([settled.mock.calls, services.store.revision]).toEqual([[], 2]);
  await meanwhile();
  await free();
  return outcome;
}

describe.each<[string, (rpc: Rpc) => Promise<unknown>]>([
  ['a read of one key', (rpc) => rpc.range({ key: 'k' })],
  ['a list', (rpc) => rpc.range(PERMITTED)],
  ['a read-only transaction', (rpc) => rpc.txn({ success: [GET] })],
  ['a put with prev_kv', (rpc) => rpc.put({ key: 'k', prevKv: true })],
  ['a deletion with prev_kv', (rpc) => rpc.deleteRange({ ...PERMITTED, prevKv: true })],
])('%s that waits for memory', (_, call) => {
  it('succeeds in spite of an unrelated change of roles', async () => {
    expect(await afterWait(call, () => root.roleAdd({ name: 'other' }))).toHaveProperty('header');
  });

  it('fails if its permission is revoked', async () => {
    expect(await afterWait(call, revoke)).toBe(errors.permissionDenied);
  });

  it('has no effect if it is cancelled', async () => {
    const cancel = () => {
      user.caller.cancel();
      expect(user.caller.account.connection.calls.size).toBe(0);
    };
    expect([await afterWait(call, cancel), services.store.revision]).toEqual([
      errors.contextCanceled,
      2,
    ]);
  });
});

describe('while the response memory budget is exhausted,', () => {
  it('a waiting read fails if its token is revoked', async () => {
    const change = () => root.userChangePassword({ name: 'u', password: 'new' });
    expect(await afterWait((rpc) => rpc.range(PERMITTED), change)).toBe(errors.invalidAuthToken);
  });

  it('a waiting anonymous read fails if authentication gets enabled', async () => {
    await root.authDisable();
    user = userOf(services);
    expect(await afterWait((rpc) => rpc.range(PERMITTED), root.authEnable)).toBe(errors.userEmpty);
  });

  it.each([
    { case: 'requestRange', value: { ...PERMITTED, sortTarget: SortTarget.VALUE } },
    { case: 'requestRange', value: { ...PERMITTED, sortTarget: SortTarget.VALUE, limit: 1 } },
    { case: 'requestRange', value: { ...PERMITTED, sortOrder: SortOrder.DESCEND } },
    { case: 'requestPut', value: { key: 'k', prevKv: true } },
    { case: 'requestDeleteRange', value: { key: 'k', prevKv: true } },
    { case: 'requestTxn', value: { success: [GET] } },
    { case: 'requestTxn', value: { failure: [GET] } },
  ] as const)(
    'a transaction waits if its $case operation may return key-value pairs',
    async (request) => {
      const call = (rpc: Rpc) => rpc.txn({ success: [DELETE], failure: [{ request }] });
      expect(await afterWait(call, () => undefined)).toMatchObject({ succeeded: true });
      expect(user.caller.account.kind).toBe('write');
    },
  );

  it('a write does not wait if it returns no key-value pairs or is denied', async () => {
    await root.put({ key: 'secret', value: VALUE });
    user.fillMemory();
    const count = {
      request: { case: 'requestRange', value: { ...PERMITTED, countOnly: true } },
    } as const;
    await user.rpc.put({ key: 'k', value: VALUE });
    await user.rpc.txn({
      success: [count, op.put('k', VALUE).request],
      failure: [op.delete('k').request],
    });
    await user.rpc.deleteRange(PERMITTED);
    expect(user.caller.account.kind).toBe('read');
    await expect(user.rpc.put({ key: 'secret', prevKv: true })).rejects.toBe(
      errors.permissionDenied,
    );
    expect(user.caller.account.hasWaited).toBe(false);
  });

  it.each([false, true])(
    'a range stream sends the keys that fit and delays the rest (client cancels: %s)',
    async (isCancelled) => {
      for (const key of ['k1', 'k2', 'k3', 'k4'])
        await root.put({ key, value: key === 'k3' ? VALUE : '' });
      const free = user.fillMemory();
      const stream = await user.open(streamMethods.rangeStream, { key: 'k1', rangeEnd: 'l' });
      const keys = () =>
        stream.take().flatMap(({ rangeResponse }) => rangeResponse?.kvs.map(keyOf));
      expect(keys()).toEqual(['k1', 'k2']);
      if (isCancelled) user.caller.cancel();
      await free();
      expect([keys(), stream.ended]).toEqual(
        isCancelled ? [[], errors.contextCanceled] : [['k3', 'k4'], null],
      );
      expect(user.caller.account.connection.calls.size).toBe(0);
    },
  );

  it.each([
    [0, [3, 4, 5]],
    [2, [2, 3, 4, 5]],
  ])(
    'a watch from revision %i is paused, and gets each event once after memory is freed',
    async (startRevision, expected) => {
      const free = user.fillMemory();
      const stream = await user.watch({ key: 'k', startRevision });
      for (let i = 0; i < 3; i++) await root.put({ key: 'k', value: VALUE });
      stream.request(watchRequest('progressRequest'));
      expect(stream.take()).toMatchObject([{ created: true }]);
      await free();
      expect([revisionsOf(stream.sent), user.caller.account.connection.calls.size]).toEqual([
        expected,
        0,
      ]);
    },
  );

  it('a watch catches up in small responses if there is no memory for large ones', async () => {
    const value = 'x'.repeat(limits.smallResponseBytesMax / 3);
    for (let i = 0; i < 6; i++) await root.put({ key: 'k', value });
    user.fillMemory(limits.smallResponseBytesMax + 1);
    const stream = await user.watch({ key: 'k', startRevision: 3, prevKv: true });
    expect(revisionsOf(stream.sent)).toEqual([3, 4, 5, 6, 7, 8]);
    expect(Math.max(...stream.bytes)).toBeLessThan(limits.smallResponseBytesMax);
  });
});

it('the watches of a stream that waits for memory all resume, even if one of them ends', async () => {
  const stream = await user.watch({ key: 'k', watchId: 1 });
  for (const watchId of [2, 3, 4])
    stream.request(watchRequest('createRequest', { key: 'k', watchId }));
  for (const [revision, cancelled, others] of [
    [3, 1, [2, 3, 4]],
    [4, 3, [2, 4]],
  ] as const) {
    const free = user.fillMemory();
    await root.put({ key: 'k', value: VALUE });
    // The first watch has its turn by the time that it is cancelled.
    const freed = free();
    await Promise.resolve();
    stream.request(watchRequest('cancelRequest', { watchId: cancelled }));
    stream.take();
    await freed;
    const seen = stream.take().map((response) => [response.watchId, ...revisionsOf([response])]);
    expect(seen).toEqual(others.map((id) => [id, revision]));
    expect(services.served.responses.bytes).toBe(0);
  }
});

describe('a call that takes several steps', () => {
  const KEYS = ['k', 'k1', 'k2', 'k3', 'k4', 'k5', 'k6'];

  beforeEach(async () => {
    await root.txn({ success: KEYS.map((key) => op.put(key, VALUE).request) });
    Object.assign(limits, { stepKeysMax: 2 });
  });

  /** Whether a compaction of everything so far finishes, which a forgotten hold would prevent. */
  async function compacts(): Promise<boolean> {
    const { header } = await root.put({ key: 'z' });
    await root.compact({ revision: header?.revision ?? 0 });
    await services.clock.advance(1000);
    return !services.store.compactionPending;
  }

  describe.each<[string, () => Promise<readonly Uint8Array[] | undefined>]>([
    ['a list', async () => (await user.rpc.range(PERMITTED)).kvs],
    [
      'a read-only transaction',
      async () => {
        const success = [op.range({ prefix: 'k' }).request];
        const response = (await user.rpc.txn({ success })).responses[0]?.response;
        return response?.case === 'responseRange' ? response.value.kvs : undefined;
      },
    ],
    [
      'a deletion with prev_kv',
      async () => (await user.rpc.deleteRange({ ...PERMITTED, prevKv: true })).prevKvs,
    ],
    [
      'a range stream',
      async () => {
        const stream = await user.open(streamMethods.rangeStream, PERMITTED);
        while (stream.ended === undefined) await services.clock.settle();
        if (stream.ended !== null) throw stream.ended;
        return stream.sent.flatMap(({ rangeResponse }) => rangeResponse?.kvs ?? []);
      },
    ],
  ])('as %s', (_, read) => {
    it('returns each key once if it is refused memory after its first step', async () => {
      const reserve = vi.spyOn(user.caller.account, 'reserve');
      reserve.mockReturnValueOnce(true).mockReturnValueOnce(false);
      expect((await read())?.map(keyOf)).toEqual(KEYS);
      expect([reserve.mock.calls.length > 2, await compacts()]).toEqual([true, true]);
    });

    it('has no effect and holds no history if it is cancelled after its first step', async () => {
      services.yields.between = () => user.caller.cancel();
      await expect(read()).rejects.toBe(errors.contextCanceled);
      expect([services.store.revision, await compacts()]).toEqual([3, true]);
    });
  });

  /** Deletes the keys, and begins to deliver those events again, as the hub does in a catch-up. */
  async function beginDelivery() {
    const watch = vi.spyOn(services.hub, 'watch');
    const stream = await user.watch({ ...PERMITTED, prevKv: true });
    await root.deleteRange(PERMITTED);
    const expected = stream.take().flatMap(({ events }) => events.map(eventOf));
    const watcher = watch.mock.results[0]?.value;
    const { events } = (await services.store.eventsBetween(4, 4)) as History;
    const steps: Steps<boolean> = watcher.sink.deliver(watcher, events, 4);
    steps.next();
    return { stream, steps, expected };
  }

  it('as a watch sends no events if it loses its permission while they are encoded', async () => {
    const { stream, steps } = await beginDelivery();
    await revoke();
    finish(steps);
    await tick();
    expect(stream.sent).toMatchObject([DENIED]);
  });

  it.each(['finished', 'abandoned'])(
    'as a watch keeps previous values from a compaction until the encoding is %s',
    async (end) => {
      const { stream, steps, expected } = await beginDelivery();
      expect(await compacts()).toBe(false);
      if (end === 'finished') finish(steps);
      else steps.return(false);
      const events = stream.sent.flatMap(({ events }) => events.map(eventOf));
      expect([events, await compacts()]).toEqual([end === 'finished' ? expected : [], true]);
    },
  );
});

it('writes reserve response memory only once the possible responses of in-flight writes exceed a limit', async () => {
  const reserve = vi.spyOn(user.caller.account, 'reserve');
  const fitting = Math.floor(
    limits.unreservedWriteBytesMax / services.member.options.config.maxRequestBytes,
  );
  const list = (limit: number) =>
    user.rpc.txn({ success: [DELETE, op.range({ prefix: 'k' }, limit).request] });
  const put = () => user.rpc.put({ key: 'k', prevKv: true });
  for (let i = 0; i < 2; i++) await Promise.all([list(fitting - 1), put()]);
  expect(reserve).not.toHaveBeenCalled();
  await Promise.all([list(fitting), put()]);
  expect(reserve).toHaveBeenCalledTimes(1);
  await list(0);
  expect(reserve).toHaveBeenCalledTimes(2);
});

describe('a watch', () => {
  it.each<[string, () => Promise<unknown>]>([
    ['its user is deleted', () => root.userDelete({ name: 'u' })],
    ['its role is deleted', () => root.roleDelete({ role: 'r' })],
    [
      'it may only write',
      () => root.roleGrantPermission({ name: 'r', perm: { ...PERMITTED, permType: Type.WRITE } }),
    ],
    [
      'it may only read its first key',
      () => revoke().then(() => root.roleGrantPermission({ name: 'r', perm: { key: 'k' } })),
    ],
  ])('gets no event and no progress once %s', async (_, change) => {
    const stream = await user.watch(PERMITTED);
    await root.roleAdd({ name: 'other' });
    await tick();
    await root.put({ key: 'k' });
    expect(revisionsOf(stream.take())).toEqual([3]);
    await change();
    for (const key of ['k1', 'k2']) await root.put({ key });
    stream.request(watchRequest('progressRequest'));
    await tick();
    await tick();
    expect([stream.sent, services.hub.watcherCount]).toMatchObject([[DENIED], 0]);
  });

  it('that is idle and anonymous ends when authentication is enabled', async () => {
    await root.authDisable();
    const stream = await userOf(services).watch(PERMITTED);
    await tick();
    await root.authEnable();
    await tick();
    expect(stream.sent).toMatchObject([{ created: true }, DENIED]);
  });

  it('is not cancelled if it reuses the ID of a watch that lost its permission', async () => {
    await root.roleGrantPermission({ name: 'r', perm: { key: 'z' } });
    const stream = await user.watch({ key: 'k', watchId: 1 });
    await revoke();
    await root.put({ key: 'k' });
    stream.request(watchRequest('cancelRequest', { watchId: 1 }));
    stream.take();
    for (const watchId of [1, 0, 0])
      stream.request(watchRequest('createRequest', { key: 'z', watchId }));
    stream.request({});
    await tick();
    expect(stream.sent).toMatchObject([1, 0, 2].map((watchId) => ({ watchId, canceled: false })));
  });

  it.each([
    [undefined, 'InvalidArgument desc = etcdserver: user name is empty'],
    ['bad.1', 'Unauthenticated desc = etcdserver: invalid auth token'],
    ['bad.99', 'Unauthenticated desc = etcdserver: invalid auth token'],
  ])(
    "with a missing or invalid token (%s) is cancelled with etcd's authentication error",
    async (token, text) => {
      const stream = await userOf(services, token).watch(PERMITTED);
      if (token === 'bad.99') await services.clock.advance(8000);
      expect(stream.sent).toMatchObject([
        { canceled: true, cancelReason: `rpc error: code = ${text}` },
      ]);
    },
  );

  it('stream fails with "too many requests" if too many queue up while its token is being resolved', async () => {
    const stream = await userOf(services, 'bad.99').watch(PERMITTED);
    for (let i = 0; i < limits.watchRequestsHeldMax; i++) stream.request({});
    expect(stream.ended).toBeUndefined();
    stream.request({});
    expect(stream.ended).toBe(errors.tooManyRequests);
  });

  it.each(['index', 'history', 'previous pair', 'response'])(
    'fails its stream instead of skipping an event if handling the %s throws',
    async (what) => {
      const error = new Error('broken');
      const fail = () => {
        throw error;
      };
      if (what === 'index') vi.spyOn(services.store, 'fewEventsIn').mockImplementation(fail);
      else vi.spyOn(services.store, 'fewEventsIn').mockReturnValue(null);
      if (what === 'history') vi.spyOn(services.store, 'eventsBetween').mockImplementation(fail);
      const stream = await user.watch({ key: 'k', startRevision: 2, prevKv: true });
      if (what === 'previous pair') vi.spyOn(services.store, 'pair').mockImplementation(fail);
      if (what === 'response') vi.spyOn(stream, 'send').mockImplementation(fail);
      await root.put({ key: 'k' });
      expect(stream.ended).toBe(error);
    },
  );
});

it.each([
  ['tick', true],
  ['value', true],
  ['tick', false],
  ['value', false],
])(
  'an Observe stream that has lost its permission fails at the next %s (with a leader: %s)',
  async (next, hasLeader) => {
    if (hasLeader) await root.put({ key: 'k/1' });
    const stream = await user.open(streamMethods.observe, { name: 'k' });
    await tick();
    expect([stream.take().length, stream.ended]).toEqual([Number(hasLeader), undefined]);
    await revoke();
    await (next === 'tick' ? tick() : root.put({ key: 'k/1' }));
    expect([stream.sent, stream.ended]).toMatchObject([
      [],
      { message: errors.permissionDenied.message },
    ]);
    expect([services.hub.watcherCount, user.caller.listenerCount]).toEqual([0, 0]);
  },
);

describe.each(['lock', 'campaign'] as const)('a waiting %s call', (method) => {
  it('succeeds once all keys created before its own are deleted, regardless of later writes', async () => {
    for (const key of ['k/z', 'k/a']) await root.put({ key });
    const won = vi.fn();
    void user.rpc[method]({ name: 'k' }).then(won);
    await services.clock.settle();
    for (const key of ['k/0', 'k/z', 'k/a']) await root.put({ key });
    await root.deleteRange({ key: 'k/a' });
    expect(won).not.toHaveBeenCalled();
    expect(keyOf((await user.rpc.leader({ name: 'k' })).kv ?? Buffer.of())).toBe('k/z');
    await root.deleteRange({ key: 'k/z' });
    expect(won).toHaveBeenCalledOnce();
  });

  it('fails and leaves the queue if its watch fails', async () => {
    await root.put({ key: 'k/z' });
    vi.spyOn(services.store, 'fewEventsIn').mockReturnValue(null);
    vi.spyOn(services.store, 'eventsBetween').mockRejectedValue(new Error('broken'));
    await expect(user.rpc[method]({ name: 'k' })).rejects.toThrow('broken');
    expect((await root.range({ key: 'k/', rangeEnd: 'k0' })).count).toBe(1);
  });
});

it('renewing a lease needs write permission on its keys, and listing it needs read permission', async () => {
  const { id } = await root.leaseGrant({ ttl: 60 });
  await root.put({ key: 'z', lease: id });
  const outcomes = async (permType: number) => {
    await root.roleGrantPermission({ name: 'r', perm: { key: 'z', permType } });
    const reads = await Promise.allSettled([
      user.rpc.leaseLeases(),
      user.rpc.leaseTimeToLive({ id, keys: true }),
      user.rpc.leaseTimeToLive({ id }),
    ]);
    const renewal = await user.open(streamMethods.leaseKeepAlives, { id });
    return [...reads.map(({ status }) => status === 'fulfilled'), renewal.sent.length > 0];
  };
  expect(await outcomes(Type.READ)).toEqual([true, true, true, false]);
  expect(await outcomes(Type.WRITE)).toEqual([false, false, true, true]);
  // A follower must refuse before it forwards, because the leader does not learn of the user.
  await root.roleRevokePermission({ role: 'r', key: 'z' });
  Object.defineProperty(services.replica, 'lead', { value: 2n });
  expect((await user.open(streamMethods.leaseKeepAlives, { id })).ended).toBe(
    errors.permissionDenied,
  );
});

it('a put event has no prev_kv if the same transaction deleted the key first', async () => {
  const stream = await user.watch({ key: 'k', prevKv: true });
  await root.txn({ success: [op.delete({ from: 'k' }).request, op.put('k', '').request] });
  expect(stream.sent[1]?.events.map(eventOf)).toMatchObject([
    { type: 'delete', previous: { value: VALUE } },
    { type: 'put', previous: null },
  ]);
});

it('a watch gets every revision even if their previous values do not fit in memory together', async () => {
  const value = 'x'.repeat(limits.smallResponseBytesMax / 3);
  const keys = [...'123456'].map((digit) => `k${digit}`);
  await root.txn({ success: keys.map((key) => op.put(key, value).request) });
  for (const key of keys) await root.deleteRange({ key });
  user.fillMemory(limits.smallResponseBytesMax + 1);
  const stream = await user.watch({ ...PERMITTED, startRevision: 4, prevKv: true });
  expect(revisionsOf(stream.sent)).toEqual([4, 5, 6, 7, 8, 9]);
});

it('a watch stream ends if its client keeps sending requests without reading', async () => {
  const stream = await user.watch(PERMITTED);
  const empty = Buffer.of();
  Object.assign(limits, { watchesPerStreamMax: 10 });
  // The count starts again once the client has read.
  stream.bufferedBytes = limits.streamBufferedBytesMax + 1;
  for (let i = 0; i < 2 * limits.watchesPerStreamMax; i++) stream.input.message(empty);
  stream.bufferedBytes = 0;
  stream.input.message(empty);
  stream.bufferedBytes = limits.streamBufferedBytesMax + 1;
  stream.request(watchRequest('progressRequest'));
  for (let i = 1; i < 2 * limits.watchesPerStreamMax; i++) stream.input.message(empty);
  expect([stream.sent.length, stream.ended]).toEqual([1, undefined]);
  stream.input.message(empty);
  expect(stream.ended).toBe(errors.tooManyRequests);
});

it('rate limits and the audit log identify a caller by its token, or by its certificate if it has no token', async () => {
  const callers = [user, userOf(services, 'bad.1'), userOf(services)].map(({ caller }) =>
    Object.assign(caller, { commonName: 'cn' }),
  );
  expect(callers.map(services.served.nameOf)).toEqual(['u', '', 'cn']);
  await root.authDisable();
  expect(callers.map(services.served.nameOf)).toEqual(['', '', '']);
});
