// Each kind of client that holds something meets each kind of bystander. The member's time is
// manual, and advances only while nothing else can happen, so waits are counted and not timed.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { afterAll, afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { KvStore } from '../../../src/mvcc/store.ts';
import { freePort } from '../../support/ports.ts';
import {
  bystanderKinds,
  HISTORY_REVISIONS,
  HOLDER_KINDS,
  holdConnection,
  holdStream,
  LIST,
  type Work,
} from './holders.ts';
import { type Member, startMember, until, withLimits } from './member.ts';
import { Client, TRANSPORTS, type Transport } from './transports.ts';

// The size classes then have 4, 8, 16 and 8 MiB, uploads have 16 MiB, and backups have 4 slots.
vi.hoisted(() => vi.spyOn(process, 'constrainedMemory').mockReturnValue(128 * 1024 * 1024));
const STEP_MS = 5000;
/** Enough to fill their budget or their slots. */
const MANY = { list: 8, 'range stream': 8, watch: 8, backup: 5, hash: 16, upload: 24 };

// A Unix socket buffers little, and always the same, so small responses are enough to fill it.
const directory = mkdtempSync(join(tmpdir(), 'holders-'));
const socket = join(directory, 'socket');
let member: Member;
let lease: string;

beforeEach(async () => {
  const port = await freePort();
  const listenClientUrls = [`http://127.0.0.1:${port}`, `unix://${socket}`];
  member = await startMember({ time: 'manual', listenClientUrls, autoTls: false }, port);
  const { client } = member.etcd;
  const puts = Array.from({ length: HISTORY_REVISIONS }, (_, i) => `history/${i % 100}`);
  // The last put waits for all others, which can take a busy machine more than the default timeout.
  await Promise.all(puts.map((key) => client.put(key, 'h'.repeat(200), { timeoutMs: 120_000 })));
  for (let from = 0; from < LIST.keys; from += 100) {
    const success = Array.from({ length: 100 }, (_, i) => ({
      request_put: { key: btoa(`list/${from + i}`), value: LIST.value },
    }));
    await member.ask('POST /v3/kv/txn', { success });
  }
  lease = JSON.parse(await member.ask('POST /v3/lease/grant', { TTL: 1e7 })).ID;
});
afterEach(() => member[Symbol.asyncDispose]());
afterAll(() => rmSync(directory, { recursive: true }));

const named = (wanted: string) => TRANSPORTS.find(({ name }) => name === wanted) as Transport;
const metric = async (name: string) =>
  Number((await member.ask('GET /metrics')).split(`\n${name} `)[1]?.split('\n')[0]);
const resets = () => metric('etcd_ext_response_resets_total{reason="stalled"}');

const SHARED = "the bystanders' gRPC connection";
/** As in etcd, the gateway has no range stream, and a WebSocket serves only bidirectional streams. */
const TRANSPORTS_OF: Record<keyof typeof HOLDER_KINDS, readonly string[]> = {
  list: ['gRPC', SHARED, 'gateway'],
  'range stream': ['gRPC', SHARED],
  watch: ['gRPC', SHARED, 'gateway', 'WebSocket'],
  backup: ['gRPC', SHARED, 'gateway'],
  hash: ['gRPC', SHARED, 'gateway'],
  upload: ['gRPC', SHARED, 'gateway', 'WebSocket'],
};

const CASES = (Object.keys(HOLDER_KINDS) as (keyof typeof HOLDER_KINDS)[]).flatMap((kind) =>
  TRANSPORTS_OF[kind].flatMap((over) =>
    ['paused', 'slow', 'gone'].flatMap((state) =>
      [1, MANY[kind]].map((count) => ({ kind, over, state, count })),
    ),
  ),
);

it.each(CASES)(
  'clients that hold memory ($count × $kind over $over, $state) delay only calls that need the same memory budget',
  async ({ kind, over, state, count }) => {
    // Reservations expire in real time, so they would not notice that the bystanders arrive later.
    withLimits({ requestReservationMs: 0 });
    const clients: Client[] = [];
    onTestFinished(() => clients.forEach((client) => void client.close()));
    const connect = (name: string): Promise<Client> => {
      clients.push(new Client(socket, named(name)));
      return (clients.at(-1) as Client).connect();
    };
    const traffic = () =>
      clients.reduce((sum, { wire: { tcp } }) => sum + tcp.bytesRead + tcp.bytesWritten, 0);
    /** The member and its clients all run in this event loop. So if that is idle, they all wait. */
    const settle = async (): Promise<void> => {
      for (let idleTurns = 0; idleTurns < 20;) {
        const [bytes, tasks] = [traffic(), pendingImmediates()];
        await nextTurn();
        idleTurns = tasks === 0 && traffic() === bytes ? idleTurns + 1 : 0;
      }
    };
    const shared = await connect('gRPC');
    const isShared = over === SHARED;
    const holders = await Promise.all(
      Array.from({ length: count }, async () =>
        isShared ? holdStream(kind, shared) : holdConnection(kind, await connect(over)),
      ),
    );
    await settle();
    if (state === 'gone') for (const holder of holders) holder.leave();
    // The bystanders arrive later, and at first nobody has waited for the holders.
    else await member.etcd.advance(STEP_MS);

    const reads = vi.spyOn(KvStore.prototype, 'eventsBetween');
    onTestFinished(() => reads.mockRestore());
    const next = (await member.etcd.client.put('last', '')).revision + 1;
    const unfinished = new Map<string, Work>();
    for (const [name, start] of Object.entries(bystanderKinds(lease, next))) {
      unfinished.set(name, start(isShared ? shared : await connect('gRPC')));
    }
    const waitedMs = new Map<string, number>();
    for (let ms = 0; ; ms += STEP_MS) {
      await settle();
      for (const [name, { call, isWhole }] of unfinished) {
        if (isWhole()) unfinished.delete(name);
        else {
          expect(call.outcome, name).toBeNull();
          waitedMs.set(name, ms + STEP_MS);
        }
      }
      if (unfinished.size === 0) break;
      const names = `${[...unfinished.keys()]}`;
      expect(await metric('etcd_ext_responses_waiting'), names).toBeGreaterThan(0);
      expect(ms, names).toBeLessThan(3 * limits.responseStallMs);
      if (state === 'slow') for (const holder of holders) holder.sip();
      await settle();
      await member.etcd.advance(STEP_MS);
    }

    // A bystander waits only if many clients have used up just what it needs.
    const rivals = { list: ['list'], watch: ['list'], backup: ['backup'] }[kind as string] ?? [];
    const mayWait = count > 1 && state !== 'gone' ? rivals : [];
    expect([...waitedMs.keys()].filter((name) => !mayWait.includes(name))).toEqual([]);
    const isOfHistory = (i: number) => (reads.mock.calls[i]?.[0] ?? 0) <= HISTORY_REVISIONS + 1;
    const eventsRead = reads.mock.settledResults
      .filter((_, i) => isOfHistory(i))
      .reduce((sum, { value }) => sum + value.events.length, 0);
    expect(eventsRead).toBeLessThan(4 * HISTORY_REVISIONS);

    // A holder keeps its call, unless it was paused and a bystander has waited for the stall time.
    const resetCount = await resets();
    const hasStarved = Math.max(0, ...waitedMs.values()) >= limits.responseStallMs - STEP_MS;
    expect(resetCount > 0).toBe(state === 'paused' && hasStarved);
    if (state !== 'gone') {
      for (const holder of holders) holder.resume();
      await until(() => holders.every(({ call, isWhole }) => isWhole() || hasFailed(call)));
      const failed = holders.filter(({ isWhole }) => !isWhole()).map(({ call }) => call);
      // Uploads make nobody wait: when they fill their budget, the oldest fails as overloaded.
      const isEvicted = kind === 'upload' && count > 1;
      if (!isEvicted) expect(failed.length).toBe(resetCount);
    }
    for (const client of clients) client.close();
    await until(async () => (await metric('etcd_ext_responses_unread_bytes')) === 0);
    expect(await metric('etcd_ext_responses_waiting')).toBe(0);
  },
);

function hasFailed({ outcome, text }: Work['call']): boolean {
  return outcome !== null || text.includes('"error"');
}

function pendingImmediates(): number {
  return process.getActiveResourcesInfo().filter((name) => name === 'Immediate').length;
}
