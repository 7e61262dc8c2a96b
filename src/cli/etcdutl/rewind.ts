/** `snapshot restore --revision`: drops all changes to keys after the given revision. */

import { buckets } from '../../base/buckets.ts';
import type { StagedRows } from '../../base/ports.ts';
import { hexId, type Revision } from '../../base/types.ts';
import type { BucketItems } from '../../bbolt/reader.ts';
import { Lessor } from '../../lease/lessor.ts';
import type { Log } from '../../log/log.ts';
import { mainRevisionAt } from '../../mvcc/record.ts';
import { KvStore } from '../../mvcc/store.ts';
import { loadBucket } from '../../replica/apply/open-state.ts';

/**
 * The TTL of a lease that is recreated because a restored key is attached to it. Leases have no
 * history, and without its lease a lock's key would never expire.
 */
export const RECREATED_TTL_SECONDS = 60;

export class Rewind {
  /** The newest revision in the source, even if the restore drops it. */
  latest: Revision = 0;
  readonly #revision: Revision;

  /** `revision` is the last revision to keep, or 0 to keep all. */
  constructor(revision: Revision) {
    this.#revision = revision;
  }

  async *filter(all: AsyncIterable<BucketItems>): AsyncGenerator<BucketItems> {
    for await (const { name, items } of all) {
      let end = items.length;
      if (name === buckets.key.name && end > 0) {
        this.latest = mainRevisionAt(items, end - 1);
        while (this.#revision > 0 && end > 0 && mainRevisionAt(items, end - 1) > this.#revision)
          end--;
      }
      yield { name, items: items.part(0, end) };
    }
  }

  /** Throws if the target revision is compacted or in the future, and recreates missing leases. */
  async finish(rows: StagedRows, log: Log): Promise<void> {
    if (this.#revision === 0) return;
    const store = await KvStore.open(rows);
    if (this.#revision < store.compactRevision) {
      throw new Error(
        `revision ${this.#revision} is compacted; the oldest is ${store.compactRevision}`,
      );
    }
    if (this.#revision > store.revision) {
      throw new Error(
        `revision ${this.#revision} is in the future; the latest is ${store.revision}`,
      );
    }
    const lessor = new Lessor({ rows, minTtlSeconds: 1, renewals: 0 });
    await loadBucket(rows, buckets.lease, lessor);
    store.forEachLeased((_key, id) => {
      if (lessor.has(id)) return;
      lessor.grant(id, RECREATED_TTL_SECONDS);
      log.warn('recreated a revoked lease; its keys expire unless it is renewed', {
        'lease-id': hexId(id),
        'ttl-seconds': RECREATED_TTL_SECONDS,
      });
    });
  }
}
