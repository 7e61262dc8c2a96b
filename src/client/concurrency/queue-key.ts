/**
 * A contender's key in the queue of a lock or election. The key is named after its lease, so a
 * later contender with the same lease reuses it. A request that got no response may still be
 * applied at any time, and must not undo a later write:
 *
 * - An update is conditional on the key's mod revision.
 * - A deletion is conditional on the create revision. Once it is sent, no contender adopts the key.
 * - A creation cannot be guarded, because a deleted key looks like one that never existed. While a
 *   creation may still arrive, the unused key is watched, and deleted if it appears.
 */

import { hexId } from '../../base/types.ts';
import { FilterType } from '../../codec/gen/etcdserverpb.ts';
import { ClientError, expectClientError } from '../errors.ts';
import { bytesOf, type KeyValue, keyOf, rangeOf, type Text } from '../kv/pairs.ts';
import { key as keyIs, op, Txn } from '../kv/txn.ts';
import { type CallOptions, checkTimeout } from '../options.ts';
import type { Requester, SendOptions, SubscribeOptions } from '../requester.ts';
import { type Bounds, NEVER } from '../waits.ts';
import { cancellationOf } from '../watch/events.ts';
import { WatchQueue } from '../watch/watch-queue.ts';
import type { Lease } from './lease.ts';

const SWEEP_RETRY_MS = 1000;

/** State shared by all contenders that use the same key. */
class SharedKeyState {
  readonly users = new Set<QueueKey>();
  /** The key's create revision, or 0 if the key is not known to exist. */
  createRevision = 0;
  modRevision = 0;
  /** The create revision of the last key for which a deletion was sent. */
  deleted = 0;
  /** The number of create requests that got no response and may still create the key. */
  unanswered = 0;
  entering = 0;
  /** The tail of the promise chain that serializes creations and updates. Null when idle. */
  lastWrite: Promise<void> | null = null;
  sweep: AbortController | null = null;
}

/** The comparisons of each transaction here make a retry harmless. */
const IDEMPOTENT = { repeatable: true, retriesSilently: true } as const;

/** The shared state of each key, by lease and then by the key with its namespace prefix. */
const sharedByLease = new WeakMap<Lease, Map<string, SharedKeyState>>();

export class QueueKey {
  readonly key: string;
  /** The key's create revision, or 0 until this contender has entered the queue. */
  revision = 0;
  readonly #requester: Requester;
  readonly #prefix: string;
  readonly #lease: Lease;
  readonly #onRelease: () => void;
  readonly #shared: SharedKeyState;

  /** `onRelease` is called when this or another contender releases the key. */
  constructor(requester: Requester, prefix: string, lease: Lease, onRelease: () => void) {
    this.key = prefix + hexId(lease.id);
    this.#requester = requester;
    this.#prefix = prefix;
    this.#lease = lease;
    this.#onRelease = onRelease;
    const all = sharedByLease.get(lease) ?? new Map<string, SharedKeyState>();
    this.#shared = all.get(this.#fullKey) ?? new SharedKeyState();
    sharedByLease.set(lease, all.set(this.#fullKey, this.#shared));
    this.#shared.users.add(this);
    this.#stopSweep();
  }

  /**
   * Joins the queue by creating the key, or by reusing it if it exists. With `onlyIfEmpty`, the key
   * is created only if no other contender is queued.
   */
  enter(
    value: Text,
    onlyIfEmpty: boolean,
    signal: AbortSignal,
  ): Promise<'created' | 'found' | 'refused'> {
    const shared = this.#shared;
    const isEmpty = { ...keyIs(this.key).isMissing(), ...rangeOf({ prefix: this.#prefix }) };
    const txn = Txn.on(this.#requester)
      .if(onlyIfEmpty ? isEmpty : keyIs(this.key).isMissing())
      .do(op.put(this.key, value, { lease: this.#lease }))
      .else(op.get(this.key));
    const options = { signal, ...IDEMPOTENT, onUnanswered: () => void shared.unanswered++ };
    return this.#enqueueWrite({ signal }, async () => {
      shared.entering++;
      try {
        for (;;) {
          const outcome = await txn.commit(options);
          if (outcome.succeeded) {
            this.revision = shared.createRevision = shared.modRevision = outcome.revision;
            return 'created';
          }
          const [found] = outcome.results;
          if (found === null) return 'refused';
          this.#note(found);
          if (found.createRevision !== shared.deleted) {
            this.revision = found.createRevision;
            return 'found';
          }
          await this.#delete(found.createRevision, { signal });
        }
      } finally {
        shared.entering--;
      }
    });
  }

  /** Replaces the value. Returns false if the key was deleted. */
  write(value: Text, options: CallOptions = {}): Promise<boolean> {
    const shared = this.#shared;
    const { waits } = this.#requester;
    const { signal, timeoutMs = this.#requester.timeoutMs } = options;
    checkTimeout(timeoutMs);
    const deadline = waits.now() + timeoutMs;
    const bytes = bytesOf(value);
    const is = keyIs(this.key);
    return this.#enqueueWrite({ signal, deadline }, async () => {
      for (;;) {
        const outcome = await Txn.on(this.#requester)
          .if(is.createRevision('=', this.revision), is.modRevision('=', shared.modRevision))
          .do(op.put(this.key, bytes, { lease: this.#lease }))
          .else(op.get(this.key))
          .commit({ ...options, timeoutMs: deadline - waits.now(), ...IDEMPOTENT });
        if (outcome.succeeded) {
          shared.modRevision = outcome.revision;
          return true;
        }
        const [found] = outcome.results;
        if (found?.createRevision !== this.revision) return false;
        shared.modRevision = found.modRevision;
        // The key already has the new value, so an attempt whose response was lost succeeded. Any
        // attempt still in flight is harmless, because it will fail its mod revision check.
        if (Buffer.compare(found.bytes, bytes) === 0) return true;
      }
    });
  }

  /** Records that this contender no longer needs the key. */
  detach(): void {
    this.#shared.users.delete(this);
  }

  get isUsed(): boolean {
    return this.#shared.users.size > 0;
  }

  /** Calls `onRelease` of every contender that shares this key and create revision. */
  announceRelease(): void {
    for (const user of [...this.#shared.users]) {
      if (user.revision === this.revision) user.#onRelease();
    }
  }

  /** Deletes the key, unless it was created again since this contender entered. */
  async release(options?: CallOptions): Promise<void> {
    try {
      await this.#delete(this.revision, options);
    } finally {
      if (this.#shared.unanswered === 0) this.#forgetIfGone();
      else if (!this.isUsed) this.remove(true).catch(expectClientError);
    }
  }

  /**
   * Deletes the key once no contender uses it. The deletion has no timeout, because a key left
   * behind would block the queue for as long as its lease lives.
   */
  async remove(isBackground: boolean): Promise<void> {
    if (this.#forgetIfGone()) return;
    const { waits } = this.#requester;
    waits.throwIfEnded(this.#lease.signal);
    this.#stopSweep();
    const sweep = new AbortController();
    this.#shared.sweep = sweep;
    const stopListening = waits.onEnd(this.#lease.signal, (reason) => sweep.abort(reason));
    const options = { signal: sweep.signal, timeoutMs: NEVER };
    const cleared = this.#clear({ ...options, isBackground });
    void this.#sweep(cleared, { ...options, isBackground: true })
      .catch(expectClientError)
      .finally(stopListening);
    await cleared;
  }

  /** Deletes the key whenever a late request recreates it, until no such request is outstanding. */
  async #sweep(first: Promise<number>, options: SendOptions): Promise<void> {
    for (let cleared = first; ; cleared = this.#clear(options)) {
      try {
        const revision = await cleared;
        if (this.#shared.unanswered === 0) break;
        await awaitEvent(this.#requester, this.key, 'put', revision, options);
      } catch (error) {
        expectClientError(error);
        if (this.#shared.unanswered === 0) break;
        await this.#requester.waits.pause(SWEEP_RETRY_MS, options.signal);
      }
    }
    this.#forgetIfGone();
  }

  /** Deletes the key if this client created it. Returns a revision at which that key is gone. */
  async #clear(options: SendOptions): Promise<number> {
    const shared = this.#shared;
    for (;;) {
      const { found, revision } = await this.#delete(shared.createRevision, options);
      this.#requester.waits.throwIfEnded(options.signal);
      const isOurs = found?.createRevision === shared.createRevision || shared.unanswered > 0;
      if (found === null || !isOurs) return revision;
      this.#note(found);
    }
  }

  /**
   * Deletes the key if it was created at `createRevision`. If the key exists with another create
   * revision, it is kept and returned as `found`.
   */
  async #delete(
    createRevision: number,
    options: SendOptions | undefined,
  ): Promise<{ readonly found: KeyValue | null; readonly revision: number }> {
    const shared = this.#shared;
    shared.deleted = Math.max(shared.deleted, createRevision);
    const outcome = await Txn.on(this.#requester)
      .if(keyIs(this.key).createRevision('=', createRevision))
      .do(op.delete(this.key))
      .else(op.get(this.key))
      .commit({ ...options, ...IDEMPOTENT });
    if (shared.createRevision === createRevision) shared.createRevision = 0;
    return { found: outcome.succeeded ? null : outcome.results[0], revision: outcome.revision };
  }

  #note({ createRevision, modRevision }: KeyValue): void {
    const shared = this.#shared;
    const isNew = createRevision !== shared.createRevision && createRevision !== shared.deleted;
    if (isNew && shared.unanswered > 0) shared.unanswered--;
    shared.createRevision = createRevision;
    shared.modRevision = modRevision;
  }

  #enqueueWrite<T>(bounds: Bounds, write: () => Promise<T>): Promise<T> {
    const shared = this.#shared;
    const before = shared.lastWrite;
    const done = before === null ? write() : this.#requester.waits.join(bounds, before).then(write);
    const last = Promise.allSettled([before, done]).then(() => {
      if (shared.lastWrite === last) shared.lastWrite = null;
    });
    shared.lastWrite = last;
    return done;
  }

  #stopSweep(): void {
    this.#shared.sweep?.abort(new ClientError({ code: 'CANCELED', text: 'the key is in use' }));
    this.#shared.sweep = null;
  }

  #forgetIfGone(): boolean {
    const { createRevision, unanswered, entering } = this.#shared;
    if (this.isUsed || createRevision > 0 || unanswered > 0 || entering > 0) return false;
    const all = sharedByLease.get(this.#lease);
    if (all?.get(this.#fullKey) === this.#shared) all.delete(this.#fullKey);
    return true;
  }

  get #fullKey(): string {
    return this.#requester.prefix + keyOf(this.key);
  }
}

/** Waits for an event on `key`. Returns false if compaction or an outage may have hidden it. */
export async function awaitEvent(
  requester: Requester,
  key: string,
  type: 'put' | 'delete',
  after: number,
  options: SubscribeOptions,
): Promise<boolean> {
  const filters = [type === 'put' ? FilterType.NODELETE : FilterType.NOPUT];
  const request = { ...rangeOf(key), startRevision: after + 1, filters };
  const queue = new WatchQueue(requester, request, { ...options, reportsResume: true });
  for await (const response of queue) {
    if (response.resumedAfter !== undefined) break;
    if (response.events.length > 0) return true;
    if (response.canceled && response.compactRevision === 0) throw cancellationOf(response);
  }
  return false;
}
