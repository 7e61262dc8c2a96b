// Who is admitted, in which order, and who is reset. `test/server/clients` has the transports.

import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { limits } from '../limits.ts';
import { CallAccount, ConnectionAccount, ResponseMemory } from './response-memory.ts';
import { WatcherQueue } from './watcher-queue.ts';

const MIB = 1024 * 1024;
// The size classes then have 4, 8, 16 and 8 MiB.
vi.hoisted(() => vi.spyOn(process, 'constrainedMemory').mockReturnValue(128 * 1024 * 1024));
const MEMORY = new ArrayBuffer(40 * MIB);
const piece = (bytes: number) => new Uint8Array(MEMORY, 0, bytes);

let responseMemory: ResponseMemory;
let nowMs: number;
let lost: string[];
let reasons: string[];

beforeEach(() => {
  [nowMs, lost, reasons] = [0, [], []];
  const onReset = (reason: string) => reasons.push(reason);
  responseMemory = new ResponseMemory({ log: { warn() {} }, monotonic: () => nowMs, onReset });
});

afterEach(() => {
  responseMemory.tick();
  for (const each of responseMemory.connections) each.close();
  expect([responseMemory.bytes, responseMemory.waiting]).toEqual([0, 0]);
});

const connect = (peer = '') =>
  new ConnectionAccount(responseMemory, { peer, destroy: () => lost.push(peer) });
const callOn = (connection = connect(), name = '', isWindowClosed = false) =>
  new CallAccount(connection, { isWindowClosed, reset: () => void lost.push(name) }, name);

function pass(ms: number): void {
  nowMs += ms;
  responseMemory.tick();
}

it('a buffer shared by several calls is counted once, until the last call releases it', () => {
  const shared = piece(MIB);
  const calls = Array.from({ length: 100 }, () => callOn());
  for (const call of calls) call.hold(shared);
  for (const call of calls) {
    expect(Math.round(responseMemory.bytes / MIB)).toBe(1);
    call.close();
  }
  expect(responseMemory.bytes).toBe(0);
});

it('response memory is granted round-robin across connections, and in order within a connection', async () => {
  const first = callOn();
  expect(first.reserve(30 * MIB)).toBe(true);
  const [a, b] = [connect(), connect()];
  const served: string[] = [];
  const done = [callOn(a, 'a1'), callOn(a, 'a2'), callOn(a, 'a3'), callOn(b, 'b1')].map(
    async (call) => {
      expect(call.reserve(20 * MIB)).toBe(false);
      await call.wait(20 * MIB);
      served.push(call.method);
      // The turn covers the read from its first step, and a newcomer cannot take it.
      const answers = [call.reserve(MIB), callOn().reserve(20 * MIB), call.reserve(40 * MIB)];
      expect(answers).toEqual([true, false, true]);
      call.release();
    },
  );
  first.release();
  await Promise.all(done);
  expect(served).toEqual(['a1', 'b1', 'a2', 'a3']);
});

it.each([20_000, MIB, 4 * MIB])(
  'a connection that keeps reserving %i bytes is refused while other connections can still reserve memory',
  (bytes) => {
    const greedy = connect();
    const admitted = Array.from({ length: 1000 }, () => callOn(greedy).reserve(bytes));
    expect(admitted.at(-1)).toBe(false);
    expect(callOn().reserve(bytes)).toBe(true);
  },
);

it('watchers that wait for memory are resumed one at a time per stream and response size class', async () => {
  const fill = (bytes: number) =>
    Array.from({ length: 8 }, () => callOn()).filter((call) => call.reserve(bytes));
  const [values, lists] = [fill(MIB), fill(4 * MIB)];
  const [stream, resumed] = [callOn(), [] as string[]];
  const queue = new WatcherQueue<string>(stream, (name) => resumed.push(name));
  const next = () => new Promise(setImmediate).then(() => resumed.splice(0));
  queue.wait('list', 3 * MIB);
  for (const name of ['first', 'cancelled', 'second', 'third']) queue.wait(name, MIB);
  expect([queue.leave('cancelled'), await next()]).toEqual([0, []]);
  values[0]?.release();
  expect(await next()).toEqual(['first']);
  expect([stream.admit(MIB), stream.admit(MIB, queue.leave('first'))]).toEqual([false, true]);
  expect(await next()).toEqual(['second']);
  lists[0]?.release();
  expect(await next()).toEqual(['list']);
  for (const name of ['third', 'second', 'list']) queue.leave(name);
  expect([await next(), responseMemory.waiting, responseMemory.bytes]).toEqual([[], 0, 19 * MIB]);
});

it('a very large memory reservation does not cause other calls to be reset', () => {
  const reader = callOn();
  reader.admit(20 * MIB);
  reader.hold(piece(MIB));
  expect(callOn().reserve(100 * MIB)).toBe(true);
  reader.hold(piece(MIB));
  expect(lost).toEqual([]);
});

it('a large request is refused instead of queued once waiting requests fill half of the request budget', async () => {
  callOn().reserve(20 * MIB);
  const wait = (requestBytes: number) => Object.assign(callOn(), { requestBytes }).wait(20 * MIB);
  for (let i = 0; i < 8; i++) void wait(MIB);
  await expect(wait(MIB)).rejects.toThrow('too many requests');
  void wait(100);
  expect(responseMemory.waiting).toBe(9);
});

it('isResponding is true during a streaming download and for a short time after it ends', () => {
  const end = callOn().download();
  pass(limits.responseInFlightMs);
  const seen = [responseMemory.isResponding];
  end();
  seen.push(responseMemory.isResponding);
  pass(limits.responseInFlightMs);
  expect([...seen, responseMemory.isResponding]).toEqual([true, true, false]);
});

it('under memory pressure, only calls whose client has stopped reading are reset, and writes are reset last', () => {
  const busy = connect();
  const [slow, write] = [callOn(busy, 'slow'), callOn(connect(), 'write')];
  write.kind = 'write';
  const others = [
    callOn(busy, 'behind slow'),
    callOn(connect(), 'paused', true),
    callOn(connect(), 'dead'),
  ];
  slow.hold(piece(16 * MIB));
  for (const call of [write, ...others]) call.hold(piece(3 * MIB));
  callOn(connect(), 'in another class').hold(piece(MIB));
  void callOn().wait(3 * MIB);
  const step = (): string[] => {
    slow.noteProgress();
    pass(limits.responseStallMs - 1);
    return lost.splice(0);
  };
  const none = Array(8).fill([]);
  expect(Array.from({ length: 12 }, step)).toEqual([
    [],
    ['paused', 'dead'],
    ...none,
    ['write'],
    [],
  ]);
  expect(reasons).toEqual(Array(3).fill('stalled'));
});

it('under memory pressure, no call is reset if its client is reading its responses one after the other', () => {
  const reader = connect();
  const [last, first] = [callOn(reader, 'last', true), callOn(reader, 'first')];
  for (const call of [last, first]) call.hold(piece(10 * MIB));
  void callOn().wait(3 * MIB);
  for (let i = 0; i < 20; i++) {
    first.noteProgress();
    // A later request of the same client does not hide that it still reads the earlier one.
    callOn(reader).noteProgress();
    pass(limits.responseStallMs / 3);
  }
  expect(lost).toEqual([]);
});

it.each(['new requests', 'a watch'])(
  'under memory pressure, an unread stream is reset even if its connection is busy with %s',
  (beside) => {
    const client = connect();
    const watch = Object.assign(callOn(client), { kind: 'watch' });
    callOn(client, 'forgotten', true).hold(piece(16 * MIB));
    void callOn().wait(3 * MIB);
    for (let i = 0; i < 9; i++) {
      (beside === 'a watch' ? watch : callOn(client)).noteProgress();
      pass(limits.responseStallMs / 3);
    }
    expect(lost).toEqual(['forgotten']);
  },
);

it.each([
  ['a paused client', false, []],
  ['a client that still sends', true, ['unread']],
])(
  "an unread response to %s is eventually reset if that client's next call waits for memory",
  (_, isAlive, expected) => {
    const client = connect();
    callOn(client, 'unread', true).hold(piece(10 * MIB));
    void callOn(client).wait(3 * MIB);
    pass(limits.responseStallMs / 2);
    if (isAlive) client.noteInput();
    pass(limits.responseStallMs);
    expect(lost).toEqual(expected);
    pass(limits.responseAbandonedMs);
    expect(lost).toEqual(['unread']);
  },
);

it('a reservation in one ResponseMemory does not affect another in the same process', () => {
  callOn().reserve(10 * MIB);
  const other = new ResponseMemory(responseMemory.options);
  expect([responseMemory.isTight, other.isTight, other.bytes]).toEqual([true, false, 0]);
});

it.each([1, 2, 3, 4, 5])(
  'random calls all complete within the memory budgets, and none is reset (seed %i)',
  async (seed) => {
    let state = seed;
    const below = (max: number): number => {
      state = (state * 48_271) % 0x7fffffff;
      return state % max;
    };
    const pending: (() => void)[] = [];
    const pause = () => new Promise<void>((resolve) => pending.push(resolve));
    const connections = Array.from({ length: seed * seed }, () => connect());
    let [open, waits, peak] = [600, 0, 0];
    const run = async (call: CallAccount, bytes: number, isWatch: boolean): Promise<void> => {
      if (below(10) === 0) pending.push(() => call.close());
      for (let quarter = isWatch ? 4 : 1; quarter <= 4 && !call.isClosed; quarter++) {
        await pause();
        const built = Math.ceil((bytes * quarter) / 4);
        if (isWatch && !call.hasTurn ? call.admit(built) : call.reserve(built)) continue;
        waits++;
        await call.wait(built);
        quarter = isWatch ? 3 : 0;
      }
      const held = [call.hold(piece(bytes >> 1)), call.hold(piece(bytes >> 1))];
      call.release();
      peak = Math.max(peak, responseMemory.bytes);
      for (const each of held) await pause().then(() => call.drop(each));
      open--;
    };
    for (let i = 0; i < 600; i++) {
      const bytes = below([30_000, 2 * MIB, 16 * MIB, 20 * MIB][i % 4] as number);
      void run(callOn(connections[below(connections.length)]), bytes, below(3) === 0);
    }
    while (pending.length > 0) {
      pending.splice(below(pending.length), 1)[0]?.();
      await new Promise(setImmediate);
      responseMemory.tick();
    }
    expect({ open, lost, bytes: responseMemory.bytes }).toEqual({ open: 0, lost: [], bytes: 0 });
    expect(waits).toBeGreaterThan(100);
    // Each budget, and one response beyond it.
    expect(peak).toBeLessThan((36 + 2 + 16 + 20) * MIB);
  },
);
