/** Builds range requests from the caller's options, and reads a range page by page. */

import { must } from '../../base/assert.ts';
import type { Key } from '../../base/types.ts';
import {
  type RangeRequest,
  type RangeResponse,
  SortOrder,
  SortTarget,
} from '../../codec/gen/etcdserverpb.ts';
import { keyOf } from '../../codec/key-value.ts';
import { CALL_OPTIONS, type CallOptions, integer, oneOf } from '../options.ts';
import type { Requester } from '../requester.ts';
import { unaryMethods } from '../rpc.ts';
import { NEVER } from '../waits.ts';
import { rangeOf, type Target } from './pairs.ts';

/** Options of `get`, `find` and the other reads. */
export interface ReadOptions extends CallOptions {
  /**
   * Read as of this revision. The read rejects with a `CompactedError` if the revision is
   * compacted, and with `etcdErrors.futureRev` if it does not exist yet. Default: the current one.
   */
  readonly revision?: number | undefined;
  /** Read the member's local copy without a quorum: faster, but possibly stale. Default: false. */
  readonly serializable?: boolean | undefined;
}

/** Which pairs of a range to return, and in what order. */
export interface Selection {
  /** The maximum number of pairs, after sorting. Default: 0, no limit. */
  readonly limit?: number | undefined;
  /** Leave the values empty. Default: false. */
  readonly keysOnly?: boolean | undefined;
  /** The field to sort by. Default: `key`. */
  readonly sortBy?: 'key' | 'value' | 'version' | 'createRevision' | 'modRevision' | undefined;
  /** The sort direction. Default: `ascend`. */
  readonly order?: 'ascend' | 'descend' | undefined;
}

/** Options of `range`, `getAll` and `keys`. */
export interface RangeOptions extends ReadOptions, Selection {
  /**
   * The number of pairs per request. A range in any order but ascending by key is read in a single
   * request. Default: 1000.
   */
  readonly pageSize?: number | undefined;
}

export const READ_OPTIONS = [...CALL_OPTIONS, 'revision', 'serializable'];
/** The options that are part of a range request. */
export const SELECTION = ['limit', 'keysOnly', 'sortBy', 'order', 'revision', 'serializable'];
export const RANGE_OPTIONS = [...CALL_OPTIONS, ...SELECTION, 'pageSize'];

const PAGE_SIZE = 1000;
const TARGETS = {
  key: SortTarget.KEY,
  value: SortTarget.VALUE,
  version: SortTarget.VERSION,
  createRevision: SortTarget.CREATE,
  modRevision: SortTarget.MOD,
};
const ORDERS = { ascend: SortOrder.ASCEND, descend: SortOrder.DESCEND };

export function rangeRequest(target: Target, options: RangeOptions = {}): RangeRequest {
  const { limit = 0, revision = 0, sortBy = 'key', order = 'ascend' } = options;
  const { key, rangeEnd } = rangeOf(target);
  return {
    key,
    rangeEnd,
    // etcd: a negative limit or revision means the same as 0.
    limit: limit === Number.POSITIVE_INFINITY ? 0 : Math.max(0, integer('limit', limit)),
    revision: Math.max(0, integer('revision', revision)),
    sortOrder:
      sortBy === 'key' && order === 'ascend' ? SortOrder.NONE : oneOf('order', order, ORDERS),
    sortTarget: oneOf('sortBy', sortBy, TARGETS),
    serializable: options.serializable ?? false,
    keysOnly: options.keysOnly ?? false,
    countOnly: false,
    minModRevision: 0,
    maxModRevision: 0,
    minCreateRevision: 0,
    maxCreateRevision: 0,
  };
}

export function readRange(
  requester: Requester,
  target: Target,
  options: RangeOptions,
): Promise<RangeResponse> {
  return requester.call(unaryMethods.range, rangeRequest(target, options), options);
}

/** Reads all pages at one revision. An explicit timeout limits the total time of the requests. */
export async function* pagesOf(
  requester: Requester,
  target: Target,
  options: RangeOptions,
): AsyncGenerator<
  { readonly kvs: readonly Uint8Array[]; readonly revision: number },
  void,
  undefined
> {
  const first = rangeRequest(target, options);
  const pageSize = integer('pageSize', options.pageSize ?? PAGE_SIZE);
  const isPaged = first.sortOrder === SortOrder.NONE && pageSize > 0;
  let { key, revision } = first;
  let { timeoutMs } = options;
  for (let left = first.limit || NEVER; left > 0;) {
    const limit = isPaged ? Math.min(left, pageSize) : first.limit;
    const startedAt = requester.waits.now();
    const page = await requester.call(
      unaryMethods.range,
      { ...first, key, revision, limit },
      { ...options, timeoutMs },
    );
    if (timeoutMs !== undefined) timeoutMs -= requester.waits.now() - startedAt;
    revision ||= revisionOf(page);
    yield { kvs: page.kvs, revision };
    const last = page.kvs.at(-1);
    if (!page.more || last === undefined) return;
    key = `${keyOf(last)}\0` as Key;
    left -= page.kvs.length;
  }
}

export function revisionOf(response: Pick<RangeResponse, 'header'>): number {
  return must(response.header, 'a response has a header').revision;
}
