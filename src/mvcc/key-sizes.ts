/** Measures each key in a range: its size at one revision, and the size of its history. */

import { must } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import type { Key, Revision } from '../base/types.ts';
import type { KeySize, KeySizesRequest } from '../codec/gen/extpb.ts';
import { valueBytesOf } from '../codec/key-value.ts';
import { floor, isTombstoneAt, type KeyEntry, mainAt, subAt, visibleAt } from './key-index.ts';
import { keyBounds } from './key-range.ts';
import type { RangeSource } from './range.ts';
import { recordRowKey } from './record.ts';

export interface KeySizesStep {
  readonly sizes: readonly KeySize[];
  readonly next: KeySizesRequest | null;
}

/**
 * Measures the sizes of keys until it reaches `limits.stepKeysMax` or `limits.stepBytesMax`. The
 * result's `next` is the request for the rest. `request.revision` must not be 0 or compacted.
 */
export function readKeySizes(
  { tree, rows }: RangeSource,
  request: KeySizesRequest,
  compacted: Revision,
): KeySizesStep {
  const { revision, keyRevision } = request;
  const sizes: KeySize[] = [];
  let next: KeySizesRequest | null = null;
  let visited = 0;
  let read = 0;
  const isFull = (): boolean => visited >= limits.stepKeysMax || read >= limits.stepBytesMax;
  const stopAt = (key: Key, main: Revision): void => {
    next = { ...request, key, keyRevision: main };
  };
  const valueBytes = (main: Revision, sub: number): number => {
    const key = recordRowKey(main, sub);
    const row = rows.getExisting === undefined ? rows.get(key, true) : rows.getExisting(key, true);
    return valueBytesOf(must(row, 'every revision of the index has its row')).length;
  };
  /** Sums the sizes of a key's revisions, newest first. It stops early once `isFull()` is true. */
  const measure = (entry: KeyEntry, key: Key): KeySize => {
    const isResumed = key === request.key && keyRevision > 0;
    const live = visibleAt(entry, revision);
    // Skip compacted revisions, which stay in the index until the compaction has trimmed it.
    const oldest = Math.max(0, floor(entry, compacted));
    const size = { key, liveBytes: 0, historyBytes: 0 };
    let last = Number.NEGATIVE_INFINITY;
    let at = floor(entry, isResumed ? Math.min(keyRevision, revision) : revision);
    for (; at >= oldest; at--) {
      const main = mainAt(entry, at);
      if (main < last && isFull()) {
        stopAt(key, main);
        break;
      }
      const isDeletion = isTombstoneAt(entry, at);
      if (isDeletion && main < compacted) break;
      const bytes = key.length + (isDeletion ? 0 : valueBytes(main, subAt(entry, at)));
      size[at === live ? 'liveBytes' : 'historyBytes'] += bytes;
      read += bytes;
      visited++;
      last = main;
    }
    return size;
  };
  const { from, to } = keyBounds(request.key, request.rangeEnd);
  tree.scan(from, to, (entry) => {
    if (isFull()) stopAt(entry.key, 0);
    else {
      const size = measure(entry, entry.key);
      if (size.liveBytes + size.historyBytes > 0) sizes.push(size);
      else visited++;
    }
    return next === null;
  });
  return { sizes, next };
}
