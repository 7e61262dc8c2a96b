import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { MemoryRows } from '../../test/support/memory-rows.ts';
import { must } from '../base/assert.ts';
import { EtcdError, errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { finish, sorted } from '../base/steps.ts';
import { type Key, keyFromText, type LeaseId, NO_LEASE } from '../base/types.ts';
import { SortOrder, SortTarget } from '../codec/gen/etcdserverpb.ts';
import { decodeKeyValue, type EncodedKeyValue, keyOf } from '../codec/key-value.ts';
import type { Event } from './event.ts';
import type { KeyState } from './key-index.ts';
import { FROM_KEY } from './key-range.ts';
import { type RangeResult, type ReadOptions, readOptions } from './range.ts';
import { parseRecordKey, recordRowKey, tombstoneRowKey } from './record.ts';
import { KvStore } from './store.ts';
import type { DeletedKey } from './write-txn.ts';

const k = keyFromText;
const NONE = '' as Key;
const LEASE = 0x1an as LeaseId;
const never = new AbortController().signal;
const noPause = () => Promise.resolve();

let rows = new MemoryRows();
let store: KvStore;

beforeEach(async () => {
  rows = new MemoryRows();
  store = await KvStore.open(rows);
});

function put(key: string, value = 'v', lease = NO_LEASE): void {
  const txn = store.write();
  txn.put(k(key), Buffer.from(value), lease);
  txn.end();
}

function remove(key: string, rangeEnd: Key = NONE): number {
  const txn = store.write();
  const deleted = finish(txn.deleteRange(k(key), rangeEnd, () => {}));
  txn.end();
  return deleted;
}

function range(key: string, rangeEnd: Key = NONE, more: Partial<ReadOptions> = {}): RangeResult {
  const result = store.range({ ...readOptions(k(key), rangeEnd), ...more });
  if (result instanceof EtcdError) throw result;
  return result;
}

function refusal(key: string, more: Partial<ReadOptions>): unknown {
  return store.range({ ...readOptions(k(key)), ...more });
}

const keysOf = (result: RangeResult) => result.kvs.map(keyOf).join(' ');
const valueOf1 = (kv: EncodedKeyValue) => Buffer.from(decodeKeyValue(kv).value).toString();
const all: readonly [string, Key] = ['\x00', FROM_KEY];

describe('revisions', () => {
  it('begin at 1, with nothing in the store', () => {
    expect(range('a')).toEqual({ kvs: [], count: 0, more: false, revision: 1 });
    expect(store.compactRevision).toBe(-1);
  });

  it('grow by one per request that changes something', () => {
    put('a', 'x');
    expect(store.revision).toBe(2);
    put('a', 'x');
    expect(store.revision).toBe(3);
    const [kv] = range('a').kvs;
    expect(decodeKeyValue(must(kv, 'a'))).toMatchObject({
      createRevision: 2,
      modRevision: 3,
      version: 2,
    });
  });

  it('do not grow when a delete matches nothing', () => {
    put('a');
    expect(remove('b')).toBe(0);
    expect(remove('b', k('a'))).toBe(0);
    expect(store.revision).toBe(2);
  });

  it('of a key that is deleted and put again start with a new createRevision and version 1', () => {
    put('a');
    remove('a');
    put('a');
    const state = store.get(k('a'));
    expect(state).toMatchObject({ createRevision: 4, modRevision: 4, version: 1 });
  });
});

describe('a write transaction', () => {
  it('gives all its changes one revision, in order', () => {
    put('b', 'old', LEASE);
    const txn = store.write();
    expect(txn.revision).toBe(2);
    txn.put(k('c'), Buffer.from('1'), NO_LEASE);
    expect(txn.revision).toBe(3);
    const deleted: DeletedKey[] = [];
    finish(txn.deleteRange(k('a'), FROM_KEY, (item) => deleted.push(item)));
    expect(deleted.map((item) => item.key)).toEqual(['b', 'c']);
    expect(deleted.map((item) => item.prevLease)).toEqual([LEASE, NO_LEASE]);
    expect(deleted.map((item) => valueOf1(must(item.prev, 'prev')))).toEqual(['old', '1']);
    expect(finish(txn.deleteRange(k('a'), FROM_KEY, () => {}))).toBe(0);
    const { revision, events } = txn.end();
    expect(revision).toBe(3);
    expect(events.map(summary)).toEqual(['put c 3', 'delete b 3', 'delete c 3']);
    expect(store.keyCount).toBe(0);
  });

  it('reads its own changes by default, and the old values when given an earlier revision', () => {
    put('a', 'before');
    const txn = store.write();
    const before = finish(txn.range(readOptions(k('a')))) as RangeResult;
    expect(before.revision).toBe(2);
    txn.put(k('a'), Buffer.from('after'), NO_LEASE);
    const after = finish(txn.range(readOptions(k('a')))) as RangeResult;
    expect(after.revision).toBe(3);
    expect(after.kvs.map(valueOf1)).toEqual(['after']);
    const pinned = finish(txn.range({ ...readOptions(k('a')), revision: 2 })) as RangeResult;
    expect(pinned.kvs.map(valueOf1)).toEqual(['before']);
    txn.end();
  });

  it('returns the previous pair and lease from a put', () => {
    put('a', 'one', LEASE);
    const txn = store.write();
    const first = txn.put(k('a'), Buffer.from('two'), NO_LEASE);
    expect(first.prevLease).toBe(LEASE);
    expect(valueOf1(must(first.prev, 'prev'))).toBe('one');
    expect(txn.put(k('a'), Buffer.from('three'), NO_LEASE, false).prev).toBeNull();
    expect(txn.put(k('new'), Buffer.from('x'), NO_LEASE)).toEqual({
      prev: null,
      prevLease: NO_LEASE,
    });
    txn.end();
  });

  it('carries complete pairs in put events, and key and revision in delete events', () => {
    const txn = store.write();
    txn.put(k('a'), Buffer.from('x'), LEASE);
    txn.delete(k('a'));
    const [putEvent, deleteEvent] = txn.end().events as [Event, Event];
    expect(decodeKeyValue(putEvent.kv)).toMatchObject({ key: 'a', version: 1, lease: LEASE });
    expect(putEvent).toMatchObject({ revision: 2, createRevision: 2, version: 1, lease: LEASE });
    expect(Buffer.from(deleteEvent.kv).toString('hex')).toBe('0a01611802');
    expect(deleteEvent).toMatchObject({ revision: 2, createRevision: 0, version: 0 });
  });

  it('is exclusive and can end only once', () => {
    const txn = store.write();
    expect(() => store.write()).toThrow('one write transaction');
    expect(() => store.compact(1)).toThrow('a request of its own');
    txn.end();
    expect(() => txn.end()).toThrow('ends once');
    expect(() => txn.put(k('a'), Buffer.from(''), NO_LEASE)).toThrow('no changes');
  });
});

describe('while a write transaction is unfinished,', () => {
  it('every kind of read sees the previous revision', async () => {
    for (let i = 0; i < 9; i++) put(`k${i}`, `${i}`, i < 2 ? LEASE : NO_LEASE);
    const all = readOptions(k('k'), FROM_KEY);
    const view = async () => {
      const live: string[] = [];
      const visit = ({ key, version, lease }: KeyState) => live.push(`${key} ${version} ${lease}`);
      finish(store.visitRange(k('k'), FROM_KEY, (state) => visit(state) > 0));
      return {
        all: store.range(all),
        first: store.range({ ...all, limit: 1 }),
        count: store.range({ ...all, countOnly: true }),
        newest: store.range({ ...all, sortTarget: SortTarget.MOD, sortOrder: SortOrder.DESCEND }),
        gone: store.get(k('k1'))?.lease,
        changed: store.get(k('k8'))?.version,
        added: store.get(k('l')),
        latest: store.latest(k('k8')),
        hash: await store.hashKv(0),
        live,
      };
    };
    const before = await view();
    expect(before.live).toHaveLength(9);
    const txn = store.write();
    txn.put(k('k8'), Buffer.from('changed'), NO_LEASE);
    txn.put(k('l'), Buffer.from('added'), NO_LEASE);
    finish(txn.deleteRange(k('k0'), k('k5'), () => {}));
    expect(await view()).toEqual(before);
    expect(finish(txn.range({ ...all, countOnly: true }))).toMatchObject({ count: 5 });
    txn.end();
    expect(store.range(all)).toMatchObject({ count: 5, revision: store.revision });
  });
});

function summary(event: Event): string {
  return `${event.type} ${event.key} ${event.revision}`;
}

describe('key ranges', () => {
  beforeEach(() => {
    for (const key of ['\x00', 'a', 'a\x00', 'aa', 'b', '\xff']) {
      const txn = store.write();
      txn.put(key as Key, Buffer.from('v'), NO_LEASE);
      txn.end();
    }
  });

  it.each([
    ['a', '', ['a']],
    ['a', 'b', ['a', 'a\x00', 'aa']],
    ['a', '\x00', ['a', 'a\x00', 'aa', 'b', '\xff']],
    ['\x00', '\x00', ['\x00', 'a', 'a\x00', 'aa', 'b', '\xff']],
    ['b', 'a', []],
    ['b', 'b', []],
    ['\xff', '\x00', ['\xff']],
    ['c', '', []],
  ])('select and count the keys from %j to %j', (key, rangeEnd, expected) => {
    const result = store.range(readOptions(key as Key, rangeEnd as Key)) as RangeResult;
    expect(result.kvs.map(keyOf)).toEqual(expected);
    expect(result.count).toBe(expected.length);
    const counted = store.range({
      ...readOptions(key as Key, rangeEnd as Key),
      countOnly: true,
    });
    expect(counted).toEqual({ kvs: [], count: expected.length, more: false, revision: 7 });
  });
});

describe('reads at a revision', () => {
  beforeEach(() => {
    put('a', '1');
    put('a', '2');
    put('b', '3');
    remove('a');
  });

  it('return the historical values', () => {
    const seen = [1, 2, 3, 4, 5].map((revision) => {
      const result = range('a', FROM_KEY, { revision });
      return result.kvs.map((kv) => `${keyOf(kv)}=${valueOf1(kv)}`).join(' ');
    });
    expect(seen).toEqual(['', 'a=1', 'a=2', 'a=2 b=3', 'b=3']);
    expect(range('a', FROM_KEY, { revision: 2 }).revision).toBe(5);
    expect(range('a', FROM_KEY, { revision: 4, countOnly: true }).count).toBe(2);
  });

  it('use the current revision for 0 and below', () => {
    expect(keysOf(range('a', FROM_KEY, { revision: -7 }))).toBe('b');
  });

  it('reject a future revision', () => {
    expect(refusal('a', { revision: 6 })).toBe(errors.futureRev);
    expect(refusal('a', { revision: Number.MAX_SAFE_INTEGER })).toBe(errors.futureRev);
  });

  it('reject a compacted revision before its rows are deleted', () => {
    expect(store.compact(4)).toBeNull();
    expect(refusal('a', { revision: 3 })).toBe(errors.compacted);
    expect(keysOf(range('a', FROM_KEY, { revision: 4 }))).toBe('a b');
    expect(store.at(k('a'), 3)).toBeNull();
    expect(valueOf1(must(store.at(k('a'), 4), 'a at 4'))).toBe('2');
    expect(store.at(k('a'), 5)).toBeNull();
  });
});

describe('in a range read,', () => {
  beforeEach(() => {
    // create: c 2, a 3, b 4, e 5, d 6; mod: a 3, e 5, d 6, b 7, c 9; version: c 3, b 2
    for (const key of ['c', 'a', 'b', 'e', 'd'])
      put(key, `value of ${'edcba'['abcde'.indexOf(key)]}`);
    put('b', 'value of d');
    put('c', 'value of c');
    put('c', 'value of c');
  });

  it('limit truncates the result, and count ignores it', () => {
    const result = range(...all, { limit: 2 });
    expect(keysOf(result)).toBe('a b');
    expect(result).toMatchObject({ more: true, count: 5 });
    expect(range(...all, { limit: 5 })).toMatchObject({ more: false, count: 5 });
    expect(range(...all, { limit: -1 }).kvs).toHaveLength(5);
    expect(range(...all, { limit: 2, countOnly: true })).toMatchObject({
      kvs: [],
      more: false,
      count: 5,
    });
  });

  it('limit and count apply correctly at a historical revision', () => {
    const result = range(...all, { limit: 2, revision: 5 });
    expect(keysOf(result)).toBe('a b');
    expect(result).toMatchObject({ more: true, count: 4 });
  });

  it('revision filters are inclusive, and count ignores them', () => {
    expect(keysOf(range(...all, { minModRevision: 6, maxModRevision: 7 }))).toBe('b d');
    expect(keysOf(range(...all, { minCreateRevision: 5 }))).toBe('d e');
    expect(keysOf(range(...all, { maxCreateRevision: 3 }))).toBe('a c');
    const one = range(...all, { minModRevision: 9 });
    expect(keysOf(one)).toBe('c');
    expect(one).toMatchObject({ count: 5, more: false });
    expect(range(...all, { minModRevision: 5, limit: 2 })).toMatchObject({ more: true, count: 5 });
    expect(range('a', NONE, { minModRevision: 4 })).toMatchObject({ kvs: [], count: 1 });
  });

  it.each([
    [SortTarget.KEY, SortOrder.DESCEND, 'e d c b a'],
    [SortTarget.CREATE, SortOrder.ASCEND, 'c a b e d'],
    [SortTarget.CREATE, SortOrder.DESCEND, 'd e b a c'],
    [SortTarget.MOD, SortOrder.ASCEND, 'a e d b c'],
    [SortTarget.MOD, SortOrder.NONE, 'a e d b c'],
    [SortTarget.VALUE, SortOrder.ASCEND, 'e d c b a'],
    [SortTarget.VERSION, SortOrder.DESCEND, 'c b a d e'],
  ])('keys are ordered by sortTarget %d and sortOrder %d', (sortTarget, sortOrder, expected) => {
    expect(keysOf(range(...all, { sortTarget, sortOrder }))).toBe(expected);
    const first = range(...all, { sortTarget, sortOrder: sortOrder || SortOrder.ASCEND, limit: 1 });
    expect(keysOf(first)).toBe(expected[0]);
    expect(first).toMatchObject({ more: true, count: 5 });
  });

  it('sorting by value compares all bytes of the values', () => {
    const begin = 'the same in all of them for a good while: ';
    const values = [
      '',
      'a',
      `${begin}\u00e4`,
      `${begin}b`,
      `${begin}`,
      `${begin}ba`,
      'th',
      '\u00ff',
    ];
    for (const [i, value] of values.entries()) put(`v${i}`, value);
    const byBytes = [...values.keys()].sort((a, b) =>
      Buffer.compare(Buffer.from(values[a] ?? ''), Buffer.from(values[b] ?? '')),
    );
    const expected = byBytes.map((i) => `v${i}`);
    const options = { sortTarget: SortTarget.VALUE, sortOrder: SortOrder.ASCEND };
    expect(keysOf(range('v', k('w'), options))).toBe(expected.join(' '));
    expect(keysOf(range('v', k('w'), { ...options, limit: 3 }))).toBe(
      expected.slice(0, 3).join(' '),
    );
  });

  it('sorting at a historical revision uses the metadata of that revision', () => {
    const options = { sortTarget: SortTarget.MOD, sortOrder: SortOrder.DESCEND, revision: 7 };
    expect(keysOf(range(...all, options))).toBe('b d e a c');
    const byVersion = { ...options, sortTarget: SortTarget.VERSION, limit: 1 };
    expect(keysOf(range(...all, byVersion))).toBe('b');
  });

  it('a sort target without a sort order sorts only the first limit + 1 keys', () => {
    // By key a b c come first; of these a was changed first.
    const result = range(...all, { sortTarget: SortTarget.MOD, limit: 2 });
    expect(keysOf(result)).toBe('a b');
    expect(result).toMatchObject({ more: true, count: 5 });
    const created = range(...all, { sortTarget: SortTarget.CREATE, limit: 2 });
    expect(keysOf(created)).toBe('c a');
  });

  it('only the returned keys are read from the backend', () => {
    rows.gets = 0;
    range(...all, { sortTarget: SortTarget.CREATE, sortOrder: SortOrder.ASCEND, limit: 1 });
    expect(rows.gets).toBe(1);
    range(...all, { limit: 2 });
    expect(rows.gets).toBe(3);
    range(...all, { countOnly: true });
    range(...all, { keysOnly: true });
    expect(rows.gets).toBe(3);
  });
});

describe('a keys-only read', () => {
  beforeEach(() => put('a', 'x', LEASE));
  const stripped = { key: 'a', createRevision: 2, modRevision: 2, version: 1 };
  const first = (more: Partial<ReadOptions>) =>
    decodeKeyValue(must(range('a', FROM_KEY, { keysOnly: true, ...more }).kvs[0], 'a'));

  it('omits values and leases', () => {
    const empty = { value: new Uint8Array(0), lease: NO_LEASE };
    expect(first({})).toEqual({ ...stripped, ...empty });
    expect(first({ sortTarget: SortTarget.MOD })).toEqual({ ...stripped, ...empty });
    put('a', 'y', LEASE);
    expect(first({ revision: 2 })).toEqual({ ...stripped, ...empty });
  });

  it('keeps the lease when sorting by value', () => {
    const result = first({ sortTarget: SortTarget.VALUE });
    expect(result).toEqual({ ...stripped, value: new Uint8Array(0), lease: LEASE });
  });

  it('of a single key omits the lease', () => {
    const result = range('a', NONE, { keysOnly: true });
    expect(decodeKeyValue(must(result.kvs[0], 'a')).lease).toBe(NO_LEASE);
  });
});

describe('an incremental range read', () => {
  const drain = (steps: Generator<void, RangeResult | EtcdError>, between: () => void) => {
    for (;;) {
      const step = steps.next();
      if (step.done) return step.value;
      between();
    }
  };

  it.each([0, 40])('is isolated from concurrent writes, at revision %d', (revision) => {
    for (let i = 0; i < 50; i++) put(`k${String(i).padStart(3, '0')}`);
    const options = { ...readOptions(k('k'), FROM_KEY), revision };
    const expected = store.range(options);
    let slices = 0;
    const result = drain(store.rangeSteps(options, store.revision, undefined, 7), () => {
      slices++;
      remove(`k${String(slices * 7).padStart(3, '0')}`);
      put(`k${String(slices).padStart(3, '0')}a`);
      put('k049', 'changed');
    });
    expect(slices).toBe(7);
    expect(result).toEqual(expected);
  });

  it('has the result of a read in one step with any options, in spite of writes', () => {
    const name = (i: number) => `k${(i * 37) % 131}`;
    for (let i = 0; i < 200; i++) put(name(i), `${i % 7}`, i % 3 === 0 ? LEASE : NO_LEASE);
    for (let i = 0; i < 20; i++) remove(name(3 * i));
    const variants = [
      {},
      { limit: 9 },
      { limit: 9, revision: 150 },
      { keysOnly: true, minModRevision: 90, limit: 40 },
      { countOnly: true, revision: 150 },
    ];
    const text = (result: unknown) => {
      const { kvs, ...rest } = result as RangeResult;
      return { ...rest, kvs: Buffer.concat(kvs).toString('latin1') };
    };
    let writes = 0;
    for (const sortTarget of Object.values(SortTarget)) {
      for (const sortOrder of Object.values(SortOrder)) {
        for (const variant of variants) {
          const options = { ...readOptions(k('k'), FROM_KEY), sortTarget, sortOrder, ...variant };
          const expected = store.range(options);
          let steps = 0;
          const found = drain(store.rangeSteps(options, store.revision, undefined, 8), () => {
            if (steps++ > 1) return;
            put(name(++writes), `${writes % 7}`);
            if (writes % 9 === 0) remove(name(5 * writes));
          });
          expect(text(found), JSON.stringify(options)).toEqual(text(expected));
        }
      }
    }
  });

  it('succeeds despite a compaction past its revision if hold() has pinned that revision', async () => {
    for (let i = 0; i < 20; i++) put(`k${i}`);
    const options = readOptions(k('k'), FROM_KEY);
    const expected = store.range(options);
    const held = store.rangeSteps(options, store.revision, undefined, 5);
    held.next();
    const letGo = store.hold(0);
    for (let i = 0; i < 20; i++) put(`k${i}`);
    expect(store.compact(41)).toBeNull();
    const compacting = store.runCompaction(noPause, never);
    expect(drain(held, () => {})).toEqual(expected);
    expect(store.range({ ...options, revision: 21 })).toBe(errors.compacted);
    expect(rows.get(recordRowKey(2, 0))).not.toBeNull();
    letGo();
    await compacting;
    expect(rows.get(recordRowKey(2, 0))).toBeNull();
  });

  it('that pins its revision does not prevent a waiting compaction from being aborted', async () => {
    put('a');
    put('a');
    store.hold(2);
    expect(store.compact(3)).toBeNull();
    const stopping = new AbortController();
    const compacting = store.runCompaction(noPause, stopping.signal);
    stopping.abort();
    await compacting;
    expect(store.compactionPending).toBe(true);
  });

  it('survives a compaction at its revision, and fails after one past it', async () => {
    for (let i = 0; i < 20; i++) put(`k${i}`);
    const options = readOptions(k('k'), FROM_KEY);
    const expected = store.range(options);
    const kept = store.rangeSteps(options, store.revision, undefined, 5);
    const overtaken = store.rangeSteps(options, store.revision, undefined, 5);
    kept.next();
    overtaken.next();
    for (let i = 0; i < 20; i++) put(`k${i}`);
    expect(store.compact(21)).toBeNull();
    await store.runCompaction(noPause, never);
    expect(drain(kept, () => {})).toEqual(expected);
    expect(store.compact(22)).toBeNull();
    await store.runCompaction(noPause, never);
    expect(drain(overtaken, () => {})).toBe(errors.compacted);
  });

  it('rejects a future revision', () => {
    expect(drain(store.rangeSteps({ ...readOptions(k('a')), revision: 9 }), () => {})).toBe(
      errors.futureRev,
    );
  });
});

describe('leases', () => {
  const leased = (from: KvStore) => {
    const found: [Key, LeaseId][] = [];
    from.forEachLeased((key, lease) => found.push([key, lease]));
    return found;
  };

  it('stay attached to live keys across a restart', async () => {
    put('a', 'x', LEASE);
    put('b', 'x', -5n as LeaseId);
    put('c', 'x', LEASE);
    put('c', 'x');
    put('d', 'x', LEASE);
    remove('d');
    const expected = [
      ['a', LEASE],
      ['b', -5n],
    ];
    expect(leased(store)).toEqual(expected);
    expect(leased(await KvStore.open(rows))).toEqual(expected);
  });
});

it('visitRange visits live keys until the visitor returns false', () => {
  for (const key of ['a', 'b', 'c']) put(key);
  remove('b');
  const seen: Key[] = [];
  finish(store.visitRange(k('a'), FROM_KEY, (state) => seen.push(state.key) < 5));
  expect(seen).toEqual(['a', 'c']);
  const once: Key[] = [];
  finish(store.visitRange(k('a'), FROM_KEY, (state) => once.push(state.key) < 1));
  expect(once).toEqual(['a']);
});

describe('the sizes of keys', () => {
  /** Returns each step as `key live+history`. */
  function sizes(revision = 0): string[][] {
    const steps = [];
    let next: Parameters<KvStore['keySizes']>[0] | null = {
      key: k('a'),
      rangeEnd: FROM_KEY,
      revision,
      keyRevision: 0,
    };
    while (next !== null) {
      const step = store.keySizes(next);
      if (step instanceof EtcdError) throw step;
      steps.push(step.sizes.map((size) => `${size.key} ${size.liveBytes}+${size.historyBytes}`));
      next = step.next;
    }
    return steps;
  }

  it('count live and historical bytes separately, and exclude compacted revisions', () => {
    put('a', '1');
    put('a', '22');
    put('b', '333');
    remove('b');
    put('a', '4444');
    expect([sizes(), sizes(3)]).toEqual([[['a 5+5', 'b 0+5']], [['a 3+2']]]);
    store.compact(5);
    expect(sizes()).toEqual([['a 5+3', 'b 0+1']]);
    store.compact(6);
    expect(sizes()).toEqual([['a 5+0']]);
    expect(() => sizes(5)).toThrow(errors.compacted);
  });

  it('are computed in bounded steps, even for a long history or skipped keys', () => {
    for (let i = 0; i < limits.stepKeysMax + 2; i++) put('a', '');
    put('b', '');
    expect(sizes()).toEqual([[`a 1+${limits.stepKeysMax - 1}`], ['a 0+2', 'b 1+0']]);
    for (let i = 0; i < limits.stepKeysMax; i++) put(`c${i}`);
    expect(sizes(1)).toEqual([[], []]);
  });
});

describe('an incremental read of all keys', () => {
  const all = readOptions(k('a'), FROM_KEY);

  it.each<[Partial<ReadOptions>, number]>([
    [{}, 2],
    [{ limit: 2 }, 0],
    [{ limit: 2, revision: 6 }, 2],
    [{ countOnly: true }, 0],
    [{ sortOrder: SortOrder.DESCEND }, 5],
    [{ sortOrder: SortOrder.DESCEND, limit: 1 }, 2],
  ])('with the options %o yields %i times when it reads six keys, two per step', (more, pauses) => {
    for (const key of 'abcdef') put(key);
    expect([...store.rangeSteps({ ...all, ...more }, undefined, undefined, 2)]).toHaveLength(
      pauses,
    );
  });

  it.each([
    {},
    { sortOrder: SortOrder.DESCEND },
    { sortTarget: SortTarget.VALUE, minModRevision: 9 },
  ])('with the options %o yields whenever a step reaches the byte limit', (more) => {
    for (const key of 'abcde') put(key, 'x'.repeat(limits.stepBytesMax / 2));
    expect([...store.rangeSteps({ ...all, ...more })]).toHaveLength(2);
  });

  it.each([{}, { limit: 5 }, { sortTarget: SortTarget.VALUE }])(
    'with the options %o reports the estimated and the actual size of the result',
    (more) => {
      for (const key of 'abcdef') put(key);
      const size = { bytes: 7, forecast: 0 };
      const { kvs } = finish(
        store.rangeSteps({ ...all, ...more }, undefined, size, 2),
      ) as RangeResult;
      const bytes = kvs.reduce((sum, { length }) => sum + length + 100, 0);
      expect(size).toEqual({ bytes: 7 + bytes, forecast: bytes });
    },
  );
});

it.each(['put', 'range'])(
  'a transaction tolerates a corrupt row in a %s, but throws any other error',
  (kind) => {
    put('a');
    const txn = store.write();
    const read = (error: Error) => {
      vi.spyOn(rows, 'get').mockImplementationOnce(() => {
        throw error;
      });
      return kind === 'put'
        ? txn.put(k('a'), Buffer.of(), NO_LEASE)
        : finish(txn.range(readOptions(k('a'))));
    };
    expect(txn.lacksPair).toBe(false);
    expect(read(Object.assign(new Error(), { kind: 'corrupt' }))).toMatchObject(
      kind === 'put' ? { prev: null } : { kvs: [], more: false },
    );
    expect(txn.lacksPair).toBe(true);
    expect(() => read(new Error('bug'))).toThrow('bug');
  },
);

it('isIndexed is true only for rows that the key index refers to', () => {
  for (const key of 'aab') put(key);
  const value = must(store.latest(k('a')), 'a pair');
  const keys = [recordRowKey(2, 0), recordRowKey(3, 0), recordRowKey(3, 1), recordRowKey(4, 0)];
  expect(keys.map((key) => store.isIndexed({ key, value }))).toEqual([true, true, false, false]);
});

it('revisions larger than 32 bits round-trip through backend keys', () => {
  const revision = { main: 0x12_3456_789a_bcde, sub: 0x1234_5678 };
  const parsed = [recordRowKey, tombstoneRowKey].map((name) =>
    parseRecordKey(name(revision.main, revision.sub)),
  );
  expect(parsed).toEqual([false, true].map((tombstone) => ({ ...revision, tombstone })));
});

it('the store marks large ranges and key size scans as bulk reads for the row cache', () => {
  const getExisting = vi.fn(rows.get.bind(rows));
  Object.assign(rows, { getExisting });
  for (let i = 0; i <= limits.rowsCachedPerReadMax; i++) put(`k${i}`);
  const all = { ...readOptions(k('k'), FROM_KEY), keyRevision: 0 };
  for (const [read, isBulk] of [
    [() => store.range({ ...all, limit: limits.rowsCachedPerReadMax }), false],
    [() => store.range(all), true],
    [() => store.chunk(all, 1), false],
    [() => store.keySizes(all), true],
  ] as const) {
    read();
    expect(getExisting.mock.lastCall?.at(1)).toBe(isBulk);
  }
});

it.each([Number.POSITIVE_INFINITY, 3000, 5])(
  'a sort of several runs is stable, and returns up to %d items',
  (max) => {
    const items = Array.from({ length: 5 * 2048 - 9 }, (_, i) => i);
    const compare = (a: number, b: number) => ((a * 7919) % 1009) - ((b * 7919) % 1009);
    const expected = items.toSorted(compare).slice(0, max);
    expect(finish(sorted(items, compare, max)).join()).toBe(expected.join());
  },
);

it('a deletion in steps reports each live key once, and leaves the right counts', () => {
  const { stepKeysMax } = limits;
  onTestFinished(() => void Object.assign(limits, { stepKeysMax }));
  Object.assign(limits, { stepKeysMax: 30 });
  const keys = Array.from({ length: 300 }, (_, i) => `k${100 + i}`);
  for (const key of keys) put(key, key);
  expect([remove('k150', k('k220')), remove('k370', k('k390'))]).toEqual([70, 20]);
  const txn = store.write();
  const seen: string[] = [];
  const visit = ({ prev }: DeletedKey) => seen.push(valueOf1(must(prev, 'a pair')));
  const count = finish(txn.deleteRange(k('k110'), k('k390'), visit));
  const expected = [...keys.slice(10, 50), ...keys.slice(120, 270)];
  expect([count, seen, txn.end().events.map(({ key }) => key)]).toEqual([190, expected, expected]);
  put('k200');
  const counts = ['k100', 'k200', 'k300'].map((key) => range(key, FROM_KEY, { countOnly: true }));
  expect([counts.map(({ count }) => count), store.keyCount]).toEqual([[21, 11, 10], 21]);
});
