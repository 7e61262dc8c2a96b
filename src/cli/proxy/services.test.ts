/** The proxy's calls when memory is short or queues are full. The member and the transport are fakes. */

import { setImmediate as nextTurn } from 'node:timers/promises';
import { afterEach, expect, it, vi } from 'vitest';
import { newAccount, newResponseMemory } from '../../../test/support/response-memory.ts';
import { Code } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { op } from '../../client/kv/txn.ts';
import { streamMethods, unaryMethods } from '../../client/rpc.ts';
import type { GrpcCall } from '../../h2/grpc-call.ts';
import { Batcher } from './batcher.ts';
import { Downstream } from './downstream.ts';
import { Services } from './services.ts';
import type { Upstream } from './upstream.ts';

const LIMITS = { ...limits };
afterEach(() => void Object.assign(limits, LIMITS));

const MIB = 2 ** 20;
const upstreamWith = (fields: object) =>
  ({ prefix: null, failFast: () => ({}), statusOf: (e: unknown) => e, ...fields }) as never;

function newCall(path = '') {
  const sent: Uint8Array[] = [];
  return {
    path: `/${path}`,
    metadata: new Map(),
    account: newAccount(newResponseMemory()),
    bufferedBytes: 0,
    sent,
    send: (message: Uint8Array) => sent.push(message),
    end: vi.fn(),
    pause() {},
    resume() {},
    onMessage(_request: Uint8Array) {},
    onHalfClose() {},
    onDrain() {},
    onCancel() {},
  };
}

function serve(path: string, upstream: Upstream) {
  const call = newCall(path);
  new Services(upstream, { members: null, isOrdered: false }).serve(call as unknown as GrpcCall);
  return call;
}

/** Uses up the call's memory for responses. Returns what frees it. */
function fillMemory({ connection }: GrpcCall['account']): () => Promise<void> {
  const classes = limits.responseClasses.map(([bytes]) => connection.memory.classOf(bytes, 'read'));
  for (const one of classes) one.charge(connection, one.bytesMax);
  return () => {
    for (const one of classes) one.charge(connection, -one.bytesMax);
    return nextTurn();
  };
}

const { range, put, txn } = unaryMethods;
const [GET, PUT] = [op.get('k').request, op.put('k', 'v').request];

it.each([
  ['a range is read again', range, {}, 2],
  ['a read-only transaction is read again', txn, { success: [GET], failure: [GET] }, 2],
  ['a put is sent once', put, {}, 1],
  ['a transaction that writes is sent once', txn, { success: [GET, PUT] }, 1],
  ['a transaction that may write is sent once', txn, { success: [GET], failure: [PUT] }, 1],
])('if there is no memory for its response, %s', async (_, method, request, attempts) => {
  let count = 0;
  const connection = { call: async () => Buffer.alloc(2000, ++count) };
  const call = serve(method.path, upstreamWith({ connection }));
  const free = fillMemory(call.account);
  call.onMessage(method.encode(request as never));
  await nextTurn();
  expect([count, call.sent.length]).toEqual([1, 2 - attempts]);
  await free();
  expect([call.sent.map(([first]) => first), count]).toEqual([[attempts], attempts]);
  expect([call.end.mock.calls, call.account.connection.memory.bytes]).toEqual([[[Code.OK, '']], 0]);
});

it('a range stream waits for memory, and pauses whenever its client is full', async () => {
  const steps: string[] = [];
  const note = (step: string) => () => steps.push(step);
  const stream = { pause: note('pause'), resume: note('resume'), send() {}, halfClose() {} };
  const open = vi.fn(async (_: unknown, _sink: { message(bytes: Uint8Array): void }) => stream);
  const call = serve(streamMethods.rangeStream.path, upstreamWith({ connection: { open } }));
  const free = fillMemory(call.account);
  call.onMessage(Buffer.of());
  await nextTurn();
  expect(open).not.toHaveBeenCalled();
  await free();
  for (const chunk of [0, 1, 2, 3]) {
    call.bufferedBytes = (chunk % 2) * (limits.streamBufferedBytesMax + 1);
    open.mock.calls[0]?.[1].message(Buffer.of(chunk));
    if (call.bufferedBytes > 0) call.onDrain();
  }
  expect([...Buffer.concat(call.sent)]).toEqual([0, 1, 2, 3]);
  expect(steps).toEqual(['pause', 'resume', 'pause', 'resume']);
});

it('a keep-alive stream with more requests than it may queue responds to all, in order', async () => {
  Object.assign(limits, { keepAlivesQueuedMax: 3 });
  const method = unaryMethods.leaseKeepAlive;
  const renew = async (_: unknown, { id }: { id: bigint }) => ({ header: null, id, ttl: 5 });
  const connection = { waits: { now: () => 0 } };
  const call = serve(method.path, upstreamWith({ connection, call: renew }));
  const ids = Array.from({ length: 10 }, (_, i) => BigInt(i % 4));
  for (const id of ids) call.onMessage(method.encode({ id } as never));
  call.onHalfClose();
  await nextTurn();
  expect(call.sent.map((bytes) => method.decode(bytes).id)).toEqual(ids);
  expect(call.end.mock.calls).toEqual([[Code.OK, '']]);
});

it('the limits on request bytes count only the requests that a call still holds', async () => {
  const request = new Uint8Array(12 * MIB);
  const open = () => {
    const call = newCall();
    return { call, client: new Downstream(call as unknown as GrpcCall, upstreamWith({})) };
  };
  const rounds = Math.ceil(limits.requestsBytesMax / request.length) + 1;
  for (let round = 0; round < rounds; round++) {
    const { call } = open();
    for (const _ of [1, 2]) call.onMessage(request);
    expect(call.end).not.toHaveBeenCalled();
    call.onMessage(request);
    expect(call.end.mock.calls[0]?.[0]).toBe(Code.RESOURCE_EXHAUSTED);
  }
  const { call, client } = open();
  for (let round = 0; round < rounds; round++) {
    for (const _ of [1, 2]) call.onMessage(request);
    expect((await client.read(2)).length).toBe(2);
  }
  call.onCancel();
});

it('requests share the next upstream call, however the one in flight ends', async () => {
  const batcher = new Batcher<number>();
  const calls: { resolve(value: number): void; reject(error: Error): void }[] = [];
  const run = () =>
    batcher.run('key', () => new Promise((resolve, reject) => calls.push({ resolve, reject })));
  const results = [run().catch(() => 0), run(), run()];
  calls[0]?.reject(new Error('failed'));
  for (const next of [1, 2]) {
    await nextTurn();
    if (next === 1) results.push(run(), run());
    expect(calls).toHaveLength(next + 1);
    calls[next]?.resolve(next);
  }
  expect(await Promise.all(results)).toEqual([0, 1, 1, 2, 2]);
  void run();
  expect(calls).toHaveLength(4);
});
