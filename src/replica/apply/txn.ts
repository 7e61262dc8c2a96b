/**
 * Applies puts, deletes and transactions as etcd does. A transaction first evaluates its compares,
 * and those of the nested transactions in the chosen branch, all against the state before the
 * transaction. The chosen branches are called its *path*. All operations on the path are then
 * validated before anything is written. A failed check rejects the whole transaction without
 * consuming a revision.
 *
 * Work on many keys is done by generators, which yield between steps so that the event loop can
 * run. No other write runs between the steps, and readers see the previous revision until the last
 * step is done.
 */

import { must } from '../../base/assert.ts';
import { EtcdError, errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { Steps } from '../../base/steps.ts';
import {
  type ClusterId,
  EMPTY_BYTES,
  EMPTY_KEY,
  type Key,
  type MemberId,
  NO_LEASE,
  type Revision,
} from '../../base/types.ts';
import {
  type Compare,
  CompareResult,
  CompareTarget,
  type DeleteRangeRequest,
  type PutRequest,
  type RangeRequest,
  type RangeResponse,
  type RequestOp,
  type ResponseHeader,
  type ResponseOp,
  type TxnRequest,
} from '../../codec/gen/etcdserverpb.ts';
import { type EncodedKeyValue, leaseOf, valueBytesOf } from '../../codec/key-value.ts';
import type { Lessor } from '../../lease/lessor.ts';
import type { KeyState } from '../../mvcc/key-index.ts';
import type { RangeResult, ReadSize } from '../../mvcc/range.ts';
import type { KvStore } from '../../mvcc/store.ts';
import type { WatchHub } from '../../mvcc/watch-hub.ts';
import type { WriteTxn } from '../../mvcc/write-txn.ts';
import type { DeleteRangeOutcome, PutOutcome, TxnOutcome } from './entry.ts';
import { keepsPrevious, readsHistory } from './footprint.ts';

/**
 * A transaction yields to the event loop after this many compares, and also after this many
 * operations, so that a large transaction does not block other work. Compares and operations are
 * counted separately.
 */
const OPS_PER_STEP = 50;

export interface TxnState {
  readonly store: KvStore;
  readonly lessor: Lessor;
  readonly hub: WatchHub;
  readonly counts: MvccCounts;
}

interface ReadState {
  readonly store: Pick<
    KvStore,
    'revision' | 'compactRevision' | 'get' | 'pair' | 'visitRange' | 'rangeSteps'
  >;
  readonly lessor: Pick<Lessor, 'has'>;
  readonly counts: MvccCounts;
}

/** Counters of store operations since startup, for metrics. */
export interface MvccCounts {
  puts: number;
  /** Delete operations. A range delete counts once, however many keys it removes. */
  deletes: number;
  /** The number of MVCC store transactions that had more than one operation. */
  txns: number;
  /** Reads of the store, including those made for compares and to fetch a key's previous value. */
  ranges: number;
  /** The total size of the keys and values put. */
  putBytes: number;
}

/** The branch that a transaction takes, and the branches of its nested transactions. */
interface Path {
  readonly succeeded: boolean;
  readonly ops: readonly RequestOp[];
  readonly nested: ReadonlyMap<TxnRequest, Path>;
}

export function* applyTxn(request: TxnRequest, state: TxnState): Steps<TxnOutcome | EtcdError> {
  const { store, counts } = state;
  const before = operations(counts);
  const path = yield* choosePath(request, state, store.revision);
  const refused = checkOps(path, state, store.revision);
  // etcd evaluates the compares and validates the operations in a read transaction of their own,
  // before the write transaction. Count them separately too, so that the transaction metric matches
  // etcd's.
  countTxn(counts, before);
  if (refused !== null) return refused;
  const change = begin(state);
  const responses = yield* runOps(path, change);
  return unlessDamaged(change, { revision: finish(change), succeeded: path.succeeded, responses });
}

/**
 * Runs a read-only transaction without going through the Raft log. All its reads use the revision
 * that is current when it starts. Other entries can be applied while this generator yields, so the
 * caller must protect that revision from compaction until it finishes.
 */
export function* readTxn(
  request: TxnRequest,
  state: ReadState,
  size?: ReadSize,
): Steps<TxnOutcome | EtcdError> {
  const { store, counts } = state;
  const { revision } = store;
  const before = operations(counts);
  const path = yield* choosePath(request, state, revision);
  const refused = checkOps(path, state, revision);
  const responses: ResponseOp[] = [];
  if (refused === null) {
    for (const op of path.ops) responses.push(yield* readOp(op, state, revision, size));
  }
  countTxn(counts, before);
  return refused ?? { revision, succeeded: path.succeeded, responses };
}

/** Returns the error with which the operations that the transaction would run now would fail. */
export function* checkPath(request: TxnRequest, state: ReadState): Steps<EtcdError | null> {
  const { revision } = state.store;
  return checkOps(yield* choosePath(request, state, revision), state, revision);
}

export function applyPut(request: PutRequest, state: TxnState): PutOutcome | EtcdError {
  const before = operations(state.counts);
  const refused = checkPut(request, state);
  if (refused !== null) return refused;
  const change = begin(state, before);
  const prevKv = put(request, change);
  return unlessDamaged(change, { revision: finish(change), prevKv });
}

export function* applyDeleteRange(
  request: DeleteRangeRequest,
  state: TxnState,
): Steps<DeleteRangeOutcome | EtcdError> {
  const change = begin(state);
  const deleted = yield* deleteRange(request, change);
  return unlessDamaged(change, { revision: finish(change), ...deleted });
}

/**
 * Deletes the keys of a lease that is being revoked, all in one revision. The keys are not detached
 * from the lease one by one, because the caller removes the whole lease afterwards.
 */
export function* deleteKeys(keys: readonly Key[], state: TxnState): Steps<void> {
  const change = begin(state);
  let deleted = 0;
  for (const key of keys) {
    state.counts.deletes++;
    change.write.delete(key);
    if (++deleted % limits.stepKeysMax === 0) yield;
  }
  finish(change);
}

interface Change {
  readonly write: WriteTxn;
  readonly state: TxnState;
  /**
   * The total of the range, put and delete counters when this write began. Subtracting it from
   * their total at the end gives the number of operations in the write, for the transaction metric.
   */
  readonly before: number;
}

function begin(state: TxnState, before = operations(state.counts)): Change {
  return { write: state.store.write(), state, before };
}

/**
 * Ends the write transaction, which makes its revision visible, and passes its events to the
 * watchers without yielding in between. Returns the store's revision.
 */
function finish({ write, state, before }: Change): Revision {
  const { revision, events, hasAllEvents } = write.end();
  countTxn(state.counts, before);
  if (!hasAllEvents) state.hub.skipEvents(revision);
  else if (events.length > 0) state.hub.publish(revision, events);
  return revision;
}

/**
 * Returns `outcome`, or the `storageDamaged` error if a value needed only for the response, such as
 * a `prev_kv`, was corrupt on disk. The write itself has been applied either way, as it is on the
 * other members.
 */
function unlessDamaged<T>({ write }: Change, outcome: T): T | EtcdError {
  return write.lacksPair ? errors.storageDamaged : outcome;
}

function operations({ ranges, puts, deletes }: MvccCounts): number {
  return ranges + puts + deletes;
}

function countTxn(counts: MvccCounts, before: number): void {
  if (operations(counts) - before > 1) counts.txns++;
}

function* choosePath(request: TxnRequest, state: ReadState, revision: Revision): Steps<Path> {
  let succeeded = true;
  for (const [i, compare] of request.compare.entries()) {
    if (i % OPS_PER_STEP === OPS_PER_STEP - 1) yield;
    state.counts.ranges++;
    succeeded = yield* evaluateCompare(compare, state.store, revision);
    if (!succeeded) break;
  }
  const ops = succeeded ? request.success : request.failure;
  const nested = new Map<TxnRequest, Path>();
  for (const op of ops) {
    if (op.request?.case === 'requestTxn') {
      nested.set(op.request.value, yield* choosePath(op.request.value, state, revision));
    }
  }
  return { succeeded, ops, nested };
}

function* evaluateCompare(
  compare: Compare,
  store: ReadState['store'],
  revision: Revision,
): Steps<boolean> {
  if (compare.rangeEnd === EMPTY_KEY) {
    const state = store.get(compare.key, revision);
    return state === null ? compareMissing(compare) : compareFound(compare, state, store, revision);
  }
  let found = false;
  let all = true;
  const visit = (state: KeyState): boolean => {
    found = true;
    all = compareFound(compare, state, store, revision);
    return all;
  };
  yield* store.visitRange(compare.key, compare.rangeEnd, visit, revision);
  return found ? all : compareMissing(compare);
}

// Evaluates a compare on a key that does not exist. As in etcd, its version, create revision, mod
// revision and lease count as 0, and every compare of its value fails, even NOT_EQUAL.
function compareMissing(compare: Compare): boolean {
  if (compare.target === CompareTarget.VALUE) return false;
  if (compare.target === CompareTarget.LEASE)
    return matchesOperator(compare, order(NO_LEASE, lease(compare)));
  return matchesOperator(compare, order(0, numericOperand(compare)));
}

function compareFound(
  compare: Compare,
  state: KeyState,
  store: ReadState['store'],
  revision: Revision,
): boolean {
  switch (compare.target) {
    case CompareTarget.VALUE: {
      const union = compare.targetUnion;
      const wanted = union?.case === 'value' ? union.value : EMPTY_BYTES;
      const value = valueBytesOf(must(store.pair(state.key, revision), 'a live key has a pair'));
      return matchesOperator(compare, Buffer.compare(value, wanted));
    }
    case CompareTarget.CREATE:
      return matchesOperator(compare, order(state.createRevision, numericOperand(compare)));
    case CompareTarget.MOD:
      return matchesOperator(compare, order(state.modRevision, numericOperand(compare)));
    case CompareTarget.LEASE:
      return matchesOperator(compare, order(state.lease, lease(compare)));
    case CompareTarget.VERSION:
      return matchesOperator(compare, order(state.version, numericOperand(compare)));
    default:
      // As in etcd, an unknown target compares as equal.
      return matchesOperator(compare, 0);
  }
}

/**
 * Returns the version or revision that the compare tests against. If the request sets another field
 * of `targetUnion` than the one that its `target` names, or none, the result is 0.
 */
function numericOperand(compare: Compare): number {
  const union = compare.targetUnion;
  const wanted = ['version', 'createRevision', 'modRevision'][compare.target];
  if (union === null || union.case !== wanted) return 0;
  return Number(union.value);
}

function lease(compare: Compare): bigint {
  return compare.targetUnion?.case === 'lease' ? compare.targetUnion.value : 0n;
}

function order<T extends number | bigint>(a: T, b: T): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

function matchesOperator(compare: Compare, sign: number): boolean {
  switch (compare.result) {
    case CompareResult.EQUAL:
      return sign === 0;
    case CompareResult.NOT_EQUAL:
      return sign !== 0;
    case CompareResult.GREATER:
      return sign > 0;
    case CompareResult.LESS:
      return sign < 0;
    default:
      // As in etcd, a compare with an unknown operator succeeds.
      return true;
  }
}

function checkOps(path: Path, state: ReadState, revision: Revision): EtcdError | null {
  for (const op of path.ops) {
    const refused = checkOp(op, path, state, revision);
    if (refused !== null) return refused;
  }
  return null;
}

function checkOp(
  op: RequestOp,
  path: Path,
  state: ReadState,
  revision: Revision,
): EtcdError | null {
  switch (op.request?.case) {
    case 'requestRange':
      return checkRange(op.request.value, state.store, revision);
    case 'requestPut':
      return checkPut(op.request.value, state);
    case 'requestTxn': {
      const nested = path.nested.get(op.request.value);
      return nested === undefined ? null : checkOps(nested, state, revision);
    }
    default:
      return null;
  }
}

// Validates the revision of a range inside a transaction. As in etcd, and unlike in a plain Range
// call, only revision 0 means "current". A negative revision is below the compacted revision, and
// fails as compacted. The exception is -1 before the first compaction, because the compacted
// revision is then -1 itself.
function checkRange(
  request: RangeRequest,
  store: ReadState['store'],
  current: Revision,
): EtcdError | null {
  if (!readsHistory(request)) return null;
  if (request.revision > current) return errors.futureRev;
  return request.revision < store.compactRevision ? errors.compacted : null;
}

/**
 * Validates a put: its lease must exist, and so must its key if it sets `ignore_value` or
 * `ignore_lease`. etcd reads the key's previous value during this check if the put needs it, so the
 * range counter goes up here too, to keep the metric the same as etcd's.
 */
function checkPut(request: PutRequest, { store, lessor, counts }: ReadState): EtcdError | null {
  if (request.lease !== NO_LEASE && !lessor.has(request.lease)) return errors.leaseNotFound;
  if (readsPrevious(request)) counts.ranges++;
  if (keepsPrevious(request)) {
    if (store.get(request.key) === null) return errors.keyNotFound;
  }
  return null;
}

function readsPrevious(request: PutRequest): boolean {
  return request.prevKv || keepsPrevious(request);
}

function* runOps(path: Path, change: Change): Steps<ResponseOp[]> {
  const responses: ResponseOp[] = [];
  for (const op of path.ops) {
    // A put never needs to yield, so it is run by a plain function. Going through the `runOp`
    // generator would double its cost.
    const response =
      op.request?.case === 'requestPut'
        ? runPut(op.request.value, change)
        : yield* runOp(op, path, change);
    responses.push({ response });
    if (responses.length % OPS_PER_STEP === 0) yield;
  }
  return responses;
}

function runPut(request: PutRequest, change: Change): ResponseOp['response'] {
  if (readsPrevious(request)) change.state.counts.ranges++;
  const prevKv = put(request, change);
  return { case: 'responsePut', value: { header: revisionHeader(change.write.revision), prevKv } };
}

function* runOp(op: RequestOp, path: Path, change: Change): Steps<ResponseOp['response']> {
  const { write, state } = change;
  switch (op.request?.case) {
    case 'requestRange': {
      const found = yield* write.range(op.request.value);
      return { case: 'responseRange', value: rangeResponse(found, state) };
    }
    case 'requestDeleteRange': {
      const { deleted, prevKvs } = yield* deleteRange(op.request.value, change);
      const value = { header: revisionHeader(write.revision), deleted, prevKvs };
      return { case: 'responseDeleteRange', value };
    }
    case 'requestTxn': {
      const nested = path.nested.get(op.request.value);
      if (nested === undefined) return null;
      const responses = yield* runOps(nested, change);
      // As in etcd, the header of a nested transaction is present but empty.
      const value = { header: revisionHeader(0), succeeded: nested.succeeded, responses };
      return { case: 'responseTxn', value };
    }
    default:
      return null;
  }
}

function* readOp(
  op: RequestOp,
  state: ReadState,
  revision: Revision,
  size?: ReadSize,
): Steps<ResponseOp> {
  if (op.request?.case !== 'requestRange') return { response: null };
  const found = yield* state.store.rangeSteps(op.request.value, revision, size);
  return { response: { case: 'responseRange', value: rangeResponse(found, state) } };
}

function rangeResponse(found: RangeResult | EtcdError, { counts }: ReadState): RangeResponse {
  counts.ranges++;
  if (found instanceof EtcdError) throw found;
  const { kvs, more, count, revision } = found;
  return { header: revisionHeader(revision), kvs, more, count };
}

function put(request: PutRequest, { write, state }: Change): EncodedKeyValue | null {
  const { lessor, counts } = state;
  let { value, lease: leaseId } = request;
  if (keepsPrevious(request)) {
    const kv = write.latest(request.key);
    // The key existed when the transaction was validated, but an open-ended range delete earlier in
    // the same transaction may have removed it since. There is then no value or lease to keep, and
    // the put uses those of the request. (etcd 3.7.1 panics here.)
    if (kv !== null && request.ignoreValue) value = valueBytesOf(kv);
    if (kv !== null && request.ignoreLease) leaseId = leaseOf(kv);
  }
  counts.puts++;
  counts.putBytes += request.key.length + value.length;
  const { prev, prevLease } = write.put(request.key, value, leaseId, request.prevKv);
  if (prevLease !== leaseId) {
    if (prevLease !== NO_LEASE) lessor.detach(prevLease, request.key);
    if (leaseId !== NO_LEASE) lessor.attach(leaseId, request.key);
  }
  return prev;
}

function* deleteRange(request: DeleteRangeRequest, { write, state }: Change) {
  const { lessor, counts } = state;
  if (request.prevKv) counts.ranges++;
  counts.deletes++;
  const prevKvs: EncodedKeyValue[] = [];
  const deleted = yield* write.deleteRange(
    request.key,
    request.rangeEnd,
    ({ key, prev, prevLease }) => {
      if (prevLease !== NO_LEASE) lessor.detach(prevLease, key);
      if (prev !== null) prevKvs.push(prev);
    },
    request.prevKv,
  );
  return { deleted, prevKvs };
}

/** As in etcd, headers inside a transaction carry only the revision. */
export function revisionHeader(revision: Revision): ResponseHeader {
  return { clusterId: 0n as ClusterId, memberId: 0n as MemberId, revision, raftTerm: 0 };
}
