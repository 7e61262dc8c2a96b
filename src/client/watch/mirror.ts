/** List-then-watch: a local copy of a range, listed again whenever its watch cannot resume. */

import { checkCalls, NO_ARGUMENTS, ONE_ARGUMENT } from '../arguments.ts';
import { ClientError, lacksRevision, RevisionRollbackError } from '../errors.ts';
import {
  isSamePair,
  type KeyValue,
  keyOf,
  keyTextOf,
  pairOf,
  rangeOf,
  type Target,
  type Text,
} from '../kv/pairs.ts';
import { pagesOf, type RangeOptions } from '../kv/range.ts';
import type { Requester } from '../requester.ts';
import { NEVER } from '../waits.ts';
import { cancellationOf, eventOf, type WatchEvent } from './events.ts';
import { WatchQueue } from './watch-queue.ts';

/** Options of `client.mirror`. */
export interface MirrorOptions {
  /**
   * Called for each change after the initial list, once the mirror includes it. Changes that were
   * compacted are reported as their net effect. If it throws, the mirror stops with that error.
   */
  readonly onChange?: ((event: WatchEvent) => void) | undefined;
  /** Stops the mirror. */
  readonly signal?: AbortSignal | undefined;
  /** The timeout of the initial list. By default each page has the client's timeout. */
  readonly timeoutMs?: number | undefined;
}

const DELETED = {
  type: 'delete',
  value: '',
  bytes: new Uint8Array(0),
  createRevision: 0,
  version: 0,
  lease: 0n,
} as const;

/**
 * A local copy of a range, created by `client.mirror`. It equals the range at `revision`, and lags
 * during an outage. After the mirror stops, reads throw the error that stopped it.
 */
export class Mirror implements AsyncDisposable {
  readonly #requester: Requester;
  readonly #target: Target;
  readonly #onChange: MirrorOptions['onChange'];
  readonly #stopped = new AbortController();
  #pairs = new Map<string, KeyValue>();
  #revision = 0;
  /**
   * Whether an outage interrupted the paged read of the range. The store may have been restored
   * meanwhile, so the pages may not belong together.
   */
  #wasListInterrupted = false;

  private constructor(requester: Requester, target: Target, options: MirrorOptions) {
    this.#requester = requester;
    this.#target = target;
    this.#onChange = options.onChange;
  }

  /** @internal */
  static async open(requester: Requester, target: Target, options: MirrorOptions): Promise<Mirror> {
    const { signal, timeoutMs, onChange } = options;
    if (onChange != null && typeof onChange !== 'function') {
      throw new TypeError('mirror takes its callback as { onChange: (event) => … }');
    }
    const mirror = new Mirror(requester, target, options);
    await mirror.#list({ signal, timeoutMs });
    requester.waits.throwIfEnded(signal);
    const stop = (reason: unknown): void => mirror.#stopped.abort(reason);
    const stopListening = requester.waits.onEnd(signal, stop);
    void mirror.#follow().catch(stop).finally(stopListening);
    return mirror;
  }

  /** The store revision that the contents reflect. */
  get revision(): number {
    return this.#revision;
  }

  /** The number of keys. */
  get size(): number {
    return this.#live.size;
  }

  /** Aborts, with the reason, when the mirror stops. */
  get signal(): AbortSignal {
    return this.#stopped.signal;
  }

  /** Returns the value as text, or null if the key does not exist. */
  get(key: Text): string | null {
    return this.find(key)?.value ?? null;
  }

  /** Returns the key-value pair with its metadata, or null if the key does not exist. */
  find(key: Text): KeyValue | null {
    return this.#live.get(keyTextOf(keyOf(key))) ?? null;
  }

  /** Returns all keys with their values as text, in no particular order. */
  entries(): [string, string][] {
    return Array.from(this.#live.values(), ({ key, value }) => [key, value]);
  }

  /** Stops the mirror. Later reads throw a `ClientError` with the code `CANCELED`. */
  async close(): Promise<void> {
    this.#stopped.abort(new ClientError({ code: 'CANCELED', text: 'the mirror is closed' }));
  }

  /** Calls `close` at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  get #live(): ReadonlyMap<string, KeyValue> {
    this.#requester.waits.throwIfEnded(this.signal);
    return this.#pairs;
  }

  async #list(options: RangeOptions): Promise<void> {
    const pairs = new Map<string, KeyValue>();
    let revision = 0;
    this.#wasListInterrupted = false;
    const onRetry = (): void => {
      this.#wasListInterrupted ||= revision > 0;
    };
    const listOptions = { ...options, onRetry };
    try {
      for await (const page of pagesOf(this.#requester, this.#target, listOptions)) {
        revision = page.revision;
        for (const pair of page.kvs.map(copyOf).map(pairOf)) pairs.set(pair.key, pair);
      }
    } catch (error) {
      if (!lacksRevision(error)) throw error;
      // The first page's revision is no longer available, so read the range in a single request.
      return this.#list({ ...options, pageSize: 0 });
    }
    this.#pairs = pairs;
    this.#revision = revision;
  }

  async #follow(): Promise<never> {
    const options = { signal: this.signal, timeoutMs: NEVER, isBackground: true };
    for (;;) {
      const request = {
        ...rangeOf(this.#target),
        startRevision: this.#revision + 1,
        progressNotify: true,
      };
      const queue = new WatchQueue(this.#requester, request, { ...options, reportsResume: true });
      try {
        for await (const response of queue) {
          if (response.canceled) throw cancellationOf(response);
          const needsVerification = response.created && this.#wasListInterrupted;
          const revision = needsVerification ? this.#revision : response.resumedAfter;
          if (revision !== undefined && !(await this.#matches({ ...options, revision }))) break;
          this.#report(response.events.map((event) => this.#apply(eventOf(copyOf(event)))));
        }
      } catch (error) {
        if (!(lacksRevision(error) || error instanceof RevisionRollbackError)) throw error;
      }
      const before = this.#pairs;
      await this.#list(options);
      this.#report(this.#changesSince(before));
    }
  }

  /**
   * Whether the server's range equals the local copy. This detects a restored store even if its
   * cluster ID and revision are unchanged.
   */
  async #matches(options: RangeOptions): Promise<boolean> {
    let count = 0;
    for await (const { kvs } of pagesOf(this.#requester, this.#target, options)) {
      const pairs = kvs.map(pairOf);
      if (!pairs.every((pair) => isSamePair(pair, this.#pairs.get(pair.key) ?? null))) return false;
      count += pairs.length;
    }
    return count === this.#pairs.size;
  }

  #apply({ type, previous: _, ...pair }: WatchEvent): WatchEvent {
    const previous = this.#pairs.get(pair.key) ?? null;
    if (type === 'put') this.#pairs.set(pair.key, pair);
    else this.#pairs.delete(pair.key);
    this.#revision = pair.modRevision;
    return { type, ...pair, previous };
  }

  *#changesSince(before: ReadonlyMap<string, KeyValue>): Generator<WatchEvent> {
    for (const [key, pair] of this.#pairs) {
      const previous = before.get(key) ?? null;
      if (!isSamePair(previous, pair)) yield { type: 'put', ...pair, previous };
    }
    for (const [key, previous] of before) {
      if (!this.#pairs.has(key))
        yield { ...previous, ...DELETED, modRevision: this.#revision, previous };
    }
  }

  #report(events: Iterable<WatchEvent>): void {
    try {
      for (const event of events) if (!this.signal.aborted) this.#onChange?.(event);
    } catch (error) {
      this.#requester.runtime.onCallbackError?.(error);
      throw error;
    }
  }
}

checkCalls('mirror.', Mirror.prototype, {
  get: ONE_ARGUMENT,
  find: ONE_ARGUMENT,
  entries: NO_ARGUMENTS,
  close: null,
});

/** Copies `bytes`, so that a retained pair does not keep its whole response in memory. */
function copyOf(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes);
}
