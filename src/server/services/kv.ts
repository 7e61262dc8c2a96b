/** The KV service: checks, then a barrier and a read, or a proposal. */

import { type Identity, NOBODY } from '../../auth/identity.ts';
import { EtcdError, errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { Steps } from '../../base/steps.ts';
import type { Key, Revision } from '../../base/types.ts';
import {
  type CompactionRequest,
  type CompactionResponse,
  type RangeRequest,
  type RangeResponse,
  type RangeStreamResponse,
  type RequestOp,
  type ResponseHeader,
  SortTarget,
  type TxnRequest,
  type TxnResponse,
} from '../../codec/gen/etcdserverpb.ts';
import type { KV } from '../../codec/gen/methods.ts';
import type { EncodedKeyValue } from '../../codec/key-value.ts';
import type { RangeResult, ReadOptions } from '../../mvcc/range.ts';
import { checkTxnAccess } from '../../replica/auth-apply.ts';
import { putCost, txnCost } from '../../replica/entry.ts';
import type { View } from '../../replica/state-machine.ts';
import { readTxn } from '../../replica/txn.ts';
import type { Caller } from '../calls/access.ts';
import { drained, type Output, type Service } from '../calls/rpc.ts';
import { type Basis, headerAt } from './basis.ts';
import { checkDeleteRange, checkPut, checkRange, checkRangeStream, checkTxn } from './kv-checks.ts';

/** A caller that goes away ends a long read. */
export type Kv = Service<typeof KV, 'Range'>;

export function createKv(basis: Basis): Kv {
  const { replica, access } = basis;
  return {
    range(request, caller) {
      checkRange(request);
      const asked = { atMs: basis.clock.monotonic(), caller };
      const { key, rangeEnd } = request;
      const failed = (error: EtcdError): void => {
        const ms = basis.clock.monotonic() - asked.atMs;
        basis.observation.kv.readAnswered('range', ms / 1000, false);
        basis.observation.kv.rangeDone(request, error, ms);
      };
      const mayRead = (who: Identity): EtcdError | null => {
        const refused = access.auth.check(who, 'read', key, rangeEnd);
        if (refused !== null) failed(refused);
        return refused;
      };
      const read = () => access.guard(caller, mayRead, () => readRange(basis, request, asked));
      if (request.serializable) return read();
      return replica.readBarrier().then(read, (error: unknown) => {
        if (error instanceof EtcdError) failed(error);
        throw error;
      });
    },

    rangeStream(request, caller, output) {
      return streamRange(basis, request, caller, output);
    },

    async put(request, caller) {
      if (!basis.space.fits(putCost(request))) await basis.space.refuse();
      checkPut(request);
      const who = access.enabled ? await access.identify(caller) : NOBODY;
      const { revision, prevKv } = await replica.propose('put', request, who);
      return { header: headerAt(basis, revision), prevKv };
    },

    async deleteRange(request, caller) {
      checkDeleteRange(request);
      const who = access.enabled ? await access.identify(caller) : NOBODY;
      const outcome = await replica.propose('deleteRange', request, who);
      const { revision, deleted, prevKvs } = outcome;
      return { header: headerAt(basis, revision), deleted, prevKvs };
    },

    txn(request, caller) {
      return txn(basis, request, caller);
    },

    compact(request, caller) {
      return compact(basis, request, caller);
    },
  };
}

/** Short ranges are answered at once; long ones give way to heartbeats and other clients. */
function readRange(
  basis: Basis,
  request: RangeRequest,
  asked: { readonly atMs: number; readonly caller: Caller | undefined },
): RangeResponse | Promise<RangeResponse> {
  const view = basis.replica.view();
  const startedMs = basis.clock.monotonic();
  const answer = (found: RangeResult | EtcdError): RangeResponse => {
    const endedMs = basis.clock.monotonic();
    const ok = !(found instanceof EtcdError);
    basis.observation.kv.rangeRead((endedMs - startedMs) / 1000, ok);
    basis.observation.kv.readAnswered('range', (endedMs - asked.atMs) / 1000, ok);
    basis.observation.kv.rangeDone(request, found, endedMs - asked.atMs);
    view.counts.ranges++;
    return rangeResponse(basis, found);
  };
  if (request.rangeEnd === '') return answer(view.store.range(request));
  const { revision } = request;
  const found = readInSteps(basis, { revision, caller: asked.caller }, ({ store }) =>
    store.rangeSteps(request),
  );
  return found instanceof Promise ? found.then(answer) : answer(found);
}

/** A read that may be long. Most are done with their first step, which is taken at once. */
function readInSteps<T>(
  basis: Basis,
  asked: { readonly revision: Revision; readonly caller: Caller | undefined },
  begin: (view: View) => Steps<T>,
): T | Promise<T | EtcdError> {
  const view = basis.replica.view();
  const steps = begin(view);
  const first = steps.next();
  return first.done === true ? first.value : readOn(basis, asked, begin, { view, steps });
}

/**
 * Gives way between the steps. What is compacted meanwhile stays until the read is done; when an
 * install has come between, it begins again.
 */
async function readOn<T>(
  { replica, breathe }: Basis,
  { revision, caller }: { readonly revision: Revision; readonly caller: Caller | undefined },
  begin: (view: View) => Steps<T>,
  begun: { readonly view: View; readonly steps: Steps<T> },
): Promise<T | EtcdError> {
  let { view, steps } = begun;
  for (;;) {
    const letGo = view.store.hold(revision);
    try {
      for (;;) {
        await breathe();
        if (caller?.cancelled === true) return errors.contextCanceled;
        if (view !== replica.view()) break;
        const step = steps.next();
        if (step.done === true) return step.value;
      }
    } finally {
      letGo();
    }
    view = replica.view();
    steps = begin(view);
  }
}

function rangeResponse(basis: Basis, found: RangeResult | EtcdError): RangeResponse {
  if (found instanceof EtcdError) throw found;
  const { kvs, more, count, revision } = found;
  return { header: headerAt(basis, revision), kvs, more, count };
}

async function txn(
  basis: Basis,
  request: TxnRequest,
  caller: Caller | undefined,
): Promise<TxnResponse> {
  const { replica, access } = basis;
  if (!basis.space.fits(txnCost(request))) await basis.space.refuse();
  checkTxn(request, basis.config.maxTxnOps);
  const ops = [...request.success, ...request.failure];
  const outcome = ops.every(isRange)
    ? await readOnlyTxn(basis, request, ops, caller)
    : await replica.propose(
        'txn',
        request,
        access.enabled ? await access.identify(caller) : NOBODY,
      );
  const { revision, succeeded, responses } = outcome;
  return { header: headerAt(basis, revision), succeeded, responses };
}

async function readOnlyTxn(
  basis: Basis,
  request: TxnRequest,
  ops: readonly RequestOp[],
  caller: Caller | undefined,
) {
  const { replica, access } = basis;
  const askedMs = basis.clock.monotonic();
  // etcd: with no operations at all "every operation is serializable" holds, so a transaction of
  // comparisons alone is answered locally.
  if (!ops.every(isSerializable)) await replica.readBarrier();
  const startedMs = basis.clock.monotonic();
  const outcome = await access.guard(
    caller,
    (who) => checkTxnAccess(request, who, replica.view()),
    async () => readInSteps(basis, { revision: 0, caller }, (view) => readTxn(request, view)),
  );
  const ok = !(outcome instanceof EtcdError);
  const endedMs = basis.clock.monotonic();
  basis.observation.kv.readAnswered('readonlyTxn', (endedMs - askedMs) / 1000, ok);
  basis.observation.kv.txnDone(request, outcome, endedMs - startedMs);
  if (outcome instanceof EtcdError) throw outcome;
  return outcome;
}

function isRange(op: RequestOp): boolean {
  return op.request?.case === 'requestRange';
}

function isSerializable(op: RequestOp): boolean {
  return op.request?.case === 'requestRange' && op.request.value.serializable;
}

async function compact(
  basis: Basis,
  request: CompactionRequest,
  caller: Caller | undefined,
): Promise<CompactionResponse> {
  const { replica, access } = basis;
  const who = access.enabled ? await access.identify(caller) : NOBODY;
  try {
    const { revision } = await replica.propose('compaction', request, who);
    // The answer of a physical compaction means that the space is free on this member.
    if (request.physical) await replica.whenCompacted();
    return { header: headerAt(basis, revision) };
  } catch (error) {
    if (error === errors.compacted && request.physical) await replica.whenCompacted();
    throw error;
  }
}

/** etcd: chunks begin with 10 keys and grow or shrink with the size of what was sent. */
const FIRST_CHUNK_KEYS = 10;

async function streamRange(
  basis: Basis,
  request: RangeRequest,
  caller: Caller,
  output: Output<RangeStreamResponse>,
): Promise<RangeStreamResponse | null> {
  checkRangeStream(request);
  if (!request.serializable) await basis.replica.readBarrier();
  return basis.access.guard(
    caller,
    (who) => basis.access.auth.check(who, 'read', request.key, request.rangeEnd),
    () => streamChecked(basis, request, caller, output),
  );
}

async function streamChecked(
  basis: Basis,
  request: RangeRequest,
  caller: Caller,
  output: Output<RangeStreamResponse>,
): Promise<RangeStreamResponse | null> {
  const { store } = basis.replica.view();
  // Every chunk reads at the revision of the first one.
  const revision = request.revision > 0 ? request.revision : store.revision;
  const stream = { basis, caller, output, header: headerAt(basis, store.revision) };
  const range = { ...request, revision, sortOrder: 0, sortTarget: 0, limit: 0 };
  // etcd: a negative limit is below the size of a chunk, and means everything at once.
  if (request.countOnly || request.limit < 0 || (await isSortedWhole(stream, range, request))) {
    const { sortTarget, limit } = request;
    const whole = { ...range, sortTarget, limit: Math.max(0, limit) };
    const { kvs, more, count } = await readWhole(stream, whole);
    return { rangeResponse: { header: stream.header, kvs, more, count } };
  }
  return streamChunks(stream, range, request.limit);
}

/**
 * etcd: each chunk is sorted by the target. That makes sense where there is one chunk; with more of
 * them it loses keys, so they come in key order here.
 */
async function isSortedWhole(
  stream: RangeStream,
  range: ReadOptions,
  { sortTarget, limit }: RangeRequest,
): Promise<boolean> {
  if (sortTarget === SortTarget.KEY) return false;
  if (limit > 0 && limit <= FIRST_CHUNK_KEYS) return true;
  return (await readChunk(stream, range, FIRST_CHUNK_KEYS)).next === null;
}

interface RangeStream {
  readonly basis: Basis;
  readonly caller: Caller;
  readonly output: Output<RangeStreamResponse>;
  readonly header: ResponseHeader;
}

async function readWhole({ basis, caller }: RangeStream, range: ReadOptions): Promise<RangeResult> {
  const { revision } = range;
  const found = await readInSteps(basis, { revision, caller }, ({ store }) =>
    store.rangeSteps(range),
  );
  if (found instanceof EtcdError) throw found;
  return found;
}

/** `limit` 0: none. */
async function streamChunks(
  stream: RangeStream,
  range: ReadOptions,
  limit: number,
): Promise<RangeStreamResponse | null> {
  const { basis, caller, output, header } = stream;
  let keys = FIRST_CHUNK_KEYS;
  let delivered = 0;
  let from = range.key;
  while (!caller.cancelled) {
    if (limit > 0) keys = Math.min(limit - delivered, keys);
    const { kvs, next } = await readChunk(stream, { ...range, key: from }, keys);
    delivered += kvs.length;
    if (next === null || delivered === limit) {
      const rest = next === null ? 0 : await countFrom(stream, range, next);
      return { rangeResponse: { header, kvs, more: rest > 0, count: delivered + rest } };
    }
    output.send({ rangeResponse: { header: null, kvs, more: false, count: 0 } });
    from = next;
    keys = nextChunk(keys, { kvs, revision: header.revision }, basis.config.maxRequestBytes);
    await (output.bufferedBytes > limits.streamBufferedBytesMax
      ? drained(output, caller)
      : basis.breathe());
  }
  return null;
}

/** So many pairs, or what there is to the end; `next` is the key of the pair that follows. */
async function readChunk(
  { basis, caller }: RangeStream,
  range: ReadOptions,
  keys: number,
): Promise<{ kvs: readonly EncodedKeyValue[]; next: Key | null }> {
  const kvs: EncodedKeyValue[] = [];
  let from = range.key;
  for (;;) {
    const found = basis.replica.view().store.chunk({ ...range, key: from }, keys - kvs.length);
    if (found instanceof EtcdError) throw found;
    for (const kv of found.kvs) kvs.push(kv);
    if (found.next === null || found.isFull) return { kvs, next: found.next };
    from = found.next;
    await basis.breathe();
    if (caller.cancelled) throw errors.contextCanceled;
  }
}

async function countFrom(stream: RangeStream, range: ReadOptions, key: Key): Promise<number> {
  return (await readWhole(stream, { ...range, key, countOnly: true })).count;
}

/** etcd: sizes are those of a whole range response, with a header of only the revision. */
function nextChunk(
  keys: number,
  { kvs, revision }: { readonly kvs: readonly EncodedKeyValue[]; readonly revision: Revision },
  requestBytesMax: number,
): number {
  let bytes = 2 + (1 + varintBytes(revision)) + 2 + (1 + varintBytes(keys + 1));
  for (const kv of kvs) bytes += 1 + varintBytes(kv.length) + kv.length;
  if (bytes < Math.floor(requestBytesMax / 2)) return keys * 2;
  return bytes > requestBytesMax * 2 ? Math.max(1, Math.floor(keys / 2)) : keys;
}

function varintBytes(value: number): number {
  let bytes = 1;
  for (let rest = value; rest > 0x7f; rest = Math.floor(rest / 128)) bytes++;
  return bytes;
}
