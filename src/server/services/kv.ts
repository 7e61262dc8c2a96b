/** The KV service: validates requests, proposes writes and serves reads from the local store. */

import { ANONYMOUS_IDENTITY, type Identity } from '../../auth/identity.ts';
import { EtcdError, errors } from '../../base/errors.ts';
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
import { varintSize } from '../../codec/raftpb.ts';
import { pairBytes, type RangeResult, type ReadOptions, readOptions } from '../../mvcc/range.ts';
import { putCost, txnCost } from '../../replica/apply/entry.ts';
import { dependsOnRelease, refusalOf } from '../../replica/apply/older-rules.ts';
import { readTxn } from '../../replica/apply/txn.ts';
import type { Caller } from '../calls/access.ts';
import { drained, type Output, type Service } from '../calls/rpc.ts';
import { headerAt, type ServiceContext } from './context.ts';
import { hasRoom, readInSteps, returnedBy, WriteAdmission, waitForRoom } from './kv-admission.ts';
import { checkDeleteRange, checkPut, checkRange, checkRangeStream, checkTxn } from './kv-checks.ts';
import { readKeys } from './read-keys.ts';

/** The KV handlers. A long read stops when its caller cancels. */
export type Kv = Service<typeof KV, 'Range'>;

export function createKv(context: ServiceContext): Kv {
  const { replica, access } = context;
  const writes = new WriteAdmission(context);
  return {
    range(request, caller) {
      checkRange(request);
      const atMs = context.clock.monotonic();
      const failed = (error: EtcdError): void => {
        const ms = context.clock.monotonic() - atMs;
        context.observation.kv.readServed('range', ms / 1000, false);
        context.observation.kv.rangeDone(request, error, ms);
      };
      const read = () => readRange(context, request, caller, atMs);
      return readKeys(context, request, caller, read, failed);
    },

    async rangeStream(request, caller, output) {
      checkRangeStream(request);
      const read = () => streamRange(context, request, caller, output);
      return readKeys(context, request, caller, read);
    },

    async put(request, caller) {
      if (!context.space.fits(putCost(request))) await context.space.refuse();
      checkPut(request);
      const who = access.enabled ? await access.identify(caller) : ANONYMOUS_IDENTITY;
      const reads = request.prevKv ? [readOptions(request.key)] : [];
      const { revision, prevKv } = await writes.run(reads, who, caller, (user) =>
        replica.propose('put', request, user, { caller }),
      );
      return { header: headerAt(context, revision), prevKv };
    },

    async deleteRange(request, caller) {
      checkDeleteRange(request);
      const who = access.enabled ? await access.identify(caller) : ANONYMOUS_IDENTITY;
      const reads = request.prevKv ? [readOptions(request.key, request.rangeEnd)] : [];
      const { revision, deleted, prevKvs } = await writes.run(reads, who, caller, (user) =>
        replica.propose('deleteRange', request, user, { caller }),
      );
      return { header: headerAt(context, revision), deleted, prevKvs };
    },

    txn(request, caller) {
      return txn(context, writes, request, caller);
    },

    compact(request, caller) {
      return compact(context, request, caller);
    },
  };
}

/** Reads a short range synchronously. A long one yields to heartbeats and other clients. */
function readRange(
  context: ServiceContext,
  request: RangeRequest,
  caller: Caller | undefined,
  atMs: number,
): RangeResponse | Promise<RangeResponse> {
  const view = context.replica.view();
  const startedMs = context.clock.monotonic();
  const respond = (found: RangeResult | EtcdError): RangeResponse => {
    const endedMs = context.clock.monotonic();
    const ok = !(found instanceof EtcdError);
    context.observation.kv.rangeRead((endedMs - startedMs) / 1000, ok);
    context.observation.kv.readServed('range', (endedMs - atMs) / 1000, ok);
    context.observation.kv.rangeDone(request, found, endedMs - atMs);
    view.counts.ranges++;
    if (!ok) throw found;
    const { kvs, more, count, revision } = found;
    return { header: headerAt(context, revision), kvs, more, count };
  };
  if (request.rangeEnd === '') {
    const point = view.store.range(request);
    const bytes = point instanceof EtcdError ? 0 : pairBytes(point.kvs[0]);
    if (hasRoom(caller, bytes)) return respond(point);
  }
  const { revision } = request;
  const found = readInSteps(context, { revision, caller }, ({ store }, size) =>
    store.rangeSteps(request, store.revision, size),
  );
  return found instanceof Promise ? found.then(respond) : respond(found);
}

async function txn(
  context: ServiceContext,
  writes: WriteAdmission,
  request: TxnRequest,
  caller: Caller | undefined,
): Promise<TxnResponse> {
  const { replica, access } = context;
  if (!context.space.fits(txnCost(request))) await context.space.refuse();
  checkTxn(request, context.config.maxTxnOps);
  const ops = [...request.success, ...request.failure];
  const write = (who: Identity) =>
    writes.run(returnedBy(ops), who, caller, (user) =>
      replica.propose('txn', request, user, { caller }),
    );
  const isReadOnly = ops.every(isRange);
  if (!isReadOnly && dependsOnRelease(request, replica.view())) {
    await checkBeforeProposal(context, request, caller);
  }
  const outcome = isReadOnly
    ? await readOnlyTxn(context, request, caller)
    : await write(access.enabled ? await access.identify(caller) : ANONYMOUS_IDENTITY);
  const { revision, succeeded, responses } = outcome;
  return { header: headerAt(context, revision), succeeded, responses };
}

/** Rejects if this server would refuse the transaction, which an older member might still apply. */
async function checkBeforeProposal(
  context: ServiceContext,
  request: TxnRequest,
  caller: Caller | undefined,
): Promise<void> {
  await context.replica.readBarrier(caller);
  const who = await context.access.identify(caller);
  context.access.requireTrustedKeys();
  const refused = await readInSteps(context, { revision: 0, caller }, (view) =>
    refusalOf(request, who, view),
  );
  if (refused !== null) throw refused;
}

async function readOnlyTxn(
  context: ServiceContext,
  request: TxnRequest,
  caller: Caller | undefined,
) {
  const receivedMs = context.clock.monotonic();
  let startedMs = receivedMs;
  const outcome = await readKeys(context, request, caller, () => {
    startedMs = context.clock.monotonic();
    return readInSteps(context, { revision: 0, caller }, (view, size) =>
      readTxn(request, view, size),
    );
  });
  const ok = !(outcome instanceof EtcdError);
  const endedMs = context.clock.monotonic();
  context.observation.kv.readServed('readonlyTxn', (endedMs - receivedMs) / 1000, ok);
  context.observation.kv.txnDone(request, outcome, endedMs - startedMs);
  if (outcome instanceof EtcdError) throw outcome;
  return outcome;
}

function isRange(op: RequestOp): boolean {
  return op.request?.case === 'requestRange';
}

async function compact(
  context: ServiceContext,
  request: CompactionRequest,
  caller: Caller | undefined,
): Promise<CompactionResponse> {
  const { replica, access } = context;
  const who = access.enabled ? await access.identify(caller) : ANONYMOUS_IDENTITY;
  try {
    const { revision } = await replica.propose('compaction', request, who, { caller });
    // A physical compaction responds only after this member has deleted the old revisions.
    if (request.physical) await replica.whenCompacted();
    return { header: headerAt(context, revision) };
  } catch (error) {
    if (error === errors.compacted && request.physical) await replica.whenCompacted();
    throw error;
  }
}

/** As in etcd, the first chunk has 10 keys, and later ones adapt to the size of the responses. */
const FIRST_CHUNK_KEYS = 10;

async function streamRange(
  context: ServiceContext,
  request: RangeRequest,
  caller: Caller,
  output: Output<RangeStreamResponse>,
): Promise<RangeStreamResponse | null> {
  const { store } = context.replica.view();
  // Every chunk reads at the revision of the first one.
  const revision = request.revision > 0 ? request.revision : store.revision;
  const stream = { context, caller, output, header: headerAt(context, store.revision) };
  const range = { ...request, revision, sortOrder: 0, sortTarget: 0, limit: 0 };
  // As in etcd, a negative limit returns everything in a single response.
  if (request.countOnly || request.limit < 0 || (await isSortedWhole(stream, range, request))) {
    const { sortTarget, limit } = request;
    const whole = { ...range, sortTarget, limit: Math.max(0, limit) };
    const { kvs, more, count } = await readWhole(stream, whole);
    return { rangeResponse: { header: stream.header, kvs, more, count } };
  }
  return streamChunks(stream, range, request.limit);
}

/**
 * Whether the request sorts by a target other than the key, and its result fits in one chunk. We
 * honor the sort only then, and send larger results in key order. etcd sorts chunk by chunk, and
 * loses keys if the result has several chunks.
 */
async function isSortedWhole(
  stream: RangeStream,
  range: ReadOptions,
  { sortTarget, limit }: RangeRequest,
): Promise<boolean> {
  if (sortTarget === SortTarget.KEY) return false;
  if (limit > 0 && limit <= FIRST_CHUNK_KEYS) return true;
  return (await readChunk(stream, range, FIRST_CHUNK_KEYS, false)).next === null;
}

interface RangeStream {
  readonly context: ServiceContext;
  readonly caller: Caller;
  readonly output: Output<RangeStreamResponse>;
  readonly header: ResponseHeader;
}

async function readWhole(
  { context, caller }: RangeStream,
  range: ReadOptions,
): Promise<RangeResult> {
  const { revision } = range;
  const found = await readInSteps(context, { revision, caller }, ({ store }, size) =>
    store.rangeSteps(range, store.revision, size),
  );
  if (found instanceof EtcdError) throw found;
  return found;
}

/** Sends all chunks but the last, which it returns. A `limit` of 0 means no limit. */
async function streamChunks(
  stream: RangeStream,
  range: ReadOptions,
  limit: number,
): Promise<RangeStreamResponse | null> {
  const { context, caller, output, header } = stream;
  let keys = FIRST_CHUNK_KEYS;
  let delivered = 0;
  let from = range.key;
  while (!caller.cancelled) {
    if (limit > 0) keys = Math.min(limit - delivered, keys);
    const chunk = await readChunk(stream, { ...range, key: from }, keys, true);
    const { kvs, next } = chunk;
    delivered += kvs.length;
    if (next === null || delivered === limit) {
      const rest = next === null ? 0 : await countFrom(stream, range, next);
      return { rangeResponse: { header, kvs, more: rest > 0, count: delivered + rest } };
    }
    output.send({ rangeResponse: { header: null, kvs: [...kvs], more: false, count: 0 } });
    caller.account?.release();
    from = next;
    keys = nextChunk(
      chunk.keys,
      { kvs, revision: header.revision },
      context.config.maxRequestBytes,
    );
    // Drop the sent pairs, which would otherwise stay in memory during the `await`. The transport
    // has copied the short pairs, so they would be held twice.
    kvs.length = 0;
    await (output.bufferedBytes > context.responses.streamBytesMax
      ? drained(output, caller)
      : context.yieldToLoop());
  }
  return null;
}

/**
 * Reads up to `keys` pairs. `next` is the key to continue from, or `null` at the end.
 *
 * If response memory is short and `mayShrink` is set, it reads fewer pairs instead of waiting, and
 * returns the lowered count as `keys`. The stream is thus not blocked by large unread responses,
 * whether they belong to other clients or to its own client's other streams.
 */
async function readChunk(
  { context, caller }: RangeStream,
  range: ReadOptions,
  keys: number,
  mayShrink: boolean,
): Promise<{ kvs: EncodedKeyValue[]; next: Key | null; keys: number }> {
  const kvs: EncodedKeyValue[] = [];
  let from = range.key;
  let bytes = 0;
  for (;;) {
    const found = context.replica.view().store.chunk({ ...range, key: from }, keys - kvs.length);
    if (found instanceof EtcdError) throw found;
    bytes = found.kvs.reduce((sum, { length }) => sum + length, bytes);
    kvs.push(...found.kvs);
    found.kvs.length = 0;
    if (!hasRoom(caller, bytes)) {
      const half = Math.floor(kvs.length / 2);
      kvs.length = 0;
      if (mayShrink && half > 0) keys = half;
      else if (!(await waitForRoom(caller, bytes))) throw errors.contextCanceled;
      from = range.key;
      bytes = 0;
      continue;
    }
    if (found.next === null || found.isFull) return { kvs, next: found.next, keys };
    from = found.next;
    await context.yieldToLoop();
    if (caller.cancelled) throw errors.contextCanceled;
  }
}

async function countFrom(stream: RangeStream, range: ReadOptions, key: Key): Promise<number> {
  return (await readWhole(stream, { ...range, key, countOnly: true })).count;
}

/**
 * Returns the next chunk's key count. As in etcd, it depends on the size that the last chunk would
 * have as a Range response, including the header, `more` and `count`, which are not sent.
 */
function nextChunk(
  keys: number,
  { kvs, revision }: { readonly kvs: readonly EncodedKeyValue[]; readonly revision: Revision },
  requestBytesMax: number,
): number {
  let bytes = 2 + (1 + varintSize(revision)) + 2 + (1 + varintSize(keys + 1));
  for (const kv of kvs) bytes += 1 + varintSize(kv.length) + kv.length;
  if (bytes < Math.floor(requestBytesMax / 2)) return keys * 2;
  return bytes > requestBytesMax * 2 ? Math.max(1, Math.floor(keys / 2)) : keys;
}
