/**
 * Stateless validation of KV requests, in the same order as etcd's `v3rpc/key.go`. Each exported
 * function throws an `EtcdError` if the request is invalid.
 */

import { errors } from '../../base/errors.ts';
import { type Interval, IntervalTree } from '../../base/interval-tree.ts';
import { limits } from '../../base/limits.ts';
import { type Key, NO_LEASE } from '../../base/types.ts';
import {
  type DeleteRangeRequest,
  type PutRequest,
  type RangeRequest,
  type RequestOp,
  SortOrder,
  SortTarget,
  type TxnRequest,
} from '../../codec/gen/etcdserverpb.ts';
import { keyBounds } from '../../mvcc/key-range.ts';
import { isFiltered } from '../../mvcc/range.ts';

const SORT_ORDERS: ReadonlySet<number> = new Set(Object.values(SortOrder));
const SORT_TARGETS: ReadonlySet<number> = new Set(Object.values(SortTarget));

export function checkRange(request: RangeRequest): void {
  if (request.key === '') throw errors.emptyKey;
  if (!SORT_ORDERS.has(request.sortOrder)) throw errors.invalidSortOption;
  if (!SORT_TARGETS.has(request.sortTarget)) throw errors.invalidSortOption;
}

export function checkRangeStream(request: RangeRequest): void {
  checkRange(request);
  const { sortOrder, sortTarget } = request;
  const byKey = sortTarget === SortTarget.KEY && sortOrder === SortOrder.ASCEND;
  if (sortOrder !== SortOrder.NONE && !byKey) throw errors.rangeStreamSort;
  if (isFiltered(request)) throw errors.rangeStreamFilter;
}

export function checkPut(request: PutRequest): void {
  if (request.key === '') throw errors.emptyKey;
  if (request.ignoreValue && request.value.length > 0) throw errors.valueProvided;
  if (request.ignoreLease && request.lease !== NO_LEASE) throw errors.leaseProvided;
}

export function checkDeleteRange(request: DeleteRangeRequest): void {
  if (request.key === '') throw errors.emptyKey;
}

export function checkTxn(request: TxnRequest, opsMax: number): void {
  checkTxnOps(request, opsMax);
  checkIntervals(request.success);
  checkIntervals(request.failure);
}

/** Nesting is limited because apply is recursive, and a stack overflow would stop every member. */
function checkTxnOps(request: TxnRequest, opsMax: number, depth = 1): void {
  const ops = Math.max(request.compare.length, request.success.length, request.failure.length);
  if (ops > opsMax || depth > limits.txnDepthMax) throw errors.tooManyOps;
  for (const compare of request.compare) if (compare.key === '') throw errors.emptyKey;
  for (const op of request.success) checkOp(op, opsMax - ops, depth);
  for (const op of request.failure) checkOp(op, opsMax - ops, depth);
}

function checkOp(op: RequestOp, opsMax: number, depth: number): void {
  switch (op.request?.case) {
    case 'requestRange':
      return checkRange(op.request.value);
    case 'requestPut':
      return checkPut(op.request.value);
    case 'requestDeleteRange':
      return checkDeleteRange(op.request.value);
    case 'requestTxn':
      return checkTxnOps(op.request.value, opsMax, depth + 1);
    default:
      // As in etcd, an empty operation fails with "key not found".
      throw errors.keyNotFound;
  }
}

interface Touched {
  readonly puts: Set<Key>;
  readonly deletes: IntervalTree<Interval>;
}

/**
 * Rejects a put of a key that the same branch also puts or deletes.
 *
 * As in etcd, deletes may overlap, and both branches of a nested transaction may put the same key.
 * A put in one nested transaction is not checked against a delete in a later nested transaction. A
 * delete with an open-ended range is treated as empty.
 */
function checkIntervals(ops: readonly RequestOp[]): Touched {
  const deletes = new IntervalTree<Interval>();
  for (const op of ops) {
    if (op.request?.case !== 'requestDeleteRange') continue;
    const { from, to } = keyBounds(op.request.value.key, op.request.value.rangeEnd);
    if (to !== null && from < to) deletes.add({ from, to }, { from, to });
  }
  const puts = new Set<Key>();
  for (const op of ops) {
    if (op.request?.case !== 'requestTxn') continue;
    const branches = [op.request.value.success, op.request.value.failure].map(checkIntervals);
    const nested = new Set<Key>();
    for (const branch of branches) for (const key of branch.puts) nested.add(key);
    for (const key of nested) {
      if (puts.has(key) || deletes.hasKey(key)) throw errors.duplicateKey;
    }
    for (const key of nested) puts.add(key);
    for (const branch of branches) {
      for (const interval of branch.deletes.values()) deletes.add(interval, interval);
    }
  }
  for (const op of ops) {
    if (op.request?.case !== 'requestPut') continue;
    const { key } = op.request.value;
    if (puts.has(key) || deletes.hasKey(key)) throw errors.duplicateKey;
    puts.add(key);
  }
  return { puts, deletes };
}
