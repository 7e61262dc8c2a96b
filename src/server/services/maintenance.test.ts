// What operators learn from a member: alarms, status, health, sizes of keys and durations.
import { describe, expect, it, vi } from 'vitest';
import { recordedLog } from '../../../test/support/fake-cluster.ts';
import { HandClock } from '../../../test/support/hand-clock.ts';
import { userOf, watchRequest, withUsers } from '../../../test/support/service-users.ts';
import { startServices } from '../../../test/support/services.ts';
import { Code, errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { OrderPolicy } from '../../base/order-policy.ts';
import { keyFromText } from '../../base/types.ts';
import { op } from '../../client/kv/txn.ts';
import { methodOf, streamMethods } from '../../client/rpc.ts';
import { AlarmAction, AlarmType } from '../../codec/gen/etcdserverpb.ts';
import { Health, Usage } from '../../codec/gen/methods.ts';
import { featureGatesKind, noFeatureGates } from '../../config/kinds.ts';

const { NONE, NOSPACE, CORRUPT } = AlarmType;
const { ACTIVATE, DEACTIVATE } = AlarmAction;
const SERVING = { status: 1 };
const NOT_SERVING = { status: 2 };

describe('alarms', () => {
  it('are listed by any user, changed only by root, and shown in the status', async () => {
    const services = await startServices();
    const { root, user } = await withUsers(services);
    const alarm = { memberId: 7n, alarm: NOSPACE };
    await root.alarm({ action: ACTIVATE, ...alarm });
    await expect(user.rpc.alarm({ action: DEACTIVATE, ...alarm })).rejects.toBe(
      errors.permissionDenied,
    );
    await expect(root.alarm({ action: 9 })).rejects.toThrow('etcdserver: unknown alarm action');
    expect((await user.rpc.alarm()).alarms).toEqual([alarm]);
    await root.alarm({ action: ACTIVATE, memberId: 8n, alarm: CORRUPT });
    expect((await root.status()).errors).toEqual([
      'memberID:7 alarm:NOSPACE',
      'memberID:8 alarm:CORRUPT',
    ]);
  });

  it('include exactly one CORRUPT entry for a member whose storage is damaged', async () => {
    const services = await startServices({ isDamaged: () => true });
    const { rpc } = userOf(services);
    const own = { memberId: services.replica.memberId, alarm: CORRUPT };
    const counts = () =>
      Promise.all(
        [NONE, NOSPACE, CORRUPT].map(async (alarm) => (await rpc.alarm({ alarm })).alarms.length),
      );
    expect((await rpc.alarm()).alarms).toEqual([own]);
    expect((await rpc.status()).errors).toEqual([errors.storageDamaged.message]);
    for (const alarm of [
      { ...own, alarm: NOSPACE },
      { ...own, memberId: 7n },
    ]) {
      expect((await rpc.alarm({ action: ACTIVATE, ...alarm })).alarms).toEqual([alarm]);
    }
    expect(await counts()).toEqual([3, 1, 2]);
    await rpc.alarm({ action: ACTIVATE, ...own });
    expect(await counts()).toEqual([3, 1, 2]);
  });
});

it('Status reports the noLeader error if there is no leader', async () => {
  const services = await startServices();
  Object.defineProperty(services.replica, 'lead', { value: null });
  expect(await userOf(services).rpc.status()).toMatchObject({
    leader: 0n,
    isLearner: false,
    errors: [errors.noLeader.message],
  });
});

describe('gRPC health', () => {
  it.each([true, false])(
    'is NOT_SERVING during defragmentation only if StopGRPCServiceOnDefrag is true (set to %s)',
    async (stops) => {
      const { log, lines } = recordedLog();
      const featureGates = featureGatesKind.parse(
        `StopGRPCServiceOnDefrag=${stops}`,
        noFeatureGates,
      );
      const services = await startServices({ log, settings: { featureGates } });
      const user = userOf(services);
      const health = await user.open(methodOf(Health.Watch), {});
      vi.spyOn(services.replica, 'flush').mockRejectedValueOnce(new Error('broken'));
      await expect(user.rpc.defragment()).rejects.toThrow('broken');
      const changed = { msg: 'grpc service status changed', service: '' };
      expect(lines).toEqual([
        { level: 'info', msg: 'starting defragment' },
        ...(stops
          ? [{ level: 'warn', ...changed, status: 'NOT_SERVING', reason: 'defrag is active' }]
          : []),
        { level: 'warn', msg: 'failed to defragment', error: 'Error: broken' },
        { level: 'info', ...changed, status: 'SERVING' },
      ]);
      user.caller.cancel();
      expect(await services.run(userOf(services).rpc.defragment())).toEqual({ header: null });
      expect(lines).toContainEqual({ level: 'info', msg: 'finished defragment' });
      expect([health.sent, health.ended]).toEqual([
        stops ? [SERVING, NOT_SERVING, SERVING] : [SERVING],
        null,
      ]);
    },
  );

  it('reports SERVING for the empty service name, and reports other names as unknown', async () => {
    const { call, open } = userOf(await startServices());
    expect(await call(methodOf(Health.Check), {})).toEqual(SERVING);
    expect(await call(methodOf(Health.List), {})).toMatchObject({
      statuses: [{ key: { value: '' }, value: SERVING }],
    });
    await expect(call(methodOf(Health.Check), { service: 'x' })).rejects.toMatchObject({
      code: Code.NOT_FOUND,
      message: 'unknown service',
    });
    expect((await open(methodOf(Health.Watch), { service: 'x' })).sent).toEqual([{ status: 3 }]);
  });
});

it('KeySizes paginates a large result, and reads all pages at one revision', async () => {
  const services = await startServices();
  const { rpc, call } = userOf(services);
  const keySizes = methodOf(Usage.KeySizes);
  for (const key of 'abcdefghi') await rpc.put({ key, value: Buffer.alloc(limits.stepBytesMax) });
  const all = { key: keyFromText('a'), rangeEnd: keyFromText('z') };
  services.yields.count = 0;
  const first = await call(keySizes, all);
  expect([first.sizes.length, services.yields.count]).toEqual([8, 7]);
  await rpc.put({ key: 'j' });
  expect(await call(keySizes, { ...first.next })).toMatchObject({
    sizes: [{ key: 'i' }],
    next: null,
  });
  await expect(call(keySizes, { ...all, revision: 99 })).rejects.toBe(errors.futureRev);
  await expect(call(keySizes, {})).rejects.toBe(errors.emptyKey);
});

describe('the metrics', () => {
  it('of a read separate the barrier wait from the store time, and failure from success', async () => {
    const services = await startServices();
    const { rpc } = userOf(services);
    const seen: unknown[] = [];
    Object.assign(services.observation.kv, {
      rangeRead: (...values: unknown[]) => seen.push(['store', ...values]),
      readServed: (...values: unknown[]) => seen.push(values),
      rangeDone: (_request: unknown, _result: unknown, ms: number) => seen.push(ms),
      txnDone: (_request: unknown, _result: unknown, ms: number) => seen.push(ms),
    });
    const { clock, store, replica } = services;
    clock.stall(50);
    const barrier = vi
      .spyOn(replica, 'readBarrier')
      .mockImplementation(async () => clock.stall(2000));
    const rangeSteps = store.rangeSteps.bind(store);
    vi.spyOn(store, 'rangeSteps').mockImplementation((...args) => {
      clock.stall(1000);
      return rangeSteps(...args);
    });
    await rpc.range({ key: 'a', rangeEnd: 'b' });
    await rpc.txn({ success: [op.range({ prefix: 'a' }).request] });
    await expect(rpc.range({ key: 'a', rangeEnd: 'b', revision: 9 })).rejects.toBe(
      errors.futureRev,
    );
    barrier.mockImplementation(async () => {
      clock.stall(4000);
      throw errors.timeout;
    });
    await expect(rpc.range({ key: 'a' })).rejects.toBe(errors.timeout);
    expect(seen).toEqual([
      ['store', 1, true],
      ['range', 3, true],
      3000,
      ['readonlyTxn', 3, true],
      1000,
      ['store', 1, false],
      ['range', 3, false],
      3000,
      ['range', 4, false],
      4000,
    ]);
    expect(replica.view().counts.ranges).toBe(3);
  });

  it('of a watch record the send duration of control, event and progress responses', async () => {
    const services = await startServices();
    const user = userOf(services);
    const stream = await user.watch({ key: 'a', rangeEnd: 'c', progressNotify: true });
    const observer = { controlSent: vi.fn(), eventsSent: vi.fn(), progressSent: vi.fn() };
    Object.assign(services.observation.watch, observer);
    services.clock.stall(50);
    vi.spyOn(stream, 'send').mockImplementation(() => services.clock.stall(20));
    stream.request(watchRequest('progressRequest'));
    services.watch.tick(3_600_000);
    await user.rpc.txn({ success: [...'ab'].map((key) => op.put(key, '').request) });
    expect(Object.values(observer).map(({ mock }) => mock.calls)).toEqual([
      [[0.02]],
      [[0.02, 2]],
      [[0.02]],
    ]);
  });
});

it('HashKV rejects a future revision, and a queued Snapshot call is authorized again when it starts', async () => {
  const services = await startServices();
  const user = userOf(services);
  await expect(user.rpc.hashKV({ revision: 9 })).rejects.toBe(errors.futureRev);
  let finish = (): void => undefined;
  vi.spyOn(services.replica, 'flush').mockReturnValue(
    new Promise((resolve) => {
      finish = resolve;
    }),
  );
  for (let i = 0; i < limits.snapshotsMax; i++) await user.open(streamMethods.snapshot, {});
  const waiting = await userOf(services).open(streamMethods.snapshot, {});
  await withUsers(services);
  user.caller.cancel();
  finish();
  await services.clock.settle();
  expect([waiting.sent, waiting.ended]).toEqual([[], errors.userEmpty]);
});

it('lease keys and alarms, which etcd returns in map order, are shuffled if order randomization is on', async () => {
  const randomFor = vi.fn((_topic: string) => ({ below: () => 0, u64: () => 0n }));
  const orderPolicy = new OrderPolicy(new HandClock(), randomFor);
  orderPolicy.end();
  const { rpc } = userOf(await startServices({ orderPolicy }));
  const { id } = await rpc.leaseGrant({ ttl: 60 });
  for (const key of 'ab') await rpc.put({ key, lease: id });
  for (const memberId of [1n, 2n]) await rpc.alarm({ action: ACTIVATE, memberId, alarm: NOSPACE });
  expect((await rpc.leaseTimeToLive({ id, keys: true })).keys).toEqual(['b', 'a']);
  expect((await rpc.alarm()).alarms).toMatchObject([{ memberId: 2n }, { memberId: 1n }]);
  expect((await rpc.status()).errors[0]).toContain('memberID:2');
  expect(randomFor.mock.calls.flat()).toEqual(['call', 'map']);
});
