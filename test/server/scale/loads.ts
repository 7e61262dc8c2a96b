// The load generator. `runLoad` runs it as a separate process with the name of a load, a member's
// URL and the load's options in JSON. It prints the result in JSON, and fails on any error.
import { setTimeout as sleep } from 'node:timers/promises';
import type { Key, LeaseId } from '../../../src/base/types.ts';
import { rangeOf } from '../../../src/client/kv/pairs.ts';
import { unaryMethods } from '../../../src/client/rpc.ts';
import { keyOf, modRevisionOf } from '../../../src/codec/key-value.ts';
import { putRequest } from '../../support/put-request.ts';
import { monotonicMs } from '../../support/turns.ts';
import { Connection } from './connection.ts';

const [name = '', url = '', options = ''] = process.argv.slice(2);
const { put, range, txn, leaseGrant } = unaryMethods;

function numbered(prefix: string, index: number): Key {
  return (prefix + String(index).padStart(9, '0')) as Key;
}

function concurrently<T>(length: number, work: (index: number) => Promise<T>): Promise<T[]> {
  return Promise.all(Array.from({ length }, (_, index) => work(index)));
}

/**
 * Puts numbered keys as fast as the member accepts them, `together` in each transaction. If `puts`
 * exceeds `keys`, it starts again at the first key.
 */
async function fill({
  keys = 1,
  puts = 0,
  prefix = 'fill/',
  valueBytes = 16,
  together = 1,
  lease = 0,
}) {
  const total = puts || keys;
  const template = putRequest('', 'v'.repeat(valueBytes), BigInt(lease) as LeaseId);
  let sent = 0;
  const nextPut = () => ({ ...template, key: numbered(prefix, sent++ % keys) });
  const nextTxn = () => ({
    success: Array.from({ length: Math.min(together, total - sent) }, () => ({
      request: { case: 'requestPut' as const, value: nextPut() },
    })),
  });
  await concurrently(4, async () => {
    const connection = await Connection.open(url);
    await concurrently(together === 1 ? 100 : 4, async () => {
      while (sent < total) {
        await (together === 1 ? connection.call(put, nextPut()) : connection.call(txn, nextTxn()));
      }
    });
  });
}

/** Grants leases with one key each, which all expire within the same second. */
async function leases({ count = 1, seconds = 10 }) {
  const expiry = performance.now() + seconds * 1000;
  const connection = await Connection.open(url);
  let granted = 0;
  await concurrently(400, async () => {
    while (granted < count) {
      const id = BigInt(++granted) as LeaseId;
      const ttl = Math.ceil((expiry - performance.now()) / 1000);
      if (ttl < 3) throw new Error(`only ${id} leases were granted in time`);
      await connection.call(leaseGrant, { id, ttl });
      await connection.call(put, putRequest(`leased/${id}`, 'x', id));
    }
  });
}

/** Connects and watches `key`. Returns a function that puts the key and waits for its event. */
async function watchingClient(key: string): Promise<() => Promise<unknown>> {
  const connection = await Connection.open(url);
  const nextEvent = await connection.watchKey(key as Key);
  return () => Promise.all([nextEvent(), connection.call(put, putRequest(key))]);
}

/** Clients connect 100 at a time and each watch a key. Then all put their keys at once. */
async function connections({ count = 1 }) {
  const clients: (() => Promise<unknown>)[] = [];
  for (let from = 0; from < count; from += 100) {
    const size = Math.min(100, count - from);
    clients.push(...(await concurrently(size, (i) => watchingClient(`client/${from + i}`))));
  }
  await Promise.all(clients.map((putAndWait) => putAndWait()));
}

/** Clients read all of `fill/` in a loop, while another measures the time from put to event. */
async function readers({ count = 1, seconds = 5 }) {
  const deadline = performance.now() + seconds * 1000;
  let reads = 0;
  const reading = concurrently(count, async () => {
    const connection = await Connection.open(url);
    while (performance.now() < deadline) {
      await connection.call(range, rangeOf({ prefix: 'fill/' }));
      reads++;
    }
  });
  const putAndWait = await watchingClient('watched');
  const eventMs: number[] = [];
  while (performance.now() < deadline) {
    const sentAt = performance.now();
    await putAndWait();
    eventMs.push(performance.now() - sentAt);
    await sleep(10);
  }
  await reading;
  return { reads, eventMs };
}

/**
 * Watches `prefix` from the revision `from`, over up to 20 connections. Each watcher must receive
 * `events` events in order, and all the same ones. With `apart`, each watches one numbered key as
 * its prefix instead. The process blocks for `pauseMs` after every 1 000 events. Returns the
 * milliseconds from the creation of the last watch to the last event.
 */
async function watchers({
  count = 1,
  prefix = 'fill/',
  apart = false,
  from = 1,
  events = 1,
  pauseMs = 0,
}) {
  const revisions = new Float64Array(count + 1);
  const received = new Int32Array(count + 1);
  const expected = new Float64Array(apart ? 0 : events);
  const blocker = new Int32Array(new SharedArrayBuffer(4));
  let [waiting, total] = [count, 0];
  const onPut = (pair: Uint8Array, id: number): void => {
    const revision = modRevisionOf(pair);
    const previous = revisions[id] ?? 0;
    const at = received[id] ?? 0;
    if (revision <= previous) throw new Error(`watch ${id}: ${revision} after ${previous}`);
    if (at < expected.length) {
      expected[at] ||= revision;
      if (expected[at] !== revision)
        throw new Error(`watch ${id}: ${revision}, not ${expected[at]}`);
    }
    revisions[id] = revision;
    received[id] = at + 1;
    if (at + 1 === events) waiting--;
    if (pauseMs > 0 && ++total % 1000 === 0) Atomics.wait(blocker, 0, 0, pauseMs);
  };
  const requests = Array.from({ length: count }, (_, i) => ({
    ...rangeOf({ prefix: apart ? numbered(prefix, i) : prefix }),
    startRevision: from,
    watchId: i + 1,
  }));
  await concurrently(Math.min(count, 20), async (index) => {
    const share = requests.filter((_, i) => i % 20 === index);
    await (await Connection.open(url)).watch(share, onPut);
  });
  const createdAt = performance.now();
  while (waiting > 0) await sleep(1);
  return performance.now() - createdAt;
}

/**
 * Puts a new key every 5 ms, however slowly the member responds, until stdin closes. Returns each
 * put's timing, and the number of acknowledged puts that are not stored at their revision.
 */
async function bystander({ mayTimeOut = false }) {
  const connection = await Connection.open(url);
  const samples: { sentAt: number; ms: number }[] = [];
  const acknowledged = new Map<Key, number | undefined>();
  let sent = 0;
  const onError = (error: Error): null => {
    if (mayTimeOut && error.message.includes('request timed out')) return null;
    throw error;
  };
  const send = async (key: Key): Promise<void> => {
    const sentAt = monotonicMs();
    const response = await connection.call(put, putRequest(key, 'p'.repeat(64))).catch(onError);
    samples.push({ sentAt, ms: monotonicMs() - sentAt });
    if (response !== null) acknowledged.set(key, put.decode(response).header?.revision);
  };
  process.stdin.resume();
  for (let dueAt = monotonicMs(); !process.stdin.closed; await sleep(5)) {
    for (const now = monotonicMs(); dueAt <= now; dueAt += 5) {
      if (sent - samples.length < 5000) void send(numbered('paced/', sent++));
    }
  }
  const deadline = monotonicMs() + 10_000;
  while (samples.length < sent && monotonicMs() < deadline) await sleep(10);
  const expected = [...acknowledged];
  const request = { ...rangeOf({ prefix: 'paced/' }), keysOnly: true };
  const { kvs } = range.decode(await connection.call(range, request));
  const stored = new Map(kvs.map((pair) => [keyOf(pair), modRevisionOf(pair)]));
  const missing = expected.filter(([key, revision]) => !revision || stored.get(key) !== revision);
  return { samples, missing: missing.length };
}

/** Waits for the deletions of the keys of `fill`, in order and with their previous values. */
async function deletions({ keys = 1, startRevision = 0 }) {
  const connection = await Connection.open(url);
  const request = { ...rangeOf({ prefix: 'fill/' }), prevKv: true, startRevision };
  let seen = 0;
  await new Promise<void>((resolve) => {
    const onDelete = (pair: Uint8Array, _: number, previous: Uint8Array | null): void => {
      const key = numbered('fill/', seen++);
      if (keyOf(pair) !== key || previous === null || keyOf(previous) !== key) {
        throw new Error(`the event of ${key} is missing or incomplete`);
      }
      if (seen === keys) resolve();
    };
    void connection.watch([request], onDelete, 'DELETE');
  });
}

const LOADS = { fill, deletions, leases, connections, readers, watchers, bystander };
export type Loads = typeof LOADS;

const result = await LOADS[name as keyof Loads](JSON.parse(options));
process.stdout.write(JSON.stringify(result ?? null), () => process.exit(0));
