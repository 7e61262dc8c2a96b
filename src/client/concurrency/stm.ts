/** Software transactional memory, with the serializable snapshot isolation of Go's default STM. */

import { checkCalls, ONE_ARGUMENT } from '../arguments.ts';
import { ClientError, CompactedError } from '../errors.ts';
import {
  bytesOf,
  type KeyValue,
  keyOf,
  keyTextOf,
  pairOf,
  type Text,
  textOf,
} from '../kv/pairs.ts';
import { readRange, revisionOf } from '../kv/range.ts';
import { key as keyIs, type Operation, op, type PutOptions, Txn } from '../kv/txn.ts';
import type { CallOptions } from '../options.ts';
import type { Requester } from '../requester.ts';

/**
 * The transaction that `client.stm` passes to its callback. Reads see one revision and the
 * transaction's own writes. Writes are buffered until the commit. All methods fail once the
 * callback has returned its result.
 */
export interface Stm {
  /** Returns a key's value as text, or null if the key does not exist. */
  get(key: Text): Promise<string | null>;
  /** Returns a key's value as bytes, or null if the key does not exist. */
  getBytes(key: Text): Promise<Uint8Array | null>;
  /** Writes a key when the transaction commits. */
  put(key: Text, value: Text, options?: Pick<PutOptions, 'lease'>): void;
  /** Deletes a key when the transaction commits. */
  delete(key: Text): void;
}

const BACKOFF_MS_MAX = 128;

export async function runStm<T>(
  requester: Requester,
  apply: (stm: Stm) => T | Promise<T>,
  { signal, endpoint, timeoutMs = requester.timeoutMs }: CallOptions,
): Promise<T> {
  const { waits, runtime } = requester;
  const deadline = waits.now() + timeoutMs;
  const options = (): CallOptions => ({ signal, endpoint, timeoutMs: deadline - waits.now() });
  for (let attempts = 1; ; attempts++) {
    const attempt = new Attempt(requester, options);
    try {
      const result = await apply(attempt);
      if (await attempt.commit()) return result;
    } catch (error) {
      if (!(error instanceof CompactedError)) throw error;
    }
    const waitMs = runtime.random.below(Math.min(2 ** attempts, BACKOFF_MS_MAX));
    if (waits.now() + waitMs >= deadline) {
      const text = `the transaction conflicted ${attempts} times and was not applied`;
      throw new ClientError({ code: 'DEADLINE_EXCEEDED', text });
    }
    await waits.pause(waitMs, signal);
  }
}

class Attempt implements Stm {
  readonly #requester: Requester;
  readonly #options: () => CallOptions;
  readonly #reads = new Map<string, Promise<KeyValue | null>>();
  readonly #writes = new Map<string, { bytes: Uint8Array | null; operation: Operation<unknown> }>();
  /** The revision that all reads use. 0 until the first read completes. */
  #revision = 0;
  #isFinished = false;

  constructor(requester: Requester, options: () => CallOptions) {
    this.#requester = requester;
    this.#options = options;
  }

  async get(key: Text): Promise<string | null> {
    const bytes = await this.getBytes(key);
    return bytes === null ? null : textOf(bytes);
  }

  async getBytes(key: Text): Promise<Uint8Array | null> {
    const name = this.#nameOf(key);
    const written = this.#writes.get(name);
    if (written !== undefined) return written.bytes;
    const read = this.#reads.get(name) ?? this.#read(name);
    this.#reads.set(name, read);
    return (await read)?.bytes ?? null;
  }

  put(key: Text, value: Text, options?: PutOptions): void {
    const bytes = bytesOf(value);
    this.#writes.set(this.#nameOf(key), { bytes, operation: op.put(key, bytes, options) });
  }

  delete(key: Text): void {
    this.#writes.set(this.#nameOf(key), { bytes: null, operation: op.delete(key) });
  }

  /** Commits the buffered writes. Returns false on a conflict. */
  async commit(): Promise<boolean> {
    this.#isFinished = true;
    if (this.#writes.size === 0) return true;
    let txn = Txn.on(this.#requester);
    for (const [name, read] of this.#reads) {
      txn = txn.if(keyIs(name).modRevision('=', (await read)?.modRevision ?? 0));
    }
    for (const name of this.#writes.keys()) {
      if (this.#revision === 0 || this.#reads.has(name)) continue;
      txn = txn.if(keyIs(name).modRevision('<', this.#revision + 1));
    }
    const operations = [...this.#writes.values()].map(({ operation }) => operation);
    return (await txn.do(...operations).commit(this.#options())).succeeded;
  }

  async #read(name: string): Promise<KeyValue | null> {
    const [first] = this.#reads.values();
    await first;
    const response = await readRange(this.#requester, name, {
      ...this.#options(),
      revision: this.#revision,
    });
    this.#revision ||= revisionOf(response);
    return response.kvs.map(pairOf)[0] ?? null;
  }

  #nameOf(key: Text): string {
    if (this.#isFinished)
      throw new Error('the transaction has finished: await all work inside stm()');
    return keyTextOf(keyOf(key));
  }
}

checkCalls<Stm>('stm.', Attempt.prototype, {
  get: ONE_ARGUMENT,
  getBytes: ONE_ARGUMENT,
  put: [2, ['lease']],
  delete: ONE_ARGUMENT,
});
