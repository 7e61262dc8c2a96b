/**
 * The write transaction of one applied request. Its changes share the store's next main revision,
 * and take sub revisions 0, 1, 2, ... in order.
 *
 * Invariant: rows and index change immediately, but the store's revision only in `end`. Reads
 * between the steps of a long transaction thus see the previous revision. No flush may begin while
 * the transaction is open.
 */

import { assert, must } from '../base/assert.ts';
import { CopyPool } from '../base/copy-pool.ts';
import type { EtcdError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { isDamage } from '../base/ports.ts';
import type { Steps } from '../base/steps.ts';
import { type Key, type LeaseId, NO_LEASE, type Revision } from '../base/types.ts';
import { type EncodedKeyValue, encodeFields, encodeTombstone } from '../codec/key-value.ts';
import { deleteEvent, type Event } from './event.ts';
import { isLive, type KeyEntry, newEntry, recordDelete, recordPut } from './key-index.ts';
import { keyBounds } from './key-range.ts';
import { type RangeResult, type RangeSource, type ReadOptions, scanSteps } from './range.ts';
import { recordRowKey, tombstoneRowKey } from './record.ts';

interface PutResult {
  /** The previous pair, if it was requested and the key existed. */
  readonly prev: EncodedKeyValue | null;
  /** The lease that the key was attached to before. */
  readonly prevLease: LeaseId;
}

export interface DeletedKey {
  readonly key: Key;
  readonly prev: EncodedKeyValue | null;
  readonly prevLease: LeaseId;
}

interface WriteResult {
  /** The revision of the changes, or the store's when there were none. */
  readonly revision: Revision;
  readonly events: readonly Event[];
  /** False if there were too many events to keep. They must then be read from the history. */
  readonly hasAllEvents: boolean;
}

interface Owner {
  read(options: ReadOptions, current: Revision): Steps<RangeResult | EtcdError>;
  ended(revision: Revision, changes: number, bytes: number): void;
}

/**
 * Allocates new key-value pairs. A pool suits them because their holders, the staged rows and the
 * recent events, both drop them oldest first.
 */
const pairPool = new CopyPool();

export class WriteTxn {
  /**
   * Whether a value needed only for the response, such as `prev_kv`, was corrupt. The transaction's
   * writes still take effect.
   */
  lacksPair = false;
  readonly #source: RangeSource & { newest: Revision };
  readonly #owner: Owner;
  readonly #base: Revision;
  #events: Event[] = [];
  #changes = 0;
  #bytes = 0;
  #ended = false;

  constructor(source: RangeSource & { newest: Revision }, owner: Owner, base: Revision) {
    this.#source = source;
    this.#owner = owner;
    this.#base = base;
  }

  /** The store's revision, plus one once the transaction has changed something. */
  get revision(): Revision {
    return this.#changes > 0 ? this.#base + 1 : this.#base;
  }

  /** Reads a range. At revision 0 or below, the read sees the transaction's own writes. */
  *range(options: ReadOptions): Steps<RangeResult | EtcdError> {
    try {
      return yield* this.#owner.read(options, this.revision);
    } catch (error) {
      this.#tolerateDamage(error);
      return { kvs: [], count: 0, more: false, revision: this.revision };
    }
  }

  /** Returns a key's newest pair, including the transaction's own writes. */
  latest(key: Key): EncodedKeyValue | null {
    const entry = this.#source.tree.get(key);
    return entry !== null && isLive(entry) ? this.#row(entry) : null;
  }

  /** Writes a key. If `wantPrev` is false, the previous key-value pair is not read. */
  put(key: Key, value: Uint8Array, lease: LeaseId, wantPrev = true): PutResult {
    assert(!this.#ended, 'a transaction that has ended takes no changes');
    const { tree, rows } = this.#source;
    const main = this.#base + 1;
    const sub = this.#changes++;
    this.#source.newest = main;
    const entry = tree.get(key);
    const live = entry !== null && isLive(entry);
    const prev = live && wantPrev ? this.#prev(entry) : null;
    const prevLease = live ? entry.lease : NO_LEASE;
    const createRevision = live ? entry.createRevision : main;
    const version = live ? entry.version + 1 : 1;
    const heldLease = lease === NO_LEASE ? NO_LEASE : lease;
    const kv = encodeFields(key, createRevision, main, version, value, heldLease, pairPool);
    rows.put(recordRowKey(main, sub), kv);
    this.#bytes += kv.length;
    if (entry === null) {
      const state = { createRevision, modRevision: main, version, lease: heldLease };
      tree.insert(newEntry(key, state, sub));
    } else {
      recordPut(entry, main, sub, version, createRevision, heldLease);
      if (!live) tree.reweigh(key, 1);
    }
    const revision = main;
    this.#addEvent({ type: 'put', key, revision, createRevision, version, lease: heldLease, kv });
    return { prev, prevLease };
  }

  /**
   * Deletes a range in key order, calls `visit` for each deleted key, and returns their number. If
   * `wantPrev` is false, the previous pairs are not read.
   */
  *deleteRange(
    key: Key,
    rangeEnd: Key,
    visit: (deleted: DeletedKey) => void,
    wantPrev = true,
  ): Steps<number> {
    const before = this.#changes;
    let first: Key | null = null;
    let last = key;
    const steps = scanSteps(this.#source, keyBounds(key, rangeEnd), (entry) => {
      if (!isLive(entry)) return 0;
      const prev = wantPrev ? this.#prev(entry) : null;
      const prevLease = entry.lease;
      last = this.#delete(entry);
      first ??= last;
      visit({ key: last, prev, prevLease });
      return prev?.length ?? 0;
    });
    for (;;) {
      const { done } = steps.next();
      if (first !== null) this.#source.tree.reweighBetween(first, last);
      first = null;
      if (done === true) return this.#changes - before;
      yield;
    }
  }

  /** Deletes one key, if it exists. */
  delete(key: Key): void {
    const entry = this.#source.tree.get(key);
    if (entry === null || !isLive(entry)) return;
    this.#delete(entry);
    this.#source.tree.reweigh(key, -1);
  }

  end(): WriteResult {
    assert(!this.#ended, 'a transaction ends once');
    this.#ended = true;
    this.#owner.ended(this.revision, this.#changes, this.#bytes);
    const hasAllEvents = this.#events.length === this.#changes;
    return { revision: this.revision, events: this.#events, hasAllEvents };
  }

  /** Records an event. Beyond `limits.txnEventsMax` changes, all events are discarded. */
  #addEvent(event: Event): void {
    if (this.#changes > limits.txnEventsMax) this.#events = [];
    // `push` would allocate 16 spare slots, which stay allocated as long as the array does.
    else if (this.#changes === 1) this.#events = [event];
    else this.#events.push(event);
  }

  /** Writes a tombstone and returns the key. The caller updates the tree's weights. */
  #delete(entry: KeyEntry): Key {
    assert(!this.#ended, 'a transaction that has ended takes no changes');
    const main = this.#base + 1;
    const sub = this.#changes++;
    this.#source.newest = main;
    const { key } = entry;
    this.#source.rows.put(tombstoneRowKey(main, sub), encodeTombstone(key, pairPool));
    recordDelete(entry, main, sub);
    this.#addEvent(deleteEvent(key, main, pairPool));
    return key;
  }

  #prev(entry: KeyEntry): EncodedKeyValue | null {
    try {
      return this.#row(entry);
    } catch (error) {
      this.#tolerateDamage(error);
      return null;
    }
  }

  #tolerateDamage(error: unknown): void {
    if (!isDamage(error)) throw error;
    this.lacksPair = true;
  }

  #row(entry: KeyEntry): EncodedKeyValue {
    const row = this.#source.rows.get(recordRowKey(entry.modRevision, entry.modSub));
    return must(row, 'every revision of the index has its row');
  }
}
