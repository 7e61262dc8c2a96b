// The v2 store's conditions, events and waits, and what a restart or a snapshot keeps of them.
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { MemoryRows } from '../../../test/support/memory-rows.ts';
import { finish } from '../../base/steps.ts';
import { EMPTY_V2_REQUEST, type V2Request } from '../../codec/v2-request.ts';
import { v2Backend } from '../backend.ts';
import { v2Limits } from '../limits.ts';
import { cleanPath, formatTime, type KeyEvent, parseTime } from './node.ts';
import type { Store } from './store.ts';
import { sizeOf } from './tree.ts';
import { matchesHistory, matchesLive } from './waits.ts';

type Fields = Partial<V2Request>;

const NOW_MS = Date.UTC(2030, 0);
const inSeconds = (seconds: number) => BigInt(NOW_MS + seconds * 1000) * 1_000_000n;
const yieldToLoop = async () => undefined;
const open = async (from: MemoryRows, applied = 9) =>
  (await v2Backend.open(from, applied, {
    clock: { now: () => NOW_MS },
    yieldToLoop,
  } as never)) as Store;

let rows: MemoryRows;
let store: Store;

function apply(line: string, fields: Fields = {}, raftIndex = 20) {
  const [method = '', path = ''] = line.split(' ');
  return finish(store.apply({ ...EMPTY_V2_REQUEST, method, path, ...fields }, raftIndex)).v2;
}

function eventsOf({ history }: Store, since = 0): KeyEvent[] {
  const events: KeyEvent[] = [];
  history.find(since, (event) => {
    events.push(event);
    return false;
  });
  return events;
}

function stateOf(one: Store) {
  const { index, missedUpTo, tree, history } = one;
  return structuredClone({
    index,
    missedUpTo,
    root: tree.root,
    bytes: tree.bytes,
    start: history.start,
    events: eventsOf(one),
  });
}

// The file /1/f is created at index 1 and modified at 2. /1/d holds a file, and /1/e is empty.
beforeEach(async () => {
  rows = new MemoryRows();
  store = await open(rows, 0);
  apply('PUT /1/f', { value: 'old' });
  apply('PUT /1/f', { value: 'v', prevExist: true });
  apply('PUT /1/d/x');
  apply('PUT /1/e', { dir: true });
});

describe('the v2 write', () => {
  const MESSAGES: Record<number, [number, string]> = {
    100: [404, 'Key not found'],
    101: [412, 'Compare failed'],
    102: [403, 'Not a file'],
    104: [400, 'Not a directory'],
    105: [412, 'Key already exists'],
    107: [400, 'Root is read only'],
    108: [403, 'Directory not empty'],
  };

  it.each<[string, Fields, number, string]>([
    ['PUT /1/f', { prevExist: false }, 105, '/1/f'],
    ['PUT /1/f', { prevExist: false, prevValue: 'v' }, 105, '/1/f'],
    ['PUT /1/n/m', { prevExist: true }, 100, '/1/n'],
    ['PUT /1/n', { prevValue: 'v' }, 100, '/1/n'],
    ['PUT /1/n', { refresh: true }, 100, '/1/n'],
    ['PUT /1/f', { prevValue: 'old', prevExist: true }, 101, '[old != v]'],
    ['PUT /1/f', { prevValue: 'old', refresh: true }, 101, '[old != v]'],
    ['PUT /1/f', { prevValue: 'old', prevIndex: 2n }, 101, '[old != v]'],
    ['PUT /1/f', { prevValue: 'v', prevIndex: 3n }, 101, '[3 != 2]'],
    ['DELETE /1/f', { prevValue: 'V', prevIndex: 1n }, 101, '[V != v] [1 != 2]'],
    ['PUT /1/f/x', {}, 104, '/1/f'],
    ['DELETE /1/f/x', {}, 104, '/1/f'],
    ['PUT /1/d', {}, 102, '/1/d'],
    ['PUT /1/d', { prevExist: true, value: 'v' }, 102, '/1/d'],
    ['DELETE /1/d', { prevIndex: 3n, recursive: true }, 102, '/1/d'],
    ['DELETE /1/e', {}, 102, '/1/e'],
    ['DELETE /1/d', { dir: true }, 108, '/1/d'],
    ['DELETE /1', { recursive: true }, 107, '/'],
    ['DELETE /1', { prevIndex: 1n }, 102, '/1'],
    ['PUT /1/../0/version', {}, 107, '/'],
    ['PUT /10', {}, 107, '/'],
  ])(
    '%s with the fields %o fails with error code %i and changes nothing',
    (line, fields, errorCode, cause) => {
      const before = stateOf(store);
      const [status, message] = MESSAGES[errorCode] ?? [];
      expect(apply(line, fields)).toMatchObject({ errorCode, cause, index: 4, status, message });
      expect(stateOf(store)).toEqual(before);
    },
  );

  const TTL = { expiration: inSeconds(1.5) };
  const SHOWN_TTL = { expiration: '2030-01-01T00:00:01.5Z', ttl: 2 };

  it.each<[string, Fields, string, object, number?]>([
    ['PUT /1/f', { value: 'w' }, 'set', { value: 'w' }, 2],
    ['PUT /1/f', { refresh: true, ...TTL }, 'set', { value: 'v', ...SHOWN_TTL }, 2],
    ['PUT /1/f', { prevExist: true, value: 'w' }, 'update', { value: 'w', createdIndex: 1 }, 2],
    [
      'PUT /1/f',
      { prevValue: 'v', prevIndex: 2n, refresh: true, ...TTL },
      'compareAndSwap',
      { value: 'v', createdIndex: 1, ...SHOWN_TTL },
      2,
    ],
    [
      'PUT /1/d',
      { prevExist: true, ...TTL },
      'update',
      { dir: true, createdIndex: 3, ...SHOWN_TTL },
      3,
    ],
    ['PUT /1/é/b/c', { prevExist: false, refresh: true, value: 'ü' }, 'create', { value: 'ü' }],
    ['PUT /1/n', { expiration: 10n ** 17n }, 'set', { value: '' }],
    ['PUT /2', { dir: true, value: 'ignored' }, 'set', { dir: true }],
    ['POST /1/d', {}, 'create', { key: '/1/d/00000000000000000005', value: '' }],
    ['DELETE /1/f', { prevIndex: 2n }, 'compareAndDelete', { createdIndex: 1 }, 2],
    ['DELETE /1/e', { dir: true }, 'delete', { dir: true, createdIndex: 4 }, 4],
    ['DELETE /1/d', { recursive: true }, 'delete', { dir: true, createdIndex: 3 }, 3],
  ])(
    '%s with the fields %o reports the action "%s", and its result survives a restart',
    async (line, fields, action, node, previous = undefined) => {
      const key = line.split(' ')[1];
      expect(apply(line, fields)).toEqual({
        action,
        node: { key, createdIndex: 5, modifiedIndex: 5, ...node },
        prevNode: previous && expect.objectContaining({ key, modifiedIndex: previous }),
      });
      expect(stateOf(await open(rows))).toEqual(stateOf(store));
    },
  );

  it('that updates a directory preserves its modified index, and is counted in the stats', () => {
    apply('PUT /1/d', { prevExist: true });
    apply('DELETE /1/n');
    expect(apply('QGET /1/f')).toBeNull();
    expect(store.get('/1/d').modified).toBe(3);
    expect(store.stats).toMatchObject({ setsSuccess: 3, updateSuccess: 2, deleteFail: 1 });
  });
});

it('v2 keys expire in order of time and then path, unless they were refreshed, replaced or deleted', () => {
  for (const name of ['b', 'c', 'a', 'refreshed', 'kept', 'd/y'])
    apply(`PUT /1/${name}`, { expiration: inSeconds(2) });
  apply('PUT /1/d', { prevExist: true, expiration: inSeconds(1) });
  apply('PUT /1/refreshed', { refresh: true, expiration: inSeconds(2) + 1n });
  apply('PUT /1/kept', { prevExist: true, time: inSeconds(9) });
  const since = store.index + 1;
  apply('SYNC', { time: inSeconds(2) });
  expect(eventsOf(store, since)).toMatchObject(
    [...'dabc'].map((name) => ({ action: 'expire', node: { key: `/1/${name}` } })),
  );
  expect([store.stats.expireCount, store.tree.nextToExpire?.path]).toEqual([4, '/1/refreshed']);
});

describe('a v2 watch', () => {
  it.each<[string, boolean, string, Fields, string]>([
    ['/1/f', false, 'PUT /1/f', {}, 'live and past'],
    ['/1/f', true, 'PUT /1/ff', {}, 'no'],
    ['/1/f', false, 'PUT /1/f', { refresh: true }, 'no'],
    ['/1/f', false, 'PUT /1/f', { refresh: true, prevValue: 'v' }, 'no'],
    ['/1/d', false, 'PUT /1/d/x', {}, 'no'],
    ['/1', true, 'PUT /1/d/x', {}, 'live and past'],
    ['/1', true, 'PUT /1/d/_x', {}, 'past'],
    ['/1/_d', true, 'PUT /1/_d/x', {}, 'live and past'],
    ['/1/d/x', false, 'DELETE /1/d', { recursive: true }, 'live and past'],
    ['/1/d/x', false, 'SYNC', { time: inSeconds(1) }, 'live and past'],
    ['/1/dd', false, 'DELETE /1/d', { recursive: true }, 'past'],
    ['/1/f', false, 'DELETE /1/d', { recursive: true }, 'no'],
    ['/1/d/x', false, 'PUT /1/d', { prevExist: true }, 'no'],
    ['/1/f/x', false, 'DELETE /1/f', {}, 'no'],
    ['/2', true, 'PUT /2/users/root', {}, 'no'],
  ])(
    'on %s (recursive: %s), given the request %s with the fields %o, receives %s events',
    (path, recursive, line, fields, seen) => {
      apply('PUT /1/d', { prevExist: true, expiration: inSeconds(1) });
      const wait = { path, recursive, since: 6, wake: vi.fn() };
      store.waits.add(wait);
      apply(line, fields);
      const events = eventsOf(store, 6);
      const live = events.filter((event) => matchesLive(wait, event));
      expect(live).toHaveLength(Number(seen.includes('live')));
      expect(wait.wake.mock.calls.flat()).toEqual(live);
      expect(
        store.history.find(6, (event) => matchesHistory(wait, event))?.node.modifiedIndex,
      ).toBe(seen.includes('past') ? 6 : undefined);
    },
  );

  it('fires once, on the first event at or after its index, or when the store is replaced', async () => {
    const waits = [5, 6, 99].map((since) => ({
      path: '/1/f',
      recursive: false,
      since,
      wake: vi.fn(),
    }));
    for (const wait of waits) store.waits.add(wait);
    for (let i = 0; i < 3; i++) apply('PUT /1/f');
    const next = await open(rows);
    next.inherit(store);
    for (const wait of waits) store.waits.remove(wait);
    expect(waits.map(({ wake }) => wake.mock.calls.flat())).toMatchObject([
      [{ node: { modifiedIndex: 5 } }],
      [{ node: { modifiedIndex: 6 } }],
      [null],
    ]);
    expect(next.stats).toEqual(store.stats);
  });
});

describe('the v2 event history', () => {
  it('covers the last 1000 indexes, in order after a restart', async () => {
    store.clusterChanged('remove-node');
    for (let i = 0; i < 992; i++) store.clusterChanged('add-node');
    for (let i = 0; i < 3; i++) apply('PUT /1/f');
    store.clusterChanged('add-node');
    expect(store.history.start).toBe(3);
    expect(eventsOf(store).map(({ node }) => node.modifiedIndex)).toEqual([3, 4, 999, 1000, 1001]);
    expect(stateOf(await open(rows))).toEqual(stateOf(store));
  });

  it('is limited in size, counting the events from before a restart', async () => {
    const value = 'x'.repeat(v2Limits.historyBytesMax / 2);
    apply('PUT /1/a', { value });
    store = await open(rows);
    expect(store.history.start).toBe(1);
    apply('PUT /1/b', { value });
    expect([store.history.start, eventsOf(store).length]).toEqual([6, 1]);
  });
});

describe('a v2 store snapshot', () => {
  const save = async (clusterVersion: string, from = rows) =>
    Buffer.from(
      await v2Backend.save(
        from as never,
        { members: [], removed: new Set(), clusterVersion },
        yieldToLoop,
      ),
    ).toString();
  const restore = async (text: string) => {
    const restored = new MemoryRows();
    await v2Backend.restore(restored, { data: Buffer.from(text) } as never, yieldToLoop);
    return open(restored);
  };

  it.each(['', '3.5.0', '3.6.0'])(
    'of cluster version "%s" keeps keys, users, TTLs and history',
    async (version) => {
      apply('PUT /2/users/root', { value: '"' });
      apply('PUT /1/d/"/y', { expiration: inSeconds(3) + 7n });
      apply('DELETE /1/f');
      const text = await save(version);
      expect(stateOf(await restore(text))).toEqual(stateOf(store));
      // etcd 3.6 panics if it sees a key.
      expect(Object.keys(JSON.parse(text).Root.Children[1].Children)).toEqual(
        version === '3.6.0' ? [] : ['d', 'e'],
      );
    },
  );

  it("has the layout of etcd's store, with a complete event for each index", async () => {
    store.clusterChanged('add-node');
    const { Root, WatcherHub } = JSON.parse(await save('3.4.0'));
    expect(Root).toMatchObject({ Path: '/', ExpireTime: '0001-01-01T00:00:00Z', Value: '' });
    expect(WatcherHub.EventHistory).toMatchObject({
      StartIndex: 1,
      LastIndex: 5,
      Queue: { Size: 5, Front: 0, Back: 5, Capacity: 1000 },
    });
    const node = {
      key: '/0',
      value: null,
      dir: false,
      expiration: null,
      ttl: 0,
      modifiedIndex: 5,
      createdIndex: 5,
    };
    expect(WatcherHub.EventHistory.Queue.Events.slice(4)).toEqual([
      { action: 'set', node, prevNode: null, refresh: false },
      ...Array(995).fill(null),
    ]);
  });

  it('from etcd is restored with refresh events and a wrapped history ring buffer', async () => {
    const saved = JSON.parse(await save('3.4.0'));
    const history = saved.WatcherHub.EventHistory;
    const [, second, third, fourth] = history.Queue.Events;
    history.StartIndex = 2;
    history.Queue.Events = [fourth, second, { ...third, refresh: true }];
    expect(stateOf(await restore(JSON.stringify(saved)))).toMatchObject({
      start: 2,
      events: [{ action: 'update' }, { node: { key: '/1/e' } }],
    });
  });

  it('without v2 data marks the restored store as incomplete', async () => {
    const ofGo = (await save('3.5.0')).replace('3.5.0', '3.6.0');
    for (const text of ['', ofGo, await save('3.5.0', new MemoryRows())]) {
      expect(await restore(text)).toMatchObject({ missedUpTo: 9, isEmpty: true });
    }
  });
});

it('a v2 store that has missed writes ignores new ones until an ALIGN log entry covers the missed indexes', async () => {
  apply('ALIGN', { since: 20 });
  expect([store.index, store.hasData]).toEqual([4, true]);
  rows = new MemoryRows();
  store = await open(rows);
  expect(apply('PUT /1/a', { since: 20 }, 20)).toBeNull();
  apply('ALIGN', { since: 19 }, 21);
  expect(await open(rows)).toMatchObject({ missedUpTo: 20, isEmpty: true });
  apply('ALIGN', { since: 20 }, 600);
  expect(stateOf(await open(rows))).toMatchObject({ missedUpTo: 0, index: 1200, start: 201 });
  apply('PUT /2/roles/guest');
  expect(store.hasData).toBe(false);
  apply('PUT /2/users/root');
  expect(store.hasData).toBe(true);
});

it('the v2 store yields to other work while it deletes many keys', () => {
  for (let i = 0; i < 400; i++) apply(`PUT /1/d/${i}`);
  const steps = store.apply(
    { ...EMPTY_V2_REQUEST, method: 'DELETE', path: '/1/d', recursive: true },
    9,
  );
  store.backlog.allow();
  expect([...steps]).toHaveLength(2);
  const { size } = rows;
  store.backlog.step();
  expect(rows.size).toBe(size - 50);
});

it.each(['plain', '"', '\\', '\n', 'é€'])(
  'the size of a v2 key counts its value %j at the JSON-encoded length',
  (value) => {
    expect(sizeOf({ path: '/1/a', value })).toBe(140 + Buffer.byteLength(JSON.stringify(value)));
  },
);

it('the v2 store normalizes key paths as Go does', () => {
  const paths = ['', 'a', '/a/', '/a//b', '/a/./b', '/a/../..', '/a/.b'];
  expect(paths.map(cleanPath)).toEqual(['/', '/a', '/a', '/a/b', '/a/b', '/', '/a/.b']);
});

it.each([
  [10n ** 10n, '1970-01-01T00:00:10Z'],
  [10n, '1970-01-01T00:00:00.00000001Z'],
  [-1n, '1969-12-31T23:59:59.999999999Z'],
])('a v2 timestamp of %i ns is formatted as %s and parsed back', (ns, text) => {
  expect([formatTime(ns), parseTime(text)]).toEqual([text, ns]);
});
