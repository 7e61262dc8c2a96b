/**
 * A proxy's Watch streams whose clients read too slowly. The member, the transport and the timers
 * are fakes, so that each test decides when a stream is full or stalls.
 */

import { setImmediate as nextTurn } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { newAccount, newResponseMemory } from '../../../test/support/response-memory.ts';
import { eventually } from '../../../test/support/until.ts';
import { Code, type EtcdError } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { contiguous, type Message } from '../../base/message.ts';
import { keyFromText, NO_LEASE } from '../../base/types.ts';
import { RevisionRollbackError } from '../../client/errors.ts';
import type { WatchMessage } from '../../client/requester.ts';
import { eventRevision, WATCH_DEFAULTS } from '../../client/watch/events.ts';
import { NO_WATCH_ID, WatchMux } from '../../client/watch/watch-mux.ts';
import {
  decodeWatchResponse,
  encodeWatchRequest,
  type ResponseHeader,
  type WatchRequest,
  type WatchResponse,
} from '../../codec/gen/etcdserverpb.ts';
import { encodeKeyValue } from '../../codec/key-value.ts';
import { decode, encode } from '../../codec/wire.ts';
import type { GrpcCall } from '../../h2/grpc-call.ts';
import { systemClock } from '../../platform/clock.ts';
import { BacklogMemory } from './backlog.ts';
import { Downstream } from './downstream.ts';
import type { Upstream } from './upstream.ts';
import { UpstreamWatch } from './upstream-watch.ts';
import { WatchGroups } from './watch-groups.ts';
import { WatchStream } from './watch-stream.ts';

const key = keyFromText('a');
const EMPTY = decode(decodeWatchResponse, new Uint8Array(0));
const LIMITS = { ...limits };

function eventAt(modRevision: number): Uint8Array {
  const fields = { key, value: Buffer.from('v'), createRevision: 1, version: 1, lease: NO_LEASE };
  const pair = encodeKeyValue({ ...fields, modRevision });
  return Buffer.concat([Buffer.from([0x12, pair.length]), pair]);
}

interface MemberWatch {
  readonly mux: WatchMux;
  readonly send: (fields: Partial<WatchMessage>) => void;
  readonly fail: (error: unknown) => void;
  readonly reportsResume: boolean;
  next: number;
}

/** A member that starts at revision 10, and has one event in each revision. */
class Member {
  revision = 10;
  compacted = 0;
  isRestored = false;
  readonly watches = new Set<MemberWatch>();
  readonly paused = new Set<WatchMux>();

  get header() {
    return { clusterId: 1n, memberId: 1n, revision: this.revision, raftTerm: 1 } as ResponseHeader;
  }

  /** Makes `count` writes, and sends each watch what it lacks, in one response per revision. */
  async write(count: number): Promise<void> {
    this.revision += count;
    await nextTurn();
    for (const watch of this.watches) {
      const isRead = () => this.watches.has(watch) && !this.paused.has(watch.mux);
      if (watch.next < this.compacted)
        watch.send({ canceled: true, compactRevision: this.compacted });
      else if (this.isRestored && watch.next > this.revision + 1)
        watch.send({ canceled: true, compactRevision: this.revision });
      while (isRead() && watch.next <= this.revision)
        watch.send({ events: [eventAt(watch.next++)] });
    }
    await nextTurn();
  }
}

let member: Member;
let upstream: Upstream;
let shared: { groups: WatchGroups; backlogs: BacklogMemory };
let timers: Set<() => void>;

beforeEach(() => {
  member = new Member();
  timers = new Set();
  vi.spyOn(systemClock, 'every').mockImplementation((_ms, fn) => {
    timers.add(fn);
    return () => void timers.delete(fn);
  });
  vi.spyOn(WatchMux.prototype, 'requestProgress').mockReturnValue();
  vi.spyOn(WatchMux.prototype, 'pause').mockImplementation(function (this: WatchMux) {
    member.paused.add(this);
    return () => void member.paused.delete(this);
  });
  vi.spyOn(WatchMux.prototype, 'watch').mockImplementation(function (
    this: WatchMux,
    { startRevision },
    sink,
    { reportsResume = false } = {},
  ) {
    const send: MemberWatch['send'] = (fields) =>
      sink.message({ ...EMPTY, header: member.header, ...fields });
    const next = startRevision || member.revision + 1;
    const watch = { mux: this, send, fail: sink.fail, reportsResume, next };
    member.watches.add(watch);
    queueMicrotask(() => send({ created: true }));
    return { cancel: () => void member.watches.delete(watch) } as never;
  });
  upstream = {
    connection: { waits: { after: () => () => {} } },
    authorize: async () => member.header,
    statusOf: (error: EtcdError) => error,
  } as unknown as Upstream;
  shared = { groups: new WatchGroups(upstream), backlogs: new BacklogMemory() };
});

afterEach(() => {
  vi.restoreAllMocks();
  Object.assign(limits, LIMITS);
});

/** Lets `watchStallMs` pass. */
function stall(): void {
  for (let check = 0; check < 10; check++) for (const fn of [...timers]) fn();
}

/** Opens a stream with one watch for each start revision. The watches' IDs count from 0. */
async function open(starts: readonly number[], token?: string) {
  const responses: WatchResponse[] = [];
  const call = {
    metadata: new Map(token === undefined ? [] : [['token', token]]),
    account: newAccount(newResponseMemory()),
    bufferedBytes: 0,
    send: (message: Message) => responses.push(decode(decodeWatchResponse, contiguous(message))),
    end: vi.fn(),
    pause: vi.fn(),
    resume: vi.fn(),
    onMessage(_request: Uint8Array) {},
    onDrain() {},
    onCancel() {},
  };
  const client = new Downstream(call as unknown as GrpcCall, upstream);
  void new WatchStream(client, upstream, shared).serve();
  async function request(requestUnion: WatchRequest['requestUnion']): Promise<void> {
    call.onMessage(encode(encodeWatchRequest, { requestUnion }));
    for (let turn = 0; turn < 3; turn++) await nextTurn();
  }
  for (const startRevision of starts)
    await request({ case: 'createRequest', value: { ...WATCH_DEFAULTS, key, startRevision } });
  return {
    call,
    responses,
    request,
    fill: () => Object.assign(call, { bufferedBytes: limits.streamBufferedBytesMax + 1 }),
    async drain(): Promise<void> {
      call.bufferedBytes = 0;
      call.onDrain();
      await member.write(0);
    },
    /** The revisions of a watch's events, and the compaction that cancelled it. */
    seen: (id = 0) =>
      responses
        .filter(({ watchId }) => watchId === id)
        .flatMap(({ events, canceled, compactRevision }): unknown[] =>
          canceled ? [`compacted at ${compactRevision}`] : events.map(eventRevision),
        ),
  };
}

describe('a client', () => {
  it.each([
    ['a backlog with room', LIMITS.proxyBacklogBytesMax],
    ['a backlog that overflows', 1500],
  ])('that stalls with %s frees it, and later gets each event once', async (_, bytesMax) => {
    Object.assign(limits, { proxyBacklogBytesMax: bytesMax });
    const [slow, prompt] = [await open([0, 13]), await open([0])];
    await member.write(1);
    slow.fill();
    await member.write(4);
    expect(shared.backlogs.bytes).toBeGreaterThan(0);
    stall();
    await member.write(1);
    expect([shared.backlogs.bytes, slow.seen(0), slow.seen(1)]).toEqual([0, [11], []]);
    await slow.drain();
    await member.write(1);
    const all = [11, 12, 13, 14, 15, 16, 17];
    expect([prompt.seen(), slow.seen(0), slow.seen(1)]).toEqual([all, all, all.slice(2)]);
    expect(member.watches.size).toBe(1);
  });

  it('that stalls after it has read a part of its full stream frees its backlog', async () => {
    const client = await open([0]);
    client.fill();
    await member.write(3);
    client.call.bufferedBytes = 1;
    // The first check sees that the client has read.
    for (const _ of [1, 2]) stall();
    expect([shared.backlogs.bytes, member.watches.size]).toEqual([0, 0]);
    await client.drain();
    expect(client.seen()).toEqual([11, 12, 13]);
  });

  it('that stays stalled frees the events of a watch that had none at first', async () => {
    const client = await open([0, 14]);
    client.fill();
    for (const _ of [1, 2]) {
      await member.write(3);
      stall();
    }
    expect([shared.backlogs.bytes, member.watches.size]).toEqual([0, 0]);
    await client.drain();
    expect(client.seen(1)).toEqual([14, 15, 16]);
  });

  it('keeps its backlog while it waits for memory, and then gets it in order', async () => {
    const client = await open([0]);
    const { account } = client.call;
    const sizeClass = account.connection.memory.classOf(1, 'watch');
    sizeClass.charge(account.connection, sizeClass.bytesMax);
    client.call.bufferedBytes = 1;
    await member.write(3);
    stall();
    expect([client.seen(), member.watches.size]).toEqual([[], 1]);
    sizeClass.charge(account.connection, -sizeClass.bytesMax);
    await member.write(0);
    expect([client.seen(), shared.backlogs.bytes, sizeClass.bytes]).toEqual([[11, 12, 13], 0, 0]);
  });

  it('that leaves while it is full frees its backlog and its upstream watch', async () => {
    const client = await open([0]);
    client.fill();
    await member.write(3);
    client.call.onCancel();
    expect([shared.backlogs.bytes, member.watches.size, timers.size]).toEqual([0, 0, 0]);
  });

  it('loses only the watches that need a compacted revision if its group is compacted', async () => {
    const client = await open([5, 7, 8, 9]);
    expect(member.watches.size).toBe(1);
    member.compacted = 8;
    await member.write(0);
    expect([0, 1, 2, 3].map(client.seen)).toEqual([
      ['compacted at 8'],
      ['compacted at 8'],
      [8, 9, 10],
      [9, 10],
    ]);
  });

  it('gets the revision that a group has just passed, if its watch starts there', async () => {
    await open([0]);
    await member.write(2);
    const late = await open([12]);
    await member.write(1);
    expect(late.seen()).toEqual([12, 13]);
  });

  it('gets no progress response that would overtake the events in its backlog', async () => {
    const client = await open([0]);
    await client.request({ case: 'progressRequest', value: {} });
    const report = () => {
      for (const watch of member.watches) watch.send({ watchId: NO_WATCH_ID });
    };
    client.fill();
    await member.write(2);
    client.call.bufferedBytes = 0;
    report();
    await client.drain();
    report();
    expect(client.responses.slice(1).map(({ watchId }) => watchId)).toEqual([0, 0, NO_WATCH_ID]);
  });
});

describe('after a restore from revision 13 to 10, a watcher is told to list again', () => {
  const TOLD = 'compacted at 10';
  const restore = () => Object.assign(member, { revision: 10, isRestored: true });

  it('if the member cancels its group before the proxy notices the rollback', async () => {
    const staying = await open([0]);
    await member.write(3);
    restore();
    const resumed = await open([14]);
    await member.write(0);
    expect([staying.seen(), resumed.seen()]).toEqual([[11, 12, 13, TOLD], [TOLD]]);
    expect(member.watches.size).toBe(0);
  });

  it('if it resumes after the proxy has noticed the rollback', async () => {
    const staying = await open([0]);
    await member.write(3);
    restore();
    for (const { fail } of member.watches) fail(new RevisionRollbackError(13, 10));
    expect(staying.call.end).toHaveBeenCalledWith(Code.UNAVAILABLE, expect.any(String));
    const resumed = await open([14]);
    await member.write(0);
    expect([resumed.seen(), member.watches.size]).toEqual([[TOLD], 0]);
  });

  it('but not the others in its group, which start at or before the next revision', async () => {
    restore();
    const client = await open([10, 14, 11, 0]);
    await member.write(0);
    await member.write(1);
    expect([0, 1, 2, 3].map(client.seen)).toEqual([[10, 11], [TOLD], [11], [11]]);
    expect(member.watches.size).toBe(1);
  });

  it('if its group has had no event since the backup', async () => {
    const early = await open([0]);
    await member.write(0);
    member.revision = 13;
    const late = await open([0]);
    restore();
    for (const { send, reportsResume } of [...member.watches])
      if (reportsResume) send({ resumedAfter: 10 });
    await member.write(0);
    expect([early.seen(), late.seen()]).toEqual([[], [TOLD]]);
  });

  it('if it was detached meanwhile', async () => {
    const slow = await open([0]);
    await member.write(2);
    slow.fill();
    await member.write(1);
    stall();
    restore();
    await open([0]);
    await slow.drain();
    expect(slow.seen()).toEqual([11, 12, TOLD]);
  });
});

describe('a watcher that is ahead of a member that was not restored', () => {
  it('gets its events, and then needs only the shared watch', async () => {
    const client = await open([0, 13]);
    await member.write(0);
    await member.write(3);
    expect([client.seen(1), member.watches.size]).toEqual([[13], 1]);
  });

  it('leaves no watch at the member when its client leaves', async () => {
    const client = await open([13]);
    client.call.onCancel();
    expect(member.watches.size).toBe(0);
  });
});

describe.each([
  ['a token', 'token', LIMITS.proxyBacklogBytesMax],
  ['a backlog with room', undefined, LIMITS.proxyBacklogBytesMax],
  ['a backlog that overflows', undefined, 1000],
])('a slow client with %s', (_, token, proxyBacklogBytesMax) => {
  beforeEach(() => void Object.assign(limits, { proxyBacklogBytesMax }));

  it('is held back each time it is full, and then gets its events and progress', async () => {
    const client = await open([0, 0], token);
    const held: number[] = [];
    const all: number[] = [];
    for (const _ of [1, 2, 3]) {
      client.fill();
      await member.write(3);
      held.push(shared.backlogs.bytes);
      expect([client.seen(), member.paused.size]).toEqual([all, 0]);
      await client.drain();
      all.push(member.revision - 2, member.revision - 1, member.revision);
      expect([client.seen(0), client.seen(1), shared.backlogs.bytes]).toEqual([all, all, 0]);
      await client.request({ case: 'progressRequest', value: {} });
      for (const watch of member.watches) watch.send({ watchId: NO_WATCH_ID });
      expect(client.responses.at(-1)).toMatchObject({ watchId: NO_WATCH_ID, events: [] });
    }
    expect(new Set(held).size).toBe(1);
  });

  it('gets its events before a compaction cancels its watch, whose ID is then free', async () => {
    const client = await open([0], token);
    client.fill();
    await member.write(1);
    member.revision = member.compacted = 13;
    await member.write(0);
    await client.drain();
    await member.write(1);
    expect([client.seen(), member.watches.size]).toEqual([[11, 'compacted at 13'], 0]);
    const { length } = client.responses;
    await client.request({ case: 'cancelRequest', value: { watchId: 0 } });
    expect(client.responses).toHaveLength(length);
  });

  it('gets no queued event of a cancelled watch, even if another watch takes its ID', async () => {
    const client = await open([], token);
    const value = { ...WATCH_DEFAULTS, key, watchId: 7 };
    await client.request({ case: 'createRequest', value });
    client.fill();
    await member.write(6);
    client.call.bufferedBytes = 1;
    await client.request({ case: 'cancelRequest', value: { watchId: 7 } });
    await client.request({ case: 'createRequest', value });
    await client.drain();
    await member.write(1);
    expect(client.seen(7)).toEqual(['compacted at 0', 17]);
    await client.request({ case: 'cancelRequest', value: { watchId: 7 } });
    expect([shared.backlogs.bytes, member.watches.size]).toEqual([0, 0]);
  });

  it('gets every fragment of a response that has waited', async () => {
    Object.assign(limits, { proxyChunkBytesMax: 1 });
    const client = await open([], token);
    const value = { ...WATCH_DEFAULTS, key, fragment: true };
    await client.request({ case: 'createRequest', value });
    client.fill();
    for (const { send } of member.watches) send({ events: [11, 11, 11].map(eventAt) });
    await client.drain();
    expect(client.seen()).toEqual([11, 11, 11]);
    expect(client.responses.slice(1).map(({ fragment }) => fragment)).toEqual([true, true, false]);
  });
});

it('watchers are detached once all backlogs together are full, and lose nothing', async () => {
  Object.assign(limits, { proxyBacklogsBytesMax: 1 });
  const clients = [await open([0]), await open([0])];
  for (const client of clients) client.fill();
  await member.write(3);
  expect(member.watches.size).toBe(0);
  for (const client of clients) await client.drain();
  expect(clients.flatMap(({ seen }) => seen())).toEqual([11, 12, 13, 11, 12, 13]);
});

it('BacklogMemory counts a shared buffer once, until its last entry leaves', () => {
  const entry = { messages: [new Uint8Array(10_000)], bytes: 0 };
  const counts = ([1, 1, -1, -1, 1, -1] as const).map((step) =>
    [shared.backlogs.count(entry, step), shared.backlogs.bytes].map((n) => Math.round(n / 10_000)),
  );
  expect(counts.join(' ')).toBe('1,1 1,1 -1,1 -1,0 1,1 -1,0');
  expect(shared.backlogs.bytes).toBe(0);
});

it('a full stream stops reading at 16 requests, and serves all of them once it has drained', async () => {
  const client = await open([]);
  const { pause, resume } = client.call;
  client.fill();
  resume.mockClear();
  const ids = Array.from({ length: 16 }, (_, i) => 20 - i);
  for (const watchId of ids) {
    expect(pause).not.toHaveBeenCalled();
    await client.request({ case: 'createRequest', value: { ...WATCH_DEFAULTS, key, watchId } });
  }
  expect([pause.mock.calls, resume.mock.calls, client.responses]).toEqual([[[]], [], []]);
  await client.drain();
  await eventually(() => resume.mock.calls.length > 0);
  expect(client.responses.map(({ watchId }) => watchId)).toEqual(ids);
});

it('only watchers with the same token share a watch, and a stalled one delays no other', async () => {
  const [stalled, same, other] = [await open([0], 'a'), await open([0], 'a'), await open([0], 'b')];
  expect(new Set([...member.watches].map(({ mux }) => mux)).size).toBe(2);
  expect(member.watches.size).toBe(2);
  stalled.fill();
  await member.write(1);
  stall();
  await member.write(1);
  expect([same.seen(), other.seen(), stalled.seen()]).toEqual([[11, 12], [11, 12], []]);
  await stalled.drain();
  expect(stalled.seen()).toEqual([11, 12]);
});

it.each([
  ['delivers it', false],
  ['drops it if it is cancelled meanwhile', true],
])(
  'an upstream watch reads no more while it encodes a long response, and %s',
  async (_, cancels) => {
    Object.assign(limits, { txnEventsMax: 2 });
    const receiver = { events: vi.fn() };
    const mux = new WatchMux(upstream.connection);
    const watch = new UpstreamWatch(upstream, mux, { ...WATCH_DEFAULTS, key }, receiver as never);
    for (const { send } of member.watches) send({ events: [11, 12, 13].map(eventAt) });
    expect(member.paused.size).toBe(1);
    if (cancels) watch.cancel();
    await eventually(() => member.paused.size === 0);
    expect(receiver.events).toHaveBeenCalledTimes(cancels ? 0 : 1);
  },
);

it('an upstream watch reports progress after a long response, but not before it', async () => {
  Object.assign(limits, { txnEventsMax: 2 });
  const client = await open([0]);
  await client.request({ case: 'progressRequest', value: {} });
  const send = (fields: Partial<WatchResponse>) => {
    for (const watch of member.watches) watch.send(fields);
  };
  member.revision = 13;
  send({ events: [11, 12, 13].map(eventAt) });
  send({ watchId: NO_WATCH_ID });
  await eventually(() => member.paused.size === 0);
  send({ watchId: NO_WATCH_ID });
  send({ events: [eventAt(14)] });
  expect(client.responses.slice(1).map(({ watchId }) => watchId)).toEqual([0, NO_WATCH_ID, 0]);
  expect(client.seen()).toEqual([11, 12, 13, 14]);
});

it('a long response that cannot be encoded ends its clients, and resumes the upstream', async () => {
  Object.assign(limits, { txnEventsMax: 2 });
  const event = () => {
    throw new Error('broken');
  };
  Object.assign(upstream, { prefix: { range: (request: unknown) => request, event } });
  const client = await open([0]);
  for (const { send } of member.watches) send({ events: [11, 12, 13].map(eventAt) });
  await eventually(() => member.paused.size === 0);
  expect(client.call.end).toHaveBeenCalledWith(Code.UNAVAILABLE, expect.stringContaining('broken'));
});
