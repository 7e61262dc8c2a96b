import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { putRequest } from '../../../test/support/put-request.ts';
import {
  type OpenStream,
  type ServiceOptions,
  type Services,
  startServices,
} from '../../../test/support/services.ts';
import { must } from '../../base/assert.ts';
import { streamCount } from '../../base/flow/stream-count.ts';
import { limits } from '../../base/limits.ts';
import { OrderPolicy } from '../../base/order-policy.ts';
import { EMPTY_KEY, type Key, keyFromText } from '../../base/types.ts';
import {
  decodeWatchResponse,
  encodeWatchRequest,
  FilterType,
  type WatchCreateRequest,
  type WatchRequest,
  type WatchResponse,
} from '../../codec/gen/etcdserverpb.ts';
import { decodeKeyValue } from '../../codec/key-value.ts';
import { Reader } from '../../codec/wire.ts';
import { FROM_KEY } from '../../mvcc/key-range.ts';
import { seededRandom } from '../../platform/random.ts';
import { HOLD_MS_MAX, RESPONSES_BURST } from './watch-pacer.ts';

const k = keyFromText;

let services: Services;
let stream: OpenStream<WatchRequest, WatchResponse>;

beforeEach(() => begin());

async function begin(options: ServiceOptions = {}): Promise<void> {
  services = await startServices(options);
  stream = openStream();
}

function openStream(): OpenStream<WatchRequest, WatchResponse> {
  return services.open('Watch', encodeWatchRequest, decodeWatchResponse);
}

function create(key: string, more: Partial<WatchCreateRequest> = {}): void {
  const value: WatchCreateRequest = {
    key: k(key),
    rangeEnd: EMPTY_KEY,
    startRevision: 0,
    progressNotify: false,
    filters: [],
    prevKv: false,
    watchId: 0,
    fragment: false,
    ...more,
  };
  stream.input.message({ requestUnion: { case: 'createRequest', value } });
}

function cancel(watchId: number): void {
  stream.input.message({ requestUnion: { case: 'cancelRequest', value: { watchId } } });
}

function askProgress(): void {
  stream.input.message({ requestUnion: { case: 'progressRequest', value: {} } });
}

async function put(key: string, value = 'v'): Promise<void> {
  await services.run(services.kv.put(putRequest(key, value)));
}

async function remove(key: string, rangeEnd: Key = EMPTY_KEY): Promise<void> {
  await services.run(services.kv.deleteRange({ key: k(key), rangeEnd, prevKv: false }));
}

async function compact(revision: number): Promise<void> {
  await services.run(services.kv.compact({ revision, physical: false }));
}

function pairText(bytes: Uint8Array): string {
  const { key, value, modRevision, version } = decodeKeyValue(bytes);
  const text = Buffer.from(value).toString();
  return `${key}${version === 0 ? '' : `=${text}`}@${modRevision}`;
}

/** `+a=v@2` for a put and `-a@3` for a delete, followed by `(a=u@1)` for `prev_kv`. */
function eventText(bytes: Uint8Array): string {
  const reader = new Reader(bytes);
  let text = '+';
  while (!reader.done) {
    const tag = reader.tag();
    if (tag === 8) text = reader.int32() === 1 ? '-' : '+';
    else if (tag === 18) text += pairText(reader.bytes());
    else if (tag === 26) text += `(${pairText(reader.bytes())})`;
    else reader.discard(tag);
  }
  return text;
}

/** The responses since the last call, without default values. */
function taken(): object[] {
  return stream.output.take().map(({ header, events, ...rest }) => {
    const told = Object.entries(rest).filter(([, value]) => value !== false && value !== '');
    const shown = Object.fromEntries(told.filter(([name, value]) => name === 'watchId' || value));
    const list = events.map(eventText);
    return {
      ...shown,
      revision: must(header, 'a header').revision,
      ...(list.length > 0 ? { events: list } : {}),
    };
  });
}

describe('a watch create request', () => {
  it('gets a response with the current revision, followed by events', async () => {
    await put('z');
    create('a');
    await put('a');
    expect(taken()).toEqual([
      { watchId: 0, created: true, revision: 2 },
      { watchId: 0, revision: 3, events: ['+a=v@3'] },
    ]);
  });

  it('assigns unused watch IDs from 0, and accepts requested ones', () => {
    create('a');
    create('a');
    create('a', { watchId: 1 });
    create('a');
    create('a', { watchId: -7 });
    expect(taken().map((response) => ({ ...response, revision: 0 }))).toEqual([
      { watchId: 0, created: true, revision: 0 },
      { watchId: 1, created: true, revision: 0 },
      {
        watchId: -1,
        created: true,
        canceled: true,
        cancelReason: 'mvcc: duplicate watch ID provided on the WatchStream',
        revision: 0,
      },
      { watchId: 2, created: true, revision: 0 },
      { watchId: -7, created: true, revision: 0 },
    ]);
  });

  it('fails with a message that names the limit if the stream has too many watches', () => {
    const limit = vi.spyOn(limits, 'watchesPerStreamMax', 'get').mockReturnValue(1 as never);
    onTestFinished(() => limit.mockRestore());
    create('a');
    create('b');
    expect(taken()[1]).toMatchObject({
      cancelReason: 'etcdserver: too many watches on one stream',
    });
  });

  it('fails for a negative revision and an empty range, in that order', () => {
    create('b', { rangeEnd: k('a') });
    create('b', { rangeEnd: k('b') });
    create('b', { rangeEnd: k('a'), startRevision: -1 });
    const refused = { watchId: -1, created: true, canceled: true, revision: 1 };
    const empty = { ...refused, cancelReason: 'mvcc: watcher range is empty' };
    expect(taken()).toEqual([
      empty,
      empty,
      { ...refused, cancelReason: 'etcdserver: mvcc: required revision has been compacted' },
    ]);
  });

  it('with an empty key watches the lowest key, or all keys if the range end is a zero byte', async () => {
    create('');
    create('', { rangeEnd: FROM_KEY });
    taken();
    await put('a');
    await put('\x00');
    expect(taken()).toEqual([
      { watchId: 1, revision: 2, events: ['+a=v@2'] },
      { watchId: 0, revision: 3, events: ['+\x00=v@3'] },
      { watchId: 1, revision: 3, events: ['+\x00=v@3'] },
    ]);
  });

  it('reads history from the start revision on, with the current revision as header', async () => {
    for (const value of ['1', '2', '3']) await put('a', value);
    create('a', { startRevision: 3 });
    expect(taken()).toEqual([{ watchId: 0, created: true, revision: 4 }]);
    await services.clock.settle();
    expect(taken()).toEqual([{ watchId: 0, revision: 4, events: ['+a=2@3', '+a=3@4'] }]);
  });

  it('for a compacted revision is acknowledged, and then cancelled with a header revision of 0', async () => {
    for (const value of ['1', '2', '3']) await put('a', value);
    await compact(3);
    create('a', { startRevision: 2 });
    create('a', { startRevision: 3 });
    await services.clock.settle();
    expect(taken()).toEqual([
      { watchId: 0, created: true, revision: 4 },
      { watchId: 1, created: true, revision: 4 },
      { watchId: 0, canceled: true, compactRevision: 3, revision: 0 },
      { watchId: 1, revision: 4, events: ['+a=2@3', '+a=3@4'] },
    ]);
    create('a', { watchId: 0, startRevision: 0 });
    expect(taken()).toEqual([{ watchId: 2, created: true, revision: 4 }]);
  });
});

describe('watch events', () => {
  it('of one transaction come in one response, in order', async () => {
    create('a', { rangeEnd: k('c') });
    taken();
    const ops = ['a', 'b'].map(
      (key) => ({ request: { case: 'requestPut', value: putRequest(key) } }) as const,
    );
    await services.run(services.kv.txn({ compare: [], success: ops, failure: [] }));
    await remove('a', k('c'));
    expect(taken()).toEqual([
      { watchId: 0, revision: 2, events: ['+a=v@2', '+b=v@2'] },
      { watchId: 0, revision: 3, events: ['-a@3', '-b@3'] },
    ]);
  });

  it('show a put and a deletion of one key in one revision', async () => {
    create('b');
    taken();
    const success = [
      { request: { case: 'requestPut', value: putRequest('b') } },
      {
        request: {
          case: 'requestDeleteRange',
          value: { key: k('a'), rangeEnd: FROM_KEY, prevKv: false },
        },
      },
    ] as const;
    await services.run(services.kv.txn({ compare: [], success, failure: [] }));
    expect(taken()).toEqual([{ watchId: 0, revision: 2, events: ['+b=v@2', '-b@2'] }]);
  });

  it('include prev_kv on request, unless it is compacted', async () => {
    create('a', { prevKv: true });
    taken();
    await put('a', '1');
    await put('a', '2');
    await remove('a');
    expect(taken().flatMap((response) => Object.values(response).at(-1))).toEqual([
      '+a=1@2',
      '+a=2@3(a=1@2)',
      '-a@4(a=2@3)',
    ]);
    await put('a', '3');
    await put('a', '4');
    await compact(6);
    stream = openStream();
    create('a', { prevKv: true, startRevision: 6 });
    await services.clock.settle();
    expect(taken().at(-1)).toMatchObject({ events: ['+a=4@6'] });
  });

  it('include prev_kv even if a compaction immediately follows the write', async () => {
    create('a', { prevKv: true });
    taken();
    await put('a', '1');
    taken();
    await Promise.all([put('a', '2'), compact(3)]);
    expect(taken()).toEqual([{ watchId: 0, revision: 3, events: ['+a=2@3(a=1@2)'] }]);
  });

  it('are dropped by matching filters, and unaffected by unknown filters', async () => {
    create('a', { filters: [FilterType.NOPUT] });
    create('a', { filters: [FilterType.NODELETE, 99] });
    create('a', { filters: [FilterType.NOPUT, FilterType.NODELETE] });
    taken();
    await put('a');
    await remove('a');
    expect(taken()).toEqual([
      { watchId: 1, revision: 2, events: ['+a=v@2'] },
      { watchId: 0, revision: 3, events: ['-a@3'] },
    ]);
  });

  it('continue after the client half-closes', async () => {
    create('a');
    stream.input.halfClose();
    await put('a');
    expect(taken()).toHaveLength(2);
  });

  it('do not come after the stream has ended', async () => {
    create('a');
    expect(services.watch.streamCount()).toBe(1);
    stream.input.close();
    await put('a');
    expect(taken()).toHaveLength(1);
    expect([services.hub.watcherCount, services.watch.streamCount()]).toEqual([0, 0]);
  });
});

describe('a watch cancel request', () => {
  it('is acknowledged for an existing watch, and gets no response for an unknown ID', async () => {
    create('a');
    taken();
    cancel(5);
    cancel(0);
    cancel(0);
    await put('a');
    expect(taken()).toEqual([{ watchId: 0, canceled: true, revision: 1 }]);
    create('a', { watchId: 0 });
    expect(taken()).toEqual([{ watchId: 1, created: true, revision: 2 }]);
  });

  it('frees the ID of a watch that compaction has cancelled', async () => {
    for (const value of ['1', '2', '3']) await put('a', value);
    await compact(4);
    create('a', { startRevision: 2, watchId: 9 });
    await services.clock.settle();
    taken();
    create('a', { watchId: 9 });
    cancel(9);
    create('a', { watchId: 9 });
    expect(taken()).toMatchObject([
      { watchId: -1 },
      { watchId: 9, canceled: true, revision: 4 },
      { watchId: 9, created: true },
    ]);
  });
});

describe('a progress request', () => {
  it('gets one response for the stream if all watches are synced', async () => {
    askProgress();
    expect(taken()).toEqual([]);
    create('a');
    await put('b');
    taken();
    askProgress();
    expect(taken()).toEqual([{ watchId: -1, revision: 2 }]);
  });

  it('gets no response while a watch lags, starts in the future or is compacted', async () => {
    for (const value of ['1', '2', '3']) await put('a', value);
    create('a', { startRevision: 2 });
    askProgress();
    await services.clock.settle();
    expect(taken()).toHaveLength(2);
    askProgress();
    expect(taken()).toEqual([{ watchId: -1, revision: 4 }]);
    create('a', { startRevision: 5 });
    taken();
    askProgress();
    expect(taken()).toEqual([]);
    await put('b');
    askProgress();
    expect(taken()).toEqual([{ watchId: -1, revision: 5 }]);
    await compact(5);
    create('a', { startRevision: 2 });
    await services.clock.settle();
    taken();
    askProgress();
    expect(taken()).toEqual([]);
    cancel(2);
    taken();
    askProgress();
    expect(taken()).toEqual([{ watchId: -1, revision: 5 }]);
  });
});

describe('a periodic progress notification', () => {
  beforeEach(() => begin({ settings: { watchProgressNotifyInterval: 1000 } }));

  it('is sent to idle watches with progress_notify', async () => {
    create('a', { progressNotify: true });
    create('b', { progressNotify: true });
    create('c');
    taken();
    services.watch.tick(0);
    services.watch.tick(999);
    expect(taken()).toEqual([]);
    await put('a');
    taken();
    services.watch.tick(1000);
    expect(taken()).toEqual([{ watchId: 1, revision: 2 }]);
    services.watch.tick(2000);
    expect(taken()).toEqual([
      { watchId: 0, revision: 2 },
      { watchId: 1, revision: 2 },
    ]);
  });

  it('keeps its period between ticks, and sends no burst after a stall', () => {
    create('a', { progressNotify: true });
    taken();
    for (let nowMs = 0; nowMs <= 9000; nowMs += 900) services.watch.tick(nowMs);
    expect(taken()).toHaveLength(9);
    for (const nowMs of [60_000, 60_100, 60_200]) services.watch.tick(nowMs);
    expect(taken()).toHaveLength(1);
  });

  it('is sent on time between heartbeat ticks, and its timer is cleared when the stream closes', async () => {
    await begin({ settings: { watchProgressNotifyInterval: 130, heartbeatInterval: 100 } });
    const { clock, watch } = services;
    clock.every(100, () => watch.tick(clock.monotonic()));
    const timers = clock.timerCount;
    create('a', { progressNotify: true });
    const times: number[] = [];
    stream.output.send = () => times.push(clock.monotonic());
    await clock.advance(600);
    expect(times).toEqual([130, 260, 390, 520]);
    stream.input.close();
    expect(clock.timerCount).toBe(timers);
  });

  it('is not sent to watches that lag or start in the future', async () => {
    await put('a');
    create('a', { progressNotify: true, startRevision: 2 });
    create('a', { progressNotify: true, startRevision: 3 });
    taken();
    services.watch.tick(0);
    services.watch.tick(1000);
    expect(taken()).toEqual([]);
  });
});

describe('a slow client', () => {
  it('gets nothing while its buffer is full, and everything later', async () => {
    create('a', { progressNotify: true });
    await put('a', '1');
    taken();
    stream.output.bufferedBytes = limits.streamBufferedBytesMax + 1;
    for (let i = 0; i < 10; i++) await put('a', `${i}`);
    services.watch.tick(0);
    services.watch.tick(1_000_000);
    askProgress();
    expect(taken()).toEqual([]);
    stream.output.drain();
    await services.clock.settle();
    const events = taken().flatMap((response) => Object.values(response).at(-1));
    expect(events).toEqual(Array.from({ length: 10 }, (_, i) => `+a=${i}@${i + 3}`));
    await put('a', 'live');
    expect(taken()).toEqual([{ watchId: 0, revision: 13, events: ['+a=live@13'] }]);
  });

  it('gets the events of all its watches, and progress, after each time that it was full', async () => {
    create('a');
    create('a');
    taken();
    for (const revision of [2, 3, 4]) {
      stream.output.bufferedBytes = limits.streamBufferedBytesMax + 1;
      await put('a');
      const events = [`+a=v@${revision}`];
      expect(await drained()).toEqual([0, 1].map((watchId) => ({ watchId, revision, events })));
      askProgress();
      expect(taken()).toEqual([{ watchId: -1, revision }]);
    }
  });

  /** Writes three revisions behind a full buffer, and compacts them. */
  async function compactUndelivered(): Promise<void> {
    create('a', { prevKv: true });
    taken();
    stream.output.bufferedBytes = 2 * limits.streamBufferedBytesMax;
    for (const value of '123') await put('a', value);
    await compact(4);
  }

  /** Reads one byte a second for `ms`. */
  async function trickle(ms: number): Promise<void> {
    for (let passedMs = 0; passedMs < ms; passedMs += 1000) {
      stream.output.bufferedBytes--;
      await services.clock.advance(1000);
      services.watch.tick(0);
    }
  }

  async function drained(): Promise<object[]> {
    stream.output.drain();
    await services.clock.settle();
    return taken();
  }

  const COMPACTED = { watchId: 0, canceled: true, compactRevision: 4, revision: 0 };

  it('delays a compaction for only a second if a call waits for it', async () => {
    await compactUndelivered();
    void services.replica.whenCompacted();
    await services.clock.advance(limits.watchStallMs - 1);
    expect(services.store.compactionPending).toBe(true);
    await trickle(1000);
    expect(services.store.compactionPending).toBe(false);
    expect(await drained()).toMatchObject([{ canceled: true }]);
  });

  it('delays a compaction for only a second if the quota is nearly used', async () => {
    await begin({ settings: { quotaBackendBytes: 1_000_000 } });
    await compactUndelivered();
    await trickle(5000);
    expect(services.store.compactionPending).toBe(true);
    await put('b', 'x'.repeat(850_000));
    await trickle(3000);
    expect(await drained()).toEqual([COMPACTED]);
  });

  it('that reads within that second keeps its watch', async () => {
    await compactUndelivered();
    const compacted = services.replica.whenCompacted();
    await services.clock.advance(limits.watchStallMs - 1);
    expect(await drained()).toMatchObject([{ revision: 4, events: { length: 3 } }]);
    await compacted;
  });

  it('that keeps reading gets compacted events, with their previous values', async () => {
    await compactUndelivered();
    await trickle(limits.watchHoldMsMax - limits.watchStallMs);
    expect(services.store.compactionPending).toBe(true);
    const events = ['+a=1@2', '+a=2@3(a=1@2)', '+a=3@4(a=2@3)'];
    expect(await drained()).toEqual([{ watchId: 0, revision: 4, events }]);
    expect(services.store.compactionPending).toBe(false);
  });

  it('that keeps reading delays a compaction only for a limited time', async () => {
    await compactUndelivered();
    await trickle(limits.watchHoldMsMax + limits.watchStallMs);
    expect(services.store.compactionPending).toBe(false);
    expect(await drained()).toEqual([COMPACTED]);
  });

  it.each([
    { writes: 130, unreadBytes: 200 * 1024, isCancelled: true },
    { writes: 128, unreadBytes: 2 * limits.streamBufferedBytesMax, isCancelled: false },
    { writes: 3, unreadBytes: 9 * limits.streamBufferedBytesMax, isCancelled: true },
    { writes: 200, unreadBytes: 100 * 1024, isCancelled: false },
  ])('of a member that imitates etcd may lag by 128 responses: %j', async (row) => {
    await begin({ orderPolicy: new OrderPolicy(services.clock, () => seededRandom(1)) });
    create('a');
    stream.output.bufferedBytes = row.unreadBytes;
    for (let i = 0; i < row.writes; i++) await put('a', 'x'.repeat(1000));
    await compact(row.writes + 1);
    const last = row.isCancelled ? { canceled: true } : { revision: row.writes + 1 };
    expect((await drained()).at(-1)).toMatchObject(last);
  });

  it('may disconnect while its buffer is full', async () => {
    create('a');
    stream.output.bufferedBytes = limits.streamBufferedBytesMax + 1;
    await put('a');
    stream.input.close();
    stream.output.drain();
    await services.clock.settle();
    expect([services.hub.watcherCount, services.hub.laggingCount]).toEqual([0, 0]);
    expect(services.member.fatal).toEqual([]);
  });
});

describe('a busy watch on a member that sends very many responses', () => {
  beforeEach(async () => {
    await begin({ settings: { watchProgressNotifyInterval: 1000 } });
    stream.output.send = () => {};
    for (let i = 0; i < RESPONSES_BURST; i++) create('load');
    await put('load');
    stream = openStream();
  });

  /** Revision 3 is sent, and 4 and 5 are held. */
  async function hold(more: Partial<WatchCreateRequest> = {}): Promise<void> {
    create('a', more);
    await put('a', '1');
    expect(taken().at(-1)).toMatchObject({ events: ['+a=1@3'] });
    await put('a', '2');
    await put('a', '3');
    expect(taken()).toEqual([]);
  }
  const MERGED = { watchId: 0, revision: 5, events: ['+a=2@4', '+a=3@5'] };

  it('gets several revisions in one response, while an idle watch gets its events without delay', async () => {
    create('b', { watchId: 9 });
    await hold({ fragment: true });
    await put('b');
    expect(taken()).toEqual([{ watchId: 9, revision: 6, events: ['+b=v@6'] }]);
    expect(services.hub.laggingCount).toBe(0);
    await services.clock.advance(HOLD_MS_MAX);
    expect(taken()).toEqual([MERGED]);
  });

  it.each(['first', 'last'])('gets every merged event if the %s value is large', async (large) => {
    const long = 'x'.repeat(limits.sharedPieceBytesMin);
    const [first, last] = large === 'first' ? [long, 'short'] : ['short', long];
    create('a');
    await put('a');
    taken();
    await put('a', first);
    await put('a', last);
    await services.clock.advance(HOLD_MS_MAX);
    expect(taken()).toEqual([{ ...MERGED, events: [`+a=${first}@4`, `+a=${last}@5`] }]);
  });

  it('gets delayed events with the right watch ID, filtering and prev_kv, even after a compaction', async () => {
    await hold({ watchId: 300, prevKv: true, filters: [FilterType.NODELETE] });
    await remove('a');
    await compact(6);
    await services.clock.advance(HOLD_MS_MAX);
    const events = ['+a=2@4(a=1@3)', '+a=3@5(a=2@4)'];
    expect(taken()).toEqual([{ watchId: 300, revision: 5, events }]);
  });

  it('gets its events before the response to a progress request', async () => {
    await hold();
    askProgress();
    expect(taken()).toEqual([MERGED, { watchId: -1, revision: 5 }]);
  });

  it('gets its events before a progress notification', async () => {
    await hold({ progressNotify: true });
    for (const nowMs of [0, 1000, 2000]) services.watch.tick(nowMs);
    expect(taken()).toEqual([MERGED, { watchId: 0, revision: 5 }]);
  });

  it('gets its events before its cancellation, and none after it', async () => {
    await hold();
    cancel(0);
    await services.clock.advance(HOLD_MS_MAX);
    expect(taken()).toEqual([MERGED, { watchId: 0, canceled: true, revision: 5 }]);
  });

  it('gets its events before a cancellation due to compaction', async () => {
    // The client must lose its history before the pacer sends the events.
    const { watchStallMs } = limits;
    Object.assign(limits, { watchStallMs: 1.25 });
    onTestFinished(() => void Object.assign(limits, { watchStallMs }));
    await hold();
    stream.output.bufferedBytes = limits.streamBufferedBytesMax + 1;
    for (let i = 0; i < 2; i++) await put('a');
    await compact(7);
    services.hub.needSpace();
    await services.clock.advance(limits.watchStallMs);
    expect(taken()).toEqual([]);
    stream.output.drain();
    await services.clock.settle();
    const canceled = { watchId: 0, canceled: true, compactRevision: 7, revision: 0 };
    expect(taken()).toEqual([MERGED, canceled]);
  });

  it('gets nothing once its stream has ended', async () => {
    await hold();
    stream.input.close();
    await services.clock.advance(HOLD_MS_MAX);
    expect(taken()).toEqual([]);
  });
});

describe('fragments of a watch response', () => {
  const bytesMax = 512 * 1024;
  const { grpcOverheadBytes } = limits;

  // Allow requests larger than responses, so that one transaction can cause fragmentation.
  beforeEach(async () => {
    const maxRequestBytes = 10_000_000;
    Object.assign(limits, { grpcOverheadBytes: bytesMax - maxRequestBytes });
    await begin({ settings: { maxRequestBytes } });
  });

  afterEach(() => {
    Object.assign(limits, { grpcOverheadBytes });
  });

  async function putMany(values: readonly string[]): Promise<void> {
    const success = values.map(
      (value, i) =>
        ({ request: { case: 'requestPut', value: putRequest(`k${i}`, value) } }) as const,
    );
    const txn = services.replica.propose('txn', { compare: [], success, failure: [] });
    await services.run(txn);
  }

  it('stay below the limit, set `fragment` on all but the last, and lose no event', async () => {
    create('k', { rangeEnd: k('l'), fragment: true });
    create('k', { rangeEnd: k('l') });
    taken();
    stream.output.bytes.length = 0;
    await putMany(Array.from({ length: 12 }, () => 'x'.repeat(bytesMax / 5)));
    const responses = stream.output.take();
    const pieces = responses.filter(({ watchId }) => watchId === 0);
    const whole = responses.filter(({ watchId }) => watchId === 1);
    expect(pieces.map(({ fragment }) => fragment)).toEqual([true, true, false]);
    const bytesOf = (list: readonly WatchResponse[]): Buffer =>
      Buffer.concat(list.flatMap(({ events }) => events));
    expect(bytesOf(pieces).equals(bytesOf(whole))).toBe(true);
    expect(whole).toHaveLength(1);
    for (const [i, bytes] of stream.output.bytes.entries()) {
      if (responses[i]?.watchId === 0) expect(bytes).toBeLessThan(bytesMax);
    }
  });

  it('contain one event each if every event exceeds the size limit', async () => {
    create('k', { rangeEnd: k('l'), fragment: true });
    taken();
    await putMany(Array.from({ length: 3 }, () => 'x'.repeat(bytesMax)));
    const pieces = stream.output.take();
    expect(pieces.map(({ events, fragment }) => [events.length, fragment])).toEqual([
      [1, true],
      [1, true],
      [1, false],
    ]);
  });

  it('never split a single event', async () => {
    create('k', { rangeEnd: k('l'), fragment: true });
    taken();
    await putMany(['x'.repeat(bytesMax + 1)]);
    expect(stream.output.take()).toMatchObject([{ fragment: false }]);
  });

  it('are used only once the response reaches the size limit', async () => {
    create('k', { rangeEnd: k('l'), fragment: true });
    taken();
    stream.output.bytes.length = 0;
    await putMany(['', '']);
    const [overhead = 0] = stream.output.bytes.splice(0);
    const fitting = bytesMax - overhead;
    taken();
    // A longer value needs longer length prefixes, but by less than 40 bytes.
    for (const [slack, count] of [
      [40, 1],
      [0, 2],
    ] as const) {
      await putMany(['x'.repeat(fitting - slack), '']);
      expect(stream.output.take()).toHaveLength(count);
    }
  });
});

it.each([
  ['in one step', {}],
  ['in a few steps', { stepKeysMax: 15 }],
  ['in too many steps for a live watcher', { stepKeysMax: 1 }],
  ['in steps of a few bytes, with shared values', { stepBytesMax: 300, sharedPieceBytesMin: 30 }],
  ['after they were too many to deliver', { watchEventsAtOnceMax: 5, stepKeysMax: 7 }],
  ['after they were too many to keep', { txnEventsMax: 5, stepKeysMax: 7, stepEventsMax: 4 }],
])('every kind of watch gets the same events if they are encoded %s', async (_, sizes) => {
  const before = { ...limits };
  onTestFinished(() => void Object.assign(limits, before));
  const keys = Array.from({ length: 40 }, (_, i) => `k${(i * 7) % 40}`);
  const value = (key: string) => key.repeat(Number(key.slice(1)) % 9);
  const kinds = [{ prevKv: true }, {}, { prevKv: true, fragment: true }, { fragment: true }, {}];
  for (const kind of kinds) create('k', { rangeEnd: k('l'), ...kind });
  create('k', { rangeEnd: k('l'), filters: [FilterType.NOPUT] });
  taken();
  const { maxRequestBytes } = services.member.options.config;
  const success = keys.map(
    (key) => ({ request: { case: 'requestPut', value: putRequest(key, value(key)) } }) as const,
  );
  await services.run(services.kv.txn({ compare: [], success, failure: [] }));
  Object.assign(limits, sizes, { grpcOverheadBytes: 300 - maxRequestBytes });
  await services.run(services.replica.propose('txn', { compare: [], success, failure: [] }));
  await services.clock.settle();
  await remove('k', k('l'));
  await services.clock.settle();
  await put('k');
  await compact(5);
  await services.clock.advance(1000);
  askProgress();

  const responses = stream.output.take();
  expect(responses.pop()).toMatchObject({ watchId: -1, header: { revision: 5 } });
  const expected = (prevKv: boolean) => {
    const previous = (key: string, at: number) => (prevKv ? `(${key}=${value(key)}@${at})` : '');
    return [
      ...keys.map((key) => `+${key}=${value(key)}@2`),
      ...keys.map((key) => `+${key}=${value(key)}@3${previous(key, 2)}`),
      ...keys.toSorted().map((key) => `-${key}@4${previous(key, 3)}`),
      '+k=v@5',
    ];
  };
  const of = (id: number) => responses.filter(({ watchId }) => watchId === id);
  const texts = (id: number) => of(id).flatMap(({ events }) => events.map(eventText));
  for (const [id, kind] of kinds.entries()) {
    expect(texts(id)).toEqual(expected('prevKv' in kind));
    const ends = of(id).filter(({ fragment }) => !fragment);
    expect(ends.map(({ header }) => header?.revision)).toEqual([2, 3, 4, 5]);
    expect(of(id).length > ends.length).toBe('fragment' in kind);
  }
  expect(texts(5)).toEqual(expected(false).filter((text) => text.startsWith('-')));
  expect(services.store.compactionPending).toBe(false);
});

it('watches on large keys are refused once they exceed the memory budget, until other watches end', () => {
  const key = 'k'.repeat(4096);
  const spy = vi.spyOn(limits, 'requestsBytesMax', 'get').mockReturnValue(256 * key.length);
  onTestFinished(() => spy.mockRestore());
  const refusals = (count: number): string[] => {
    for (let i = 0; i < count; i++) create(key);
    return stream.output.take().flatMap(({ cancelReason }) => cancelReason || []);
  };
  expect(refusals(257)).toEqual([expect.stringContaining('ResourceExhausted')]);
  create('small');
  cancel(0);
  expect(refusals(2)).toHaveLength(1);
  stream.input.close();
  stream = openStream();
  expect(refusals(257)).toHaveLength(1);
});

it('a full member refuses further watches on a stream, but not the first watch of a bystander', () => {
  const before = streamCount.weight;
  const spy = vi.spyOn(limits, 'h2StreamsTotalMax', 'get').mockReturnValue(before + 2);
  onTestFinished(() => spy.mockRestore());
  const refusals = (count: number): string[] => {
    for (let i = 0; i < count; i++) create('k');
    return stream.output.take().flatMap(({ cancelReason }) => cancelReason || []);
  };
  expect(refusals(6)).toEqual(["etcdserver: too many watches for the member's memory"]);
  cancel(0);
  expect(refusals(2)).toHaveLength(1);
  const greedy = stream;
  stream = openStream();
  expect(refusals(2)).toHaveLength(1);
  greedy.input.close();
  expect(streamCount.weight).toBe(before);
  expect(refusals(2)).toEqual([]);
});
