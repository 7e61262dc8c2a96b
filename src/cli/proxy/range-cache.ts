/**
 * Caches serializable ranges. Before a hit is served, a member confirms that the caller may read
 * the range and that the revision is unchanged, so the cache needs no invalidation.
 */

import { detached } from '../../base/copy-pool.ts';
import { revisionOf } from '../../client/kv/range.ts';
import { unaryMethods } from '../../client/rpc.ts';
import type { Metadata } from '../../client/runtime.ts';
import { encodeRangeResponse, type RangeRequest } from '../../codec/gen/etcdserverpb.ts';
import { encode } from '../../codec/wire.ts';
import { Batcher } from './batcher.ts';
import type { Upstream } from './upstream.ts';

const ENTRIES_MAX = 2048;
const BYTES_MAX = 64 * 1024 * 1024;
/** The timeout is fixed, because a read that callers share cannot use one caller's deadline. */
const READ_TIMEOUT_MS = 60_000;

interface Entry {
  readonly response: Uint8Array;
  readonly revision: number;
  readonly clusterId: bigint | undefined;
}

export class RangeCache {
  hits = 0;
  misses = 0;
  readonly #upstream: Upstream;
  /** The cached responses, least recently used first. */
  readonly #entries = new Map<string, Entry>();
  readonly #reads = new Batcher<Entry>();
  #bytes = 0;

  constructor(upstream: Upstream) {
    this.#upstream = upstream;
  }

  get size(): number {
    return this.#entries.size;
  }

  async read(request: RangeRequest, metadata: Metadata): Promise<Uint8Array> {
    const key = JSON.stringify(request);
    const cached = this.#entries.get(key);
    if (cached !== undefined) {
      const { revision, clusterId } = await this.#upstream.authorize(metadata, request);
      if (revision === cached.revision && clusterId === cached.clusterId) {
        this.hits++;
        return this.#keep(key, cached);
      }
    }
    this.misses++;
    const entry = await this.#reads.run(JSON.stringify(metadata) + key, async () => {
      const read = await this.#upstream.call(unaryMethods.range, request, {
        metadata,
        timeoutMs: READ_TIMEOUT_MS,
      });
      return {
        response: detached(encode(encodeRangeResponse, read)),
        revision: revisionOf(read),
        clusterId: read.header?.clusterId,
      };
    });
    return this.#keep(key, entry);
  }

  #keep(key: string, entry: Entry): Uint8Array {
    this.#evict(key);
    this.#entries.set(key, entry);
    this.#bytes += key.length + entry.response.length;
    for (const oldest of this.#entries.keys()) {
      if (this.#bytes <= BYTES_MAX && this.size <= ENTRIES_MAX) break;
      this.#evict(oldest);
    }
    return entry.response;
  }

  #evict(key: string): void {
    const entry = this.#entries.get(key);
    if (entry !== undefined) this.#bytes -= key.length + entry.response.length;
    this.#entries.delete(key);
  }
}
