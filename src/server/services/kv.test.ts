import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { Follower, startLeader, stateOf } from '../../../test/support/follower.ts';
import { putRequest } from '../../../test/support/put-request.ts';
import {
  FakeCaller,
  type OpenStream,
  type ServiceOptions,
  type Services,
  startServices,
} from '../../../test/support/services.ts';
import { EtcdError, errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { EMPTY_KEY, keyFromText, type LeaseId } from '../../base/types.ts';
import {
  AlarmAction,
  AlarmType,
  decodeRangeResponse,
  decodeRangeStreamResponse,
  encodeRangeRequest,
  type RangeRequest,
  type RangeResponse,
  type RangeStreamResponse,
  type RequestOp,
  SortOrder,
  SortTarget,
} from '../../codec/gen/etcdserverpb.ts';
import { keyOf } from '../../codec/key-value.ts';
import { FROM_KEY } from '../../mvcc/key-range.ts';
import { readOptions } from '../../mvcc/range.ts';

const k = keyFromText;
let services: Services;

beforeEach(() => begin());

async function begin(options: ServiceOptions = {}): Promise<void> {
  services = await startServices(options);
}

function rangeOf(key: string, more: Partial<RangeRequest> = {}): RangeRequest {
  return { ...readOptions(k(key)), serializable: false, ...more };
}

const all = { rangeEnd: FROM_KEY };

function range(key: string, more: Partial<RangeRequest> = {}): Promise<RangeResponse> {
  return services.run(services.kv.range(rangeOf(key, more)));
}

async function fill(count: number, value = 'v'): Promise<void> {
  const puts = Array.from({ length: count }, (_, i) =>
    services.kv.put(putRequest(`k${String(i).padStart(6, '0')}`, value)),
  );
  await services.run(Promise.all(puts));
}

function compact(revision: number, physical = false) {
  return services.kv.compact({ revision, physical });
}

const put = (key: string): RequestOp => ({
  request: { case: 'requestPut', value: putRequest(key) },
});

describe('range requests', () => {
  it('return written keys with the current revision in the header', async () => {
    await fill(3);
    const { header, kvs, count, more } = await range('k', { ...all, limit: 2 });
    expect(header?.revision).toBe(4);
    expect([kvs.length, count, more]).toEqual([2, 3, true]);
    expect((await range('k000001', { revision: 2 })).kvs).toEqual([]);
    expect((await range('k', { ...all, revision: 2 })).header?.revision).toBe(4);
  });

  it('are validated before the store is read', () => {
    expect(() => services.kv.range(rangeOf(''))).toThrow(errors.emptyKey);
    expect(() => services.kv.range(rangeOf('a', { sortOrder: 9 }))).toThrow(
      errors.invalidSortOption,
    );
  });

  it('reject future and compacted revisions', async () => {
    await fill(5);
    await expect(range('a', { revision: 7 })).rejects.toBe(errors.futureRev);
    await services.run(compact(4));
    await expect(range('a', { revision: 3 })).rejects.toBe(errors.compacted);
    expect((await range('k', { ...all, revision: 4 })).count).toBe(3);
    expect((await range('k', { ...all, revision: -5 })).count).toBe(5);
  });

  it('are served locally when serializable, and synchronously when short', () => {
    const answer = services.kv.range(rangeOf('a', { ...all, serializable: true }));
    expect(answer).not.toBeInstanceOf(Promise);
  });

  it('over many keys yield to the event loop and read all keys at one revision', async () => {
    const keys = 3 * limits.stepKeysMax;
    await fill(keys);
    services.yields.count = 0;
    services.yields.between = () => {
      services.kv.put(putRequest(`k${services.yields.count}`)).catch(() => {});
    };
    const { kvs, count, header } = await range('k', all);
    expect(services.yields.count).toBeGreaterThanOrEqual(2);
    expect([kvs.length, count, header?.revision]).toEqual([keys, keys, keys + 1]);
    services.yields.count = 0;
    const sorted = await range('k', {
      ...all,
      limit: 1,
      sortOrder: SortOrder.DESCEND,
      sortTarget: SortTarget.MOD,
    });
    expect(services.yields.count).toBeGreaterThanOrEqual(2);
    expect(sorted.kvs).toHaveLength(1);
  });

  it('over many keys succeed despite a concurrent compaction', async () => {
    const keys = 3 * limits.stepKeysMax;
    await fill(keys);
    await fill(keys);
    const { store, yields } = services;
    const old = { ...all, revision: keys + 1 };
    const { kvs } = await range('k', old);
    let compacting: Promise<void> | null = null;
    yields.between = () => {
      store.compact(store.revision);
      compacting ??= store.runCompaction(() => Promise.resolve(), new AbortController().signal);
    };
    expect((await range('k', old)).kvs).toEqual(kvs);
    yields.between = () => {};
    await services.run(compacting);
    await expect(range('k', old)).rejects.toBe(errors.compacted);
  });

  it('over many keys restart if a snapshot is installed during the read', async () => {
    const { stepKeysMax } = limits;
    const leader = await startLeader();
    for (let i = 0; i < 500; i++) await leader.whileRunning(leader.put(`k${1000 + i}`));
    const follower = await Follower.start(leader);
    await follower.receive(await stateOf(leader));
    await follower.settle();
    await leader.whileRunning(leader.put('k1000', 'changed'));
    await leader.whileRunning(leader.put('k later'));
    const later = await stateOf(leader);
    services = await startServices({}, follower.lone);
    const before = services.replica.view();
    // A key at a time, so that there is time for an install.
    Object.assign(limits, { stepKeysMax: 1 });
    const reading = services.kv.range(rangeOf('k', { ...all, serializable: true }));
    const value = rangeOf('k', { ...all, serializable: true });
    const success: RequestOp[] = [{ request: { case: 'requestRange', value } }];
    const txn = services.kv.txn({ compare: [], success, failure: [] });
    await follower.receive(later);
    await follower.settle();
    expect(services.replica.view()).not.toBe(before);
    const { revision } = leader.state.store;
    const found = await services.run(reading);
    expect([found.count, found.kvs.length, found.header?.revision]).toEqual([501, 501, revision]);
    expect((await services.run(txn)).header?.revision).toBe(revision);
    Object.assign(limits, { stepKeysMax });
    expect(follower.lone.fatal).toEqual([]);
    await follower.lone.close();
    await leader.close();
  });

  it('over many keys stop when the caller cancels', async () => {
    await fill(3 * limits.stepKeysMax);
    const caller = new FakeCaller();
    services.yields.between = () => caller.cancel();
    const call = services.call(
      'Range',
      { encode: encodeRangeRequest, decode: decodeRangeResponse },
      rangeOf('k', all),
      caller,
    );
    await expect(services.run(call)).rejects.toBe(errors.contextCanceled);
    expect(services.yields.count).toBe(1);
  });
});

describe('range streams', () => {
  let stream: OpenStream<RangeRequest, RangeStreamResponse>;

  async function read(key: string, more: Partial<RangeRequest> = {}): Promise<RangeResponse[]> {
    stream = services.open('RangeStream', encodeRangeRequest, decodeRangeStreamResponse);
    stream.input.message(rangeOf(key, more));
    stream.input.halfClose();
    while (stream.output.ended === undefined) await services.clock.settle();
    return stream.output.take().flatMap(({ rangeResponse }) => rangeResponse ?? []);
  }

  it('are sorted by the sort target if the result fits in one chunk', async () => {
    await fill(10);
    for (const i of [3, 0, 7]) await services.run(services.kv.put(putRequest(`k00000${i}`, 'v')));
    // The responses of etcd 3.7.1, except for the count in the last case.
    const cases: readonly (readonly [Partial<RangeRequest>, string, boolean])[] = [
      [{}, '1245689307', false],
      [{ limit: -1 }, '1245689307', false],
      [{ limit: 20 }, '1245689307', false],
      [{ limit: 4 }, '1243', true],
    ];
    for (const [options, order, more] of cases) {
      const [chunk, ...others] = await read('k', {
        ...all,
        sortTarget: SortTarget.MOD,
        ...options,
      });
      const keys = chunk?.kvs.map((kv) => keyOf(kv).at(-1)).join('');
      expect([keys, chunk?.more, chunk?.count, others]).toEqual([order, more, 10, []]);
    }
  });

  it('double the number of keys per chunk while the chunks are small', async () => {
    await fill(100);
    const chunks = await read('k', all);
    expect(chunks.map(({ kvs }) => kvs.length)).toEqual([10, 20, 40, 30]);
    expect(chunks.map(({ header, count, more }) => [header?.revision, count, more])).toEqual([
      [undefined, 0, false],
      [undefined, 0, false],
      [undefined, 0, false],
      [101, 100, false],
    ]);
    const keys = chunks.flatMap(({ kvs }) => kvs.map(keyOf));
    expect(keys).toEqual([...keys].sort());
    expect(new Set(keys).size).toBe(100);
    expect(stream.output.ended).toBeNull();
  });

  it('shrink their chunks when values are large', async () => {
    await begin({ settings: { maxRequestBytes: 1000 } });
    await fill(40, 'x'.repeat(300));
    const chunks = await read('k', all);
    expect(chunks.map(({ kvs }) => kvs.length)).toEqual([10, 5, 5, 5, 5, 5, 5]);
  });

  it('report the total count beyond the limit', async () => {
    await fill(25);
    const chunks = await read('k', { ...all, limit: 12 });
    expect(chunks.map(({ kvs }) => kvs.length)).toEqual([10, 2]);
    expect(chunks.at(-1)).toMatchObject({ more: true, count: 25 });
    expect((await read('k', { ...all, limit: 25 })).at(-1)).toMatchObject({
      more: false,
      count: 25,
    });
    expect((await read('k', { ...all, limit: 10 })).at(-1)).toMatchObject({
      more: true,
      count: 25,
    });
  });

  it.each([
    ['nothing', 'zzz', {}, [0], 0],
    ['a count', 'k', { ...all, countOnly: true, limit: 3 }, [0], 25],
    ['a negative limit', 'k', { ...all, limit: -1 }, [25], 25],
    ['one key', 'k000003', {}, [1], 1],
    ['a target without an order', 'k', { ...all, sortTarget: SortTarget.MOD }, [10, 15], 25],
  ] as const)(
    'end with a chunk that has the total count and the revision (request for: %s)',
    async (_name, key, more, sizes, count) => {
      await fill(25);
      const chunks = await read(key, more);
      expect(chunks.map(({ kvs }) => kvs.length)).toEqual(sizes);
      expect(chunks.at(-1)).toMatchObject({ header: { revision: 26 }, count, more: false });
    },
  );

  it.each([0, -3, 40])('at revision %d are isolated from writes', async (revision) => {
    await fill(50);
    services.yields.between = () => {
      services.kv.put(putRequest(`k0000${services.yields.count}x`)).catch(() => {});
      services.kv
        .deleteRange({ key: k('k000045'), rangeEnd: EMPTY_KEY, prevKv: false })
        .catch(() => {});
    };
    const chunks = await read('k', { ...all, revision });
    const keys = chunks.flatMap(({ kvs }) => kvs.map(keyOf));
    expect(keys).toHaveLength(revision === 40 ? 39 : 50);
    expect(chunks.at(-1)).toMatchObject({ header: { revision: 51 }, count: keys.length });
  });

  it.each([{}, { limit: 23 }, { revision: 40, limit: 12 }, { keysOnly: true }])(
    'with %o add up to the range if each chunk and the count take several steps',
    async (more) => {
      await fill(50);
      const request = { key: k('k000008'), rangeEnd: k('k000019'), prevKv: false };
      await services.run(services.kv.deleteRange(request));
      const expected = await range('k', { ...all, ...more });
      const { stepKeysMax } = limits;
      onTestFinished(() => void Object.assign(limits, { stepKeysMax }));
      Object.assign(limits, { stepKeysMax: 3 });
      services.yields.between = () => {
        services.kv.put(putRequest(`k00004${services.yields.count}x`)).catch(() => {});
      };
      const chunks = await read('k', { ...all, ...more });
      expect({ ...chunks.at(-1), kvs: chunks.flatMap(({ kvs }) => kvs) }).toEqual(expected);
    },
  );

  it('skip deleted keys without sending an empty chunk', async () => {
    await fill(3 * limits.stepKeysMax);
    const last = `k${String(3 * limits.stepKeysMax - 1).padStart(6, '0')}`;
    const request = { key: k('k000005'), rangeEnd: k(last), prevKv: false };
    await services.run(services.kv.deleteRange(request));
    const chunks = await read('k', all);
    expect(chunks.map(({ kvs }) => kvs.length)).toEqual([6]);
  });

  it('fail if their revision is compacted', async () => {
    await fill(50);
    services.yields.between = () => {
      services.yields.between = () => {};
      services.store.compact(45);
    };
    await read('k', { ...all, revision: 40 });
    expect(stream.output.ended).toBe(errors.compacted);
  });

  it('wait for a slow client', async () => {
    await fill(50);
    stream = services.open('RangeStream', encodeRangeRequest, decodeRangeStreamResponse);
    stream.output.bufferedBytes = limits.streamBufferedBytesMax + 1;
    stream.input.message(rangeOf('k', all));
    stream.input.halfClose();
    await services.clock.settle();
    expect(stream.output.take()).toHaveLength(1);
    stream.output.drain();
    await services.clock.settle();
    expect(stream.output.take()).toHaveLength(2);
    expect(stream.output.ended).toBeNull();
  });

  it('start after the client half-closes, and accept exactly one request', async () => {
    await fill(1);
    const open = () => services.open('RangeStream', encodeRangeRequest, decodeRangeStreamResponse);
    stream = open();
    stream.input.message(rangeOf('k', all));
    await services.clock.settle();
    expect(stream.output.take()).toEqual([]);
    const several = /^cardinality violation: received multiple request messages/;
    expect(() => stream.input.message(rangeOf('k', all))).toThrow(several);
    const none = /^cardinality violation: received no request message/;
    expect(() => open().input.halfClose()).toThrow(none);
  });

  it('stop if the client cancels during backpressure', async () => {
    await fill(50);
    stream = services.open('RangeStream', encodeRangeRequest, decodeRangeStreamResponse);
    stream.output.bufferedBytes = limits.streamBufferedBytesMax + 1;
    stream.input.message(rangeOf('k', all));
    stream.input.halfClose();
    await services.clock.settle();
    stream.caller.cancel();
    await services.clock.settle();
    expect(stream.output.take()).toHaveLength(1);
    expect(services.member.fatal).toEqual([]);
  });

  it('are validated like ranges, and reject unsupported options', async () => {
    await read('');
    expect(stream.output.ended).toBe(errors.emptyKey);
    await read('a', { sortOrder: SortOrder.DESCEND });
    expect(stream.output.ended).toBe(errors.rangeStreamSort);
    await read('a', { revision: 99 });
    expect(stream.output.ended).toBe(errors.futureRev);
  });

  it('fail on an unexpected exception', async () => {
    const bug = new Error('bug');
    services.store.chunk = () => {
      throw bug;
    };
    stream = services.open('RangeStream', encodeRangeRequest, decodeRangeStreamResponse);
    stream.input.message(rangeOf('k', all));
    stream.input.halfClose();
    await services.clock.settle();
    expect(stream.output.ended).toBe(bug);
  });
});

describe('an exceeded backend quota', () => {
  beforeEach(() => begin({ settings: { quotaBackendBytes: 100 } }));

  it('rejects writes before they are validated, and raises the NOSPACE alarm', async () => {
    await expect(services.run(services.kv.put(putRequest('')))).rejects.toBe(errors.noSpace);
    const { alarms } = services.member.state;
    expect(alarms.list()).toEqual([
      { memberId: services.replica.memberId, alarm: AlarmType.NOSPACE },
    ]);
    const txn = services.kv.txn({ compare: [], success: [put('')], failure: [] });
    await expect(services.run(txn)).rejects.toBe(errors.noSpace);
    expect(services.store.revision).toBe(1);
  });

  it('does not block deletes or reads', async () => {
    const remove = services.kv.deleteRange({ key: k('a'), rangeEnd: EMPTY_KEY, prevKv: false });
    expect(await services.run(remove)).toMatchObject({ deleted: 0, header: { revision: 1 } });
    const txn = services.kv.txn({
      compare: [],
      success: [{ request: { case: 'requestRange', value: rangeOf('a') } }],
      failure: [],
    });
    expect(await services.run(txn)).toMatchObject({ succeeded: true });
  });
});

describe('the memory use of the key index', () => {
  const heapBytes = 96 * 1024 * 1024 + 10_000;
  const everything = { key: k('k'), rangeEnd: k('l'), prevKv: false };
  const disarm = () =>
    services.replica.propose('alarm', {
      action: AlarmAction.DEACTIVATE,
      memberId: services.replica.memberId,
      alarm: AlarmType.NOSPACE,
    });

  it('raises the NOSPACE alarm when over its limit, until memory is freed', async () => {
    await begin({ heapBytes });
    const puts = async (): Promise<number> => {
      for (let i = 0; ; i++) {
        const name = `k${String(i).padStart(3, '0')}`;
        const error = await services.run(services.kv.put(putRequest(name))).catch((e) => e);
        if (error instanceof EtcdError) {
          expect(error).toBe(errors.noSpace);
          return i;
        }
      }
    };
    const most = await puts();
    expect(most).toBeGreaterThan(10);
    expect(services.member.state.alarms.has(AlarmType.NOSPACE)).toBe(true);
    expect(await services.run(services.kv.deleteRange(everything))).toMatchObject({
      deleted: most,
    });
    await services.run(disarm());
    // Compaction keeps the tombstones of the latest revision, so write one more.
    await services.run(services.kv.put(putRequest('k000')));
    await services.run(compact(services.store.revision));
    await services.clock.advance(1000);
    expect(await puts()).toBeGreaterThan(most / 2);
  });

  it('stays within its limit for one key with many revisions', async () => {
    await begin({ heapBytes });
    for (let i = 0; i < 50; i++) await services.run(services.kv.put(putRequest('a', `${i}`)));
    expect(services.store.revision).toBe(51);
  });
});

describe('KV requests', () => {
  it('are validated before they are proposed to Raft', async () => {
    await expect(services.kv.put(putRequest(''))).rejects.toBe(errors.emptyKey);
    const remove = { key: EMPTY_KEY, rangeEnd: EMPTY_KEY, prevKv: false };
    await expect(services.kv.deleteRange(remove)).rejects.toBe(errors.emptyKey);
    const txn = services.kv.txn({ compare: [], success: [put('a'), put('a')], failure: [] });
    await expect(services.run(txn)).rejects.toBe(errors.duplicateKey);
  });

  it('fail during a CORRUPT alarm if they write, and succeed if they only read', async () => {
    const alarm = { action: AlarmAction.ACTIVATE, memberId: 0n as never, alarm: AlarmType.CORRUPT };
    await services.run(services.replica.propose('alarm', alarm));
    const unknown = putRequest('a', 'v', 9n as LeaseId);
    await expect(services.run(services.kv.put(unknown))).rejects.toBe(errors.corrupt);
    await expect(services.run(compact(99))).rejects.toBe(errors.corrupt);
    expect(await range('a')).toMatchObject({ count: 0 });
  });

  it('for a read-only transaction add no Raft entry', async () => {
    const { commit } = services.replica;
    const op = (serializable: boolean): RequestOp => ({
      request: { case: 'requestRange', value: rangeOf('a', { serializable }) },
    });
    for (const success of [[op(false)], [op(true)], []]) {
      const txn = services.kv.txn({ compare: [], success, failure: [] });
      expect(await services.run(txn)).toMatchObject({ succeeded: true, header: { revision: 1 } });
    }
    expect(services.replica.commit).toBe(commit);
    const nested = {
      request: { case: 'requestTxn', value: { compare: [], success: [], failure: [] } },
    } as const;
    await services.run(services.kv.txn({ compare: [], success: [nested], failure: [] }));
    expect(services.replica.commit).toBe(commit + 1);
  });
});

describe('compaction', () => {
  it('returns the current revision, and rejects compacted and future revisions', async () => {
    expect(await services.run(compact(0))).toMatchObject({ header: { revision: 1 } });
    await expect(services.run(compact(0))).rejects.toBe(errors.compacted);
    await fill(5);
    expect(await services.run(compact(4))).toMatchObject({ header: { revision: 6 } });
    await expect(services.run(compact(4))).rejects.toBe(errors.compacted);
    await expect(services.run(compact(7))).rejects.toBe(errors.futureRev);
  });

  it('that is physical responds after the old revisions are deleted', async () => {
    for (let i = 0; i < 50; i++) await services.run(services.kv.put(putRequest('a', `${i}`)));
    let isDone = false;
    const done = compact(50, true).then(() => {
      isDone = true;
    });
    await services.clock.settle();
    expect(services.store.compactRevision).toBe(50);
    expect(isDone).toBe(false);
    const again = compact(50, true).catch((error: unknown) => [isDone, error]);
    await services.clock.advance(1000);
    await done;
    expect(services.store.compactionPending).toBe(false);
    expect(await again).toEqual([true, errors.compacted]);
  });

  it('that is physical fails on shutdown', async () => {
    for (let i = 0; i < 50; i++) await services.run(services.kv.put(putRequest('a', `${i}`)));
    const waiting = compact(50, true).catch((error: unknown) => error);
    await services.clock.settle();
    await services.member.close();
    expect(await waiting).toBe(errors.stopped);
  });
});
