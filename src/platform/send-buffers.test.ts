// The sharing of the budget, with a model of the kernel and manual time.
// `test/server/clients/send-buffers.slow.test.ts` has real sockets.

import { Socket } from 'node:net';
import { afterAll, beforeEach, expect, it } from 'vitest';
import { limits } from '../base/limits.ts';
import type { Clock } from '../base/ports.ts';
import { KernelSendBuffers } from './send-buffers.ts';

const MIB = 1024 * 1024;
const BUDGET = 64 * MIB;
const { sendBuffersBytesMax } = limits;
afterAll(() => void Object.assign(limits, { sendBuffersBytesMax }));

let nowMs: number;
let samples: number;
let buffers: KernelSendBuffers;
let clients: Client[];
const timers = new Map<() => void, number>();

beforeEach(() => {
  Object.assign(limits, { sendBuffersBytesMax: BUDGET });
  [nowMs, samples, clients] = [0, 0, []];
  timers.clear();
  const clock = {
    monotonic: () => nowMs,
    every(ms: number, fn: () => void) {
      timers.set(fn, nowMs + ms);
      return () => timers.delete(fn);
    },
  };
  buffers = new KernelSendBuffers(clock as unknown as Clock, async () => {
    samples++;
    return new Map([['member:1', new Map(clients.map((one, i) => [`client:${i}`, one.queued]))]]);
  });
});

class Client {
  queued = 0;
  unsent = 0;
  waits = 0;
  /** A client that does not read still fills its receive buffer. */
  receivable = 0;
  isReset = false;
  isReading: boolean;
  readonly #buffer;

  constructor(isReading: boolean) {
    this.isReading = isReading;
    const ends = { localAddress: 'member', localPort: 1, remoteAddress: 'client' };
    const socket = new Socket();
    for (const [name, value] of Object.entries({ ...ends, remotePort: clients.push(this) - 1 })) {
      Object.defineProperty(socket, name, { value });
    }
    socket.resetAndDestroy = () => {
      [this.isReset, this.queued] = [true, 0];
      return socket;
    };
    this.#buffer = buffers.track(socket, { moved() {}, stalled: () => this.#buffer.abort() });
  }

  get isHeldBack(): boolean {
    return this.#buffer.isHeldBack();
  }

  /** Writes as the transports do. As in Linux, the kernel takes at most 4 MiB. */
  send(bytes: number): void {
    this.unsent += bytes;
    while (this.unsent > 0 && this.queued < 4 * MIB && !this.isReset) {
      const slice = Math.min(this.unsent, 256 * 1024, this.#buffer.room());
      if (slice <= 0) {
        this.waits++;
        this.#buffer.onRoom(() => this.send(0));
        return;
      }
      this.#buffer.wrote(slice);
      this.unsent -= slice;
      const received = this.isReading ? slice : Math.min(slice, this.receivable);
      this.receivable = Math.max(0, this.receivable - received);
      this.queued += slice - received;
    }
  }
}

async function pass(ms: number): Promise<void> {
  for (const endMs = nowMs + ms; nowMs < endMs; ) {
    nowMs = Math.min(endMs, ...timers.values());
    for (const [fn, dueMs] of [...timers]) if (dueMs <= nowMs) fn();
    await new Promise(setImmediate);
  }
}

const many = (count: number, isReading: boolean) =>
  Array.from({ length: count }, () => new Client(isReading));
const queued = () => clients.reduce((sum, client) => sum + client.queued, 0);
const resets = () => clients.filter(({ isReset }) => isReset).length;

it.each([20, 200, 1500])('%i paused clients cost a light reader nothing', async (count) => {
  const [paused, reader] = [many(count, false), new Client(true)];
  for (let i = 0; i < 60; i++) {
    for (const client of paused) client.send(100_000);
    await pass(100);
  }
  expect(queued()).toBeLessThan(BUDGET + count * limits.socketBufferBytes);
  await pass(10_000);
  const before = samples;
  for (let i = 0; i < 100; i++) {
    reader.send(4000);
    await pass(1000);
  }
  expect([reader.unsent, reader.waits, resets(), buffers.waiting]).toEqual([0, 0, 0, 0]);
  expect(samples - before).toBeLessThan(400);
});

it('resets stalled clients only after a reader has waited, and only as many as needed', async () => {
  const [paused, reader] = [many(12, false), new Client(true)];
  for (const client of paused) client.send(8 * MIB);
  await pass(limits.responseStallMs / 2);
  reader.send(100 * MIB);
  expect(buffers.waiting).toBe(1);
  await pass(1000);
  expect([reader.unsent, resets()]).toEqual([0, 0]);
  await pass(10 * limits.responseStallMs);
  expect(resets()).toBe(0);
  reader.send(100 * MIB);
  await pass(1000);
  expect(reader.unsent).toBe(0);
  expect(queued()).toBeLessThan(BUDGET / 2);
  expect(queued()).toBeGreaterThanOrEqual(BUDGET / 2 - 4 * MIB);
});

it.each(['at once', 'one after the other'])(
  'a download needs few samples beside 1500 clients that paused %s',
  async (how) => {
    const paused = many(1500, false);
    for (const client of paused) {
      client.receivable = 128 * 1024;
      client.send(300_000);
      if (how !== 'at once') await pass(8);
    }
    await pass(5000);
    const [reader, before] = [new Client(true), samples];
    reader.send(30 * MIB);
    while (reader.unsent > 0) await pass(1);
    expect(samples - before).toBeLessThan(60);
  },
);

it('does not take clients that were idle for stalled when their acknowledgements are late', async () => {
  const [remote, local] = [many(300, true), new Client(true)];
  for (const client of remote) client.send(100_000);
  await pass(2 * limits.responseStallMs);
  for (const client of remote) Object.assign(client, { isReading: false }).send(400_000);
  local.send(MIB);
  await pass(100);
  const heldBack = remote.filter(({ isHeldBack }) => isHeldBack).length;
  expect([resets(), heldBack > 0, buffers.waiting]).toEqual([0, true, heldBack]);
  await pass(5000);
  expect([remote.some(({ isHeldBack }) => isHeldBack), buffers.waiting]).toEqual([false, 0]);
});

it('keeps slow clients, and serves a paused one when it reads again', async () => {
  const [slow, reader] = [many(12, false), new Client(true)];
  for (const client of slow) client.send(8 * MIB);
  for (let i = 0; i < 20; i++) {
    await pass(limits.responseStallMs / 3);
    for (const client of slow) client.queued -= 1000;
    reader.send(50 * MIB);
  }
  await pass(limits.responseStallMs / 3);
  for (const client of slow) Object.assign(client, { isReading: true, queued: 0 }).send(0);
  await pass(2000);
  expect([resets(), Math.max(...clients.map(({ unsent }) => unsent))]).toEqual([0, 0]);
});

it('never holds back readers that take less than the budget between two samples', async () => {
  const readers = many(1000, true);
  for (let i = 0; i < 100; i++) {
    for (const client of readers) client.send(10_000);
    await pass(5);
  }
  expect(readers.filter(({ waits }) => waits > 0)).toEqual([]);
  expect(samples).toBeLessThan((1000 * 100 * 10_000) / (BUDGET / 4) + 1);
  await pass(60_000);
  expect(timers.size).toBe(0);
});

it('does nothing without a memory limit', async () => {
  Object.assign(limits, { sendBuffersBytesMax: Number.POSITIVE_INFINITY });
  for (const client of many(100, false)) client.send(4 * MIB);
  await pass(1000);
  expect([queued(), samples]).toEqual([400 * MIB, 0]);
});
