/** Reads the sizes of a range's keys from this server or from etcd, in pages at one revision. */

import type { Key, Revision } from '../../base/types.ts';
import { ClientError } from '../../client/errors.ts';
import type { KeyRange } from '../../client/kv/pairs.ts';
import { methodOf, unaryMethods } from '../../client/rpc.ts';
import type { Connection } from '../../client/transport/connection.ts';
import type { KeySize, KeySizesResponse } from '../../codec/gen/extpb.ts';
import { Usage } from '../../codec/gen/methods.ts';
import { keyOf, valueBytesOf } from '../../codec/key-value.ts';

export interface SizesPage {
  readonly revision: Revision;
  readonly hasHistory: boolean;
  readonly sizes: readonly KeySize[];
}

/**
 * Limit: the client rejects a response larger than this without reading it, and asks for fewer
 * keys. A range request itself can limit only the number of keys, not their size.
 */
export const RESPONSE_BYTES_MAX = 16 * 1024 * 1024;
const PAGE_BYTES = 2 * 1024 * 1024;
const FIRST_PAGE_KEYS = 10;
/** The most keys per request. It is high because etcd recounts the rest of the range each time. */
const PAGE_KEYS_MAX = 10_000;

const keySizes = methodOf(Usage.KeySizes);

/** Yields the sizes of the keys in `range` in pages. Even an empty range yields one page. */
export async function* sizesOf(connection: Connection, range: KeyRange): AsyncGenerator<SizesPage> {
  let page: KeySizesResponse;
  try {
    page = await connection.call(keySizes, range);
  } catch (error) {
    if (!(error instanceof ClientError) || error.code !== 'UNIMPLEMENTED') throw error;
    return yield* sizesFromRanges(connection, range);
  }
  const revision = page.header?.revision ?? 0;
  for (;;) {
    yield { revision, hasHistory: true, sizes: page.sizes };
    if (page.next === null) return;
    page = await connection.call(keySizes, page.next);
  }
}

/** The fallback for servers without the KeySizes RPC. It has to read every value. */
async function* sizesFromRanges(
  connection: Connection,
  range: KeyRange,
): AsyncGenerator<SizesPage> {
  let request = { ...range, revision: 0, limit: FIRST_PAGE_KEYS };
  for (;;) {
    const page = await connection.call(unaryMethods.range, request).catch((error: unknown) => {
      const isTooLarge = error instanceof ClientError && error.code === 'RESOURCE_EXHAUSTED';
      if (isTooLarge && request.limit > 1) return null;
      throw error;
    });
    if (page === null) {
      request = { ...request, limit: Math.ceil(request.limit / 16) };
      continue;
    }
    // Keep the first page's revision: later headers have the current one, not the one read.
    const revision = request.revision || (page.header?.revision ?? 0);
    const sizes = page.kvs.map((kv) => {
      const key = keyOf(kv);
      return { key, liveBytes: key.length + valueBytesOf(kv).length, historyBytes: 0 };
    });
    yield { revision, hasHistory: false, sizes };
    const last = sizes.at(-1);
    if (!page.more || last === undefined) return;
    const bytes = page.kvs.reduce((sum, kv) => sum + kv.length, 0);
    const fitting = Math.ceil((sizes.length * PAGE_BYTES) / bytes);
    const limit = Math.min(fitting, request.limit * 4, PAGE_KEYS_MAX);
    request = { ...range, key: `${last.key}\0` as Key, revision, limit };
  }
}
