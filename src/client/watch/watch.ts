/** A watch as an async iterator of events: in revision order, each once, across reconnects. */

import { bytesFromKey, type Key } from '../../base/types.ts';
import { checkCalls, NO_ARGUMENTS } from '../arguments.ts';
import { ClientError, CompactedError, RevisionRollbackError } from '../errors.ts';
import { type KeyValue, pairOf, rangeOf, type Target, type Text } from '../kv/pairs.ts';
import { readRange, revisionOf } from '../kv/range.ts';
import { wholeNumber } from '../options.ts';
import type { Requester, WatchMessage } from '../requester.ts';
import { reasonOf } from '../waits.ts';
import { cancellationOf, eventOf, type WatchEvent } from './events.ts';
import { WatchQueue } from './watch-queue.ts';

export type { WatchEvent };

/** Options of `client.watch`. */
export interface WatchOptions {
  /** The first revision to report. Default: the one after the current revision. */
  readonly from?: number | undefined;
  /** Include the previous pair in each event. Default: false. */
  readonly previous?: boolean | undefined;
  /** Cancels the watch; the iteration throws the signal's reason. */
  readonly signal?: AbortSignal | undefined;
  /**
   * Timeout for creating the watch. Once created, it reconnects indefinitely. Default: the client's
   * `timeoutMs`.
   */
  readonly timeoutMs?: number | undefined;
}

/** A fingerprint of an event, which identifies it without keeping its response in memory. */
interface Digest {
  readonly key: string;
  readonly revision: number;
  /** The CRC-32C of the value, or null for a deletion. */
  readonly checksum: number | null;
}

const NO_EVENTS: readonly Uint8Array[] = [];

/**
 * A watch, to be read with `for await`. Throws `CompactedError` if events that it needs were
 * compacted, and `RevisionRollbackError` if the store was rolled back or replaced.
 */
export class Watcher implements AsyncIterableIterator<WatchEvent>, AsyncDisposable {
  readonly #requester: Requester;
  readonly #key: Key;
  readonly #queue: WatchQueue;
  readonly #signal: AbortSignal | undefined;
  #isCreated = false;
  #events = NO_EVENTS;
  #index = 0;
  #isDone = false;
  #clusterId = 0n;
  #last: Digest | null = null;
  /** The pending check for a replaced store after an outage. Events are held back meanwhile. */
  #check: Promise<void> | null = null;

  /** @internal */
  constructor(requester: Requester, target: Target, options: WatchOptions) {
    const { from = 0, previous: prevKv = false } = options;
    const { key, rangeEnd } = rangeOf(target);
    const startRevision = wholeNumber('from', from);
    // Progress notifications advance the revision from which an idle watch resumes. Without them,
    // that revision could be compacted by the time of a reconnect.
    const request = { key, rangeEnd, startRevision, prevKv, progressNotify: true };
    this.#requester = requester;
    this.#key = key;
    this.#queue = new WatchQueue(requester, request, { ...options, reportsResume: true });
    this.#signal = options.signal;
  }

  /**
   * Resolves once the watch exists, so that no later change is missed.
   *
   * @throws `ClientError` if the server refuses the watch, or it cannot be created in time.
   */
  async ready(): Promise<void> {
    while (!this.#isCreated) if (!this.#read()) await this.#queue.changed();
  }

  /**
   * Waits for the next event. Events arrive in revision order, each exactly once.
   *
   * @throws `CompactedError` if events were compacted before they could be delivered.
   * @throws `RevisionRollbackError` if the store was rolled back or replaced.
   */
  async next(): Promise<IteratorResult<WatchEvent, undefined>> {
    while (!this.#isDone) {
      if (this.#signal?.aborted === true) throw reasonOf(this.#signal);
      const event = this.#events[this.#index];
      if (event !== undefined) {
        const value = eventOf(event);
        if (++this.#index === this.#events.length) {
          this.#events = NO_EVENTS;
          const checksum = value.type === 'put' ? checksumOf(value.bytes) : null;
          this.#last = { key: value.key, revision: value.modRevision, checksum };
        }
        return { done: false, value };
      }
      if (this.#check !== null) await Promise.race([this.#check, this.#queue.changed()]);
      else if (!this.#read()) await this.#queue.changed();
    }
    return { done: true, value: undefined };
  }

  /** Cancels the watch. A `for await` loop calls it when you leave the loop early. */
  async return(): Promise<IteratorResult<WatchEvent, undefined>> {
    await this.close();
    return { done: true, value: undefined };
  }

  /** Cancels the watch. The iteration finishes without an error. */
  async close(): Promise<void> {
    this.#isDone = true;
    this.#queue.close();
  }

  /** Calls `close` at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Returns the watcher itself, so all loops over it share one sequence of events. */
  [Symbol.asyncIterator](): this {
    return this;
  }

  /** Consumes the next response from the queue. Returns false if there is none yet. */
  #read(): boolean {
    const response = this.#queue.poll();
    if (response === undefined) return false;
    const error = response === null ? null : cancellationOf(response);
    if (error !== null) {
      // Store the error so that later calls throw it too.
      this.#queue.fail(error);
      throw error;
    }
    if (response?.resumedAfter !== undefined) this.#startCheck(response, response.resumedAfter);
    this.#clusterId ||= response?.header?.clusterId ?? 0n;
    this.#isCreated = true;
    this.#isDone ||= response === null;
    this.#events = response?.events ?? NO_EVENTS;
    this.#index = 0;
    return true;
  }

  #startCheck(response: WatchMessage, seen: number): void {
    // etcd's grpc-proxy omits the cluster ID from some responses.
    const id = response.header?.clusterId || this.#clusterId;
    const isOtherCluster = this.#clusterId !== 0n && id !== this.#clusterId;
    this.#clusterId = id;
    if (this.#last === null && !isOtherCluster) return;
    this.#check = this.#isReplaced(seen, isOtherCluster)
      .then((isReplaced) => {
        if (isReplaced) throw new RevisionRollbackError(seen, revisionOf(response));
      })
      .catch((error: unknown) => {
        this.#queue.close();
        this.#queue.fail(error);
      })
      .finally(() => {
        this.#check = null;
      });
  }

  /**
   * Whether the store was replaced during an outage. A restore can keep the cluster ID, so this
   * also checks that the store's history still contains the watch's last event.
   */
  async #isReplaced(seen: number, isOtherCluster: boolean): Promise<boolean> {
    const last = this.#last;
    if (last !== null) {
      const found = await this.#readAt(last.key, last.revision);
      if (!(found instanceof ClientError)) {
        const isSame =
          found === undefined
            ? last.checksum === null
            : found.modRevision === last.revision && checksumOf(found.bytes) === last.checksum;
        if (!isSame || last.revision === seen) return !isSame;
      }
    }
    if (!isOtherCluster) return false;
    // The cluster ID changed, so the store was replaced. But if the next revision is compacted, as
    // after a restore with --mark-compacted, let the watch fail with `CompactedError`.
    return !((await this.#readAt(bytesFromKey(this.#key), seen + 1)) instanceof CompactedError);
  }

  async #readAt(key: Text, revision: number): Promise<KeyValue | undefined | ClientError> {
    const options = { revision, serializable: true, signal: this.#signal, isBackground: true };
    try {
      return (await readRange(this.#requester, key, options)).kvs.map(pairOf)[0];
    } catch (error) {
      if (error instanceof ClientError) return error;
      throw error;
    }
  }
}

checkCalls('watcher.', Watcher.prototype, {
  ready: NO_ARGUMENTS,
  next: NO_ARGUMENTS,
  return: null,
  close: null,
});

/** Loads zlib on first use, because an import would slow the start of every `etcdctl` command. */
function checksumOf(value: Uint8Array): number {
  return process.getBuiltinModule('node:zlib').crc32(value);
}
