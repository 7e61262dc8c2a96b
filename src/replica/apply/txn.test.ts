import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { MemoryRows } from '../../../test/support/memory-rows.ts';
import { putRequest } from '../../../test/support/put-request.ts';
import { errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { finish } from '../../base/steps.ts';
import { EMPTY_KEY, keyFromText, type LeaseId, NO_LEASE } from '../../base/types.ts';
import {
  type Compare,
  CompareResult,
  CompareTarget,
  type RangeRequest,
  type RequestOp,
  type TxnRequest,
} from '../../codec/gen/etcdserverpb.ts';
import { leaseOf, valueBytesOf } from '../../codec/key-value.ts';
import { Lessor } from '../../lease/lessor.ts';
import { FROM_KEY } from '../../mvcc/key-range.ts';
import { readOptions } from '../../mvcc/range.ts';
import { KvStore } from '../../mvcc/store.ts';
import { WatchHub } from '../../mvcc/watch-hub.ts';
import { applyTxn, deleteKeys, readTxn, type TxnState } from './txn.ts';

const k = keyFromText;
const LEASE = 7n as LeaseId;
const UNKNOWN_LEASE = 8n as LeaseId;
let state: TxnState;

beforeEach(async () => {
  const rows = new MemoryRows();
  const store = await KvStore.open(rows);
  const lessor = new Lessor({ rows, minTtlSeconds: 1 });
  const hub = new WatchHub(store, { yieldToLoop: () => Promise.resolve(), monotonic: () => 0 });
  const counts = { puts: 0, deletes: 0, txns: 0, ranges: 0, putBytes: 0 };
  state = { store, lessor, hub, counts };
});

function put(key: string, value: string, options: { ignoreValue?: true; ignoreLease?: true } = {}) {
  const request = { ...putRequest(key, value, NO_LEASE), ...options };
  return { request: { case: 'requestPut', value: request } } satisfies RequestOp;
}

function leasedPut(key: string, lease: LeaseId): RequestOp {
  return { request: { case: 'requestPut', value: putRequest(key, 'v', lease) } };
}

function range(key: string, revision: number): RequestOp {
  const value: RangeRequest = { ...readOptions(k(key)), revision, serializable: false };
  return { request: { case: 'requestRange', value } };
}

function deleteFrom(key: string): RequestOp {
  const value = { key: k(key), rangeEnd: FROM_KEY, prevKv: false };
  return { request: { case: 'requestDeleteRange', value } };
}

function apply(...success: RequestOp[]) {
  const request: TxnRequest = { compare: [], success, failure: [] };
  return finish(applyTxn(request, state));
}

function stored(key: string): string | null {
  const found = state.store.latest(k(key));
  return found === null ? null : `${Buffer.from(valueBytesOf(found))} lease ${leaseOf(found)}`;
}

describe('a put after a delete of its key in the same transaction', () => {
  // etcd 3.7.1 panics: an open-ended delete does not count as overlapping the put.
  it('does not restore the deleted value with ignoreValue', () => {
    apply(put('a', 'old'));
    const outcome = apply(deleteFrom('a'), put('a', '', { ignoreValue: true }));
    expect(outcome).toMatchObject({ revision: 3, succeeded: true });
    expect(stored('a')).toBe(' lease 0');
  });

  it('does not restore the previous lease with ignoreLease', () => {
    expect(state.lessor.grant(LEASE, 100)).toEqual({ ttlSeconds: 100 });
    apply(leasedPut('a', LEASE));
    expect(apply(deleteFrom('a'), put('a', 'new', { ignoreLease: true }))).toMatchObject({
      revision: 3,
    });
    expect(stored('a')).toBe('new lease 0');
  });

  it('fails with keyNotFound for ignoreValue if the key never existed', () => {
    expect(apply(deleteFrom('a'), put('a', '', { ignoreValue: true }))).toBe(errors.keyNotFound);
  });
});

describe('a transaction with invalid operations', () => {
  const failing = {
    lease: [leasedPut('x', UNKNOWN_LEASE), errors.leaseNotFound],
    key: [put('nope', '', { ignoreValue: true }), errors.keyNotFound],
    future: [range('a', 99), errors.futureRev],
    compacted: [range('a', 1), errors.compacted],
  } as const;

  it('returns the error of the first invalid operation', () => {
    for (const value of ['1', '2', '3']) apply(put('a', value));
    expect(state.store.compact(3)).toBeNull();
    for (const [first, error] of Object.values(failing)) {
      for (const [second] of Object.values(failing)) {
        expect(apply(put('b', 'fine'), first, second)).toBe(error);
      }
    }
  });

  it('writes nothing and uses no revision', () => {
    apply(put('a', '1'));
    expect(apply(put('b', '1'), deleteFrom('a'), failing.future[0])).toBe(errors.futureRev);
    expect(state.store.revision).toBe(2);
    expect([stored('a'), stored('b')]).toEqual(['1 lease 0', null]);
  });

  it('in a nested transaction fails only if their branch is executed', () => {
    const nest = (success: RequestOp[], failure: RequestOp[]): RequestOp => {
      return { request: { case: 'requestTxn', value: { compare: [], success, failure } } };
    };
    const [future] = failing.future;
    expect(apply(put('a', '1'), nest([future], []))).toBe(errors.futureRev);
    expect(apply(put('a', '1'), nest([], [future]))).toMatchObject({ revision: 2 });
  });
});

it('watchers are notified of a transaction with more than txnEventsMax events', async () => {
  const keys = Array.from({ length: limits.txnEventsMax + 1 }, (_, i) => `k${i}`).sort();
  const before = state.store.write();
  for (const key of keys) before.put(k(key), Buffer.alloc(0), NO_LEASE);
  before.end();
  const seen: string[] = [];
  const watched = new Promise<void>((resolve, reject) => {
    state.hub.watch(k('k'), k('l'), 0, {
      deliver(_watcher, events) {
        for (const { type, key, revision } of events) seen.push(`${type} ${key} ${revision}`);
        resolve();
        return true;
      },
      compacted: reject,
      failed: reject,
    });
  });
  expect(apply(deleteFrom('k'))).toMatchObject({ revision: 3 });
  await watched;
  expect(seen).toEqual(keys.map((key) => `delete ${key} 3`));
});

it('a transaction nested to the maximum depth is applied', () => {
  const nested = (levels: number): TxnRequest => {
    let request: TxnRequest = { compare: [], success: [put('a', 'deep')], failure: [] };
    for (let depth = 1; depth < levels; depth++) {
      const inner: RequestOp = { request: { case: 'requestTxn', value: request } };
      request = { compare: [], success: [inner], failure: [] };
    }
    return request;
  };
  const deepest = nested(limits.txnDepthMax);
  expect(finish(applyTxn(deepest, state))).toMatchObject({ revision: 2 });
});

describe('a transaction of several steps', () => {
  const KEYS = Array.from({ length: 110 }, (_, i) => `k${100 + i}`);
  const isNew = (key: string, rangeEnd = EMPTY_KEY): Compare => ({
    key: k(key),
    rangeEnd,
    result: CompareResult.EQUAL,
    target: CompareTarget.VERSION,
    targetUnion: { case: 'version', value: 1 },
  });

  beforeEach(() => {
    const { stepKeysMax } = limits;
    onTestFinished(() => void Object.assign(limits, { stepKeysMax }));
    Object.assign(limits, { stepKeysMax: 50 });
    const outcome = apply(...KEYS.map((key) => put(key, key)));
    expect(outcome).toMatchObject({ revision: 2, responses: { length: KEYS.length } });
  });

  it.each([0, 48, 49, 50, 99, 109])('fails if only key %i differs from its compares', (at) => {
    const outcomes = () =>
      [KEYS.map((key) => isNew(key)), [isNew('k', FROM_KEY)]].map((compare) =>
        finish(applyTxn({ compare, success: [], failure: [] }, state)),
      );
    expect(outcomes()).toMatchObject([{ succeeded: true }, { succeeded: true }]);
    apply(put(`k${100 + at}`, 'changed'));
    expect(outcomes()).toMatchObject([{ succeeded: false }, { succeeded: false }]);
  });

  it('that only reads sees none of the writes between its steps', () => {
    const compare = [...KEYS.map((key) => isNew(key)), isNew('k', FROM_KEY)];
    const request = { compare, success: [range('k209', 0)], failure: [] };
    const expected = finish(readTxn(request, state));
    const steps = readTxn(request, state);
    let step = steps.next();
    for (; step.done !== true; step = steps.next()) apply(put('k209', 'changed'));
    expect([step.value, state.store.revision > 4]).toEqual([expected, true]);
  });

  it('deletes all keys of a lease in one revision, which no step shows early', () => {
    const visible = () => KEYS.filter((key) => stored(key) !== null).length;
    expect(Array.from(deleteKeys(KEYS.map(k), state), visible)).toEqual([110, 110]);
    expect([visible(), state.store.revision]).toEqual([0, 3]);
  });
});
