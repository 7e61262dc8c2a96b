/**
 * Saves the keys of one checkpoint, and compares them with a store. The keys are copied, so
 * compaction cannot affect them. The store's history, if available, only narrows down which keys to
 * compare.
 */

import { EtcdError } from '../../../base/errors.ts';
import { limits } from '../../../base/limits.ts';
import type { Steps } from '../../../base/steps.ts';
import { EMPTY_KEY, type Key, NO_LEASE, type Revision } from '../../../base/types.ts';
import { endOfPrefix, NO_END } from '../../../client/kv/pairs.ts';
import type { RequestOp } from '../../../codec/gen/etcdserverpb.ts';
import {
  createRevisionOf,
  type EncodedKeyValue,
  leaseOf,
  valueBytesOf,
} from '../../../codec/key-value.ts';
import { inTurns, yieldToLoop } from '../../../platform/clock.ts';
import type { StoreView, View } from '../../../replica/apply/state-machine.ts';
import { covers, type Scope } from './key-scope.ts';

/**
 * The order of a rewind's writes. `creation` deletes the newest key first, and then puts the oldest
 * first, so that keys that come back have their create revisions in the saved order.
 */
export type Order = 'key' | 'creation';

interface Changes {
  /** The revision at which the store was compared with the saved keys. */
  readonly revision: Revision;
  /** The puts and deletes that restore the saved keys. */
  readonly ops: readonly RequestOp[];
  /** Saved keys that cannot be restored, because their lease no longer exists. */
  readonly expired: readonly Key[];
}

export class SavedKeys {
  readonly scope: Scope;
  readonly #pairs = new Map<Key, EncodedKeyValue>();
  /**
   * The keys that may have changed since they were saved.
   *
   * Invariant: contains every key in scope where `#store` at `#revision` differs from `#pairs`.
   */
  readonly #dirtyKeys = new Set<Key>();
  #store: WeakRef<StoreView>;
  #revision: Revision;

  private constructor(store: StoreView, scope: Scope) {
    this.scope = scope;
    this.#store = new WeakRef(store);
    this.#revision = store.revision;
  }

  /** Copies the keys at the store's current revision. */
  static async of(store: StoreView, scope: Scope): Promise<SavedKeys> {
    const saved = new SavedKeys(store, scope);
    const { revision } = store;
    const save = (key: Key): void => {
      const pair = store.pair(key, revision);
      if (pair !== null) saved.#pairs.set(key, Buffer.from(pair));
    };
    const release = store.hold(revision);
    await inTurns(visitScope(store, scope, revision, save)).finally(release);
    return saved;
  }

  get size(): number {
    return this.#pairs.size;
  }

  /** Computes the writes that restore the saved keys in `scope`. Calls must not overlap. */
  async changes(view: View, scope: Scope, order: Order): Promise<Changes> {
    const { store } = view;
    const { revision } = store;
    const release = store.hold(revision);
    try {
      if (!(await this.#markWrittenDirty(store, revision))) {
        await inTurns(this.#markAllDirty(store, revision));
      }
      this.#store = new WeakRef(store);
      this.#revision = revision;
      return await inTurns(this.#compare(view, scope, revision, order));
    } finally {
      release();
    }
  }

  /**
   * Marks the keys written since `#revision` as dirty. Returns false if that history is compacted,
   * or if the store has been replaced.
   */
  async #markWrittenDirty(store: StoreView, revision: Revision): Promise<boolean> {
    if (this.#store.deref() !== store) return false;
    for (let from = this.#revision + 1; from <= revision;) {
      await yieldToLoop();
      const history = await store.eventsBetween(from, revision);
      if (history instanceof EtcdError || store.compactRevision >= from) return false;
      for (const { key } of history.events) if (covers(this.scope, key)) this.#dirtyKeys.add(key);
      from = history.next;
    }
    return true;
  }

  *#markAllDirty(store: StoreView, revision: Revision): Steps<void> {
    const markDirty = (key: Key): void => void this.#dirtyKeys.add(key);
    yield* visitEach(this.#pairs.keys(), markDirty);
    yield* visitScope(store, this.scope, revision, markDirty);
  }

  *#compare(view: View, scope: Scope, revision: Revision, order: Order): Steps<Changes> {
    const { store, lessor } = view;
    const writes: { key: Key; pair: EncodedKeyValue | null; rank: number }[] = [];
    const expired: Key[] = [];
    yield* visitEach(this.#dirtyKeys, (key) => {
      const saved = this.#pairs.get(key) ?? null;
      const present = store.pair(key, revision);
      if (isSame(saved, present)) return void this.#dirtyKeys.delete(key);
      if (!covers(scope, key)) return;
      const lease = saved === null ? NO_LEASE : leaseOf(saved);
      const pair = lease === NO_LEASE || lessor.has(lease) ? saved : null;
      if (pair !== saved) expired.push(key);
      if (pair !== null) writes.push({ key, pair, rank: createRevisionOf(pair) });
      else if (present !== null) writes.push({ key, pair, rank: -createRevisionOf(present) });
    });
    writes.sort((a, b) => (order === 'creation' && a.rank - b.rank) || (a.key < b.key ? -1 : 1));
    const ops: RequestOp[] = [];
    yield* visitEach(writes, ({ key, pair }) => void ops.push(operationOf(key, pair)));
    return { revision, ops, expired: expired.sort() };
  }
}

type Visit = (key: Key) => void;

function* visitScope(store: StoreView, scope: Scope, at: Revision, visit: Visit): Steps<void> {
  const visitCovered = ({ key }: { readonly key: Key }): boolean => {
    if (covers(scope, key)) visit(key);
    return true;
  };
  for (const prefix of scope.prefixes) {
    yield* store.visitRange(prefix || NO_END, endOfPrefix(prefix), visitCovered, at);
  }
}

function* visitEach<T>(items: Iterable<T>, visit: (item: T) => void): Steps<void> {
  let count = 0;
  for (const item of items) {
    visit(item);
    if (++count % limits.stepKeysMax === 0) yield;
  }
}

function isSame(a: EncodedKeyValue | null, b: EncodedKeyValue | null): boolean {
  if (a === null || b === null) return a === b;
  return leaseOf(a) === leaseOf(b) && Buffer.compare(valueBytesOf(a), valueBytesOf(b)) === 0;
}

function operationOf(key: Key, pair: EncodedKeyValue | null): RequestOp {
  if (pair === null) {
    const value = { key, rangeEnd: EMPTY_KEY, prevKv: false };
    return { request: { case: 'requestDeleteRange', value } };
  }
  const flags = { prevKv: false, ignoreValue: false, ignoreLease: false };
  const value = { key, value: valueBytesOf(pair), lease: leaseOf(pair), ...flags };
  return { request: { case: 'requestPut', value } };
}
