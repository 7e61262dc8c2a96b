/** Writes many keys in transactions that fit the server's limits. Only each batch is atomic. */

import { errorMessage, errors } from '../../base/errors.ts';
import { type Pair, type PairLease, shownKey } from '../../config/key-file.ts';
import type { EtcdClient } from '../client.ts';
import { ClientError } from '../errors.ts';
import { op } from './txn.ts';

/** The batch limits fit within etcd's default --max-txn-ops and --max-request-bytes. */
const BATCH_OPS_MAX = 128;
const BATCH_BYTES_MAX = 1024 * 1024;
const LEASE_ATTEMPTS_MAX = 3;

/** A bulk write that stopped early. `cause` is the failed call's error or the abort reason. */
export class BulkPutError extends Error {
  override readonly name = 'BulkPutError';
  /** Describes how many keys were written and at which key the write stopped. */
  readonly progress: string;

  constructor(progress: string, cause: unknown) {
    super(`${errorMessage(cause)}; ${progress}`, { cause });
    this.progress = progress;
  }
}

/**
 * Passes `pairs`, whose keys must be distinct, to `commit` in batches. `signal` takes effect
 * between batches, so that the count in the `BulkPutError` is exact.
 */
export async function putAll(
  commit: (batch: readonly Pair[]) => Promise<unknown>,
  pairs: readonly Pair[],
  signal?: AbortSignal,
): Promise<void> {
  const queue = largestFirst(pairs);
  let opsMax = BATCH_OPS_MAX;
  let bytesMax = BATCH_BYTES_MAX;
  for (let written = 0; written < queue.length;) {
    const batch = takeBytes(queue.slice(written, written + opsMax), bytesMax);
    try {
      signal?.throwIfAborted();
      await commit(batch);
      written += batch.length;
    } catch (error) {
      // The server's limits are unknown. It applies none of an oversized batch, so halve and retry.
      const limit = batch.length > 1 ? exceededLimit(error) : null;
      if (limit === 'ops') opsMax = Math.ceil(batch.length / 2);
      else if (limit === 'bytes') bytesMax = batch.reduce((sum, one) => sum + sizeOf(one), 0) / 2;
      else throw new BulkPutError(progressText(written, queue.length, batch, error), error);
    }
  }
}

/**
 * Writes `pairs` through `client`. Keys with a lease go last, and a lease is granted with the first
 * batch that needs it, so that the write uses up little of its TTL.
 */
export function putPairs(
  client: EtcdClient,
  pairs: readonly Pair[],
  signal?: AbortSignal,
): Promise<void> {
  const byLease = new Map<PairLease | undefined, Pair[]>([[undefined, []]]);
  for (const pair of pairs) {
    const group = byLease.get(pair[2]);
    if (group === undefined) byLease.set(pair[2], [pair]);
    else group.push(pair);
  }
  const ids = new Map<PairLease | undefined, bigint>();
  return putAll((batch) => putLeased(client, batch, ids), [...byLease.values()].flat(), signal);
}

/** Grants the leases that `ids` lacks, and writes one batch. */
async function putLeased(
  client: EtcdClient,
  batch: readonly Pair[],
  ids: Map<PairLease | undefined, bigint>,
): Promise<unknown> {
  const leases = [...new Set(batch.flatMap(([, , lease]) => lease ?? []))];
  const grant = async (lease: PairLease): Promise<void> => {
    ids.set(lease, (await client.rpc.leaseGrant({ ttl: lease.ttl })).id);
  };
  const replaceIfExpired = async (lease: PairLease): Promise<void> => {
    const { ttl } = await client.rpc.leaseTimeToLive({ id: ids.get(lease) ?? 0n });
    if (ttl < 0) await grant(lease);
  };
  await Promise.all(leases.filter((lease) => !ids.has(lease)).map(grant));
  for (let attempt = 1; ; attempt++) {
    try {
      return await putBatch(client, batch, ids);
    } catch (error) {
      const isExpired = error instanceof ClientError && error.text === errors.leaseNotFound.message;
      if (!isExpired || attempt === LEASE_ATTEMPTS_MAX) throw error;
      // A short lease can expire between two of its batches. Its earlier keys have gone with it.
      await Promise.all(leases.map(replaceIfExpired));
    }
  }
}

function putBatch(
  client: EtcdClient,
  batch: readonly Pair[],
  ids: ReadonlyMap<PairLease | undefined, bigint>,
): Promise<unknown> {
  const puts = batch.map(([key, value, lease]) => [key, value, { lease: ids.get(lease) }] as const);
  const [first] = puts;
  // Use a plain put: a transaction's overhead could push a large value over the size limit.
  if (first !== undefined && batch.length === 1) return client.put(...first);
  return client
    .txn()
    .do(...puts.map((put) => op.put(...put)))
    .commit();
}

function sizeOf([key, value]: Pair): number {
  return Buffer.byteLength(key) + Buffer.byteLength(value);
}

/**
 * Moves the largest pair to the front if it exceeds `BATCH_BYTES_MAX`. If the server rejects it as
 * too large, the bulk write then fails before any key is written.
 */
function largestFirst(pairs: readonly Pair[]): readonly Pair[] {
  const [largest] = pairs
    .filter((pair) => sizeOf(pair) > BATCH_BYTES_MAX)
    .sort((a, b) => sizeOf(b) - sizeOf(a));
  return largest === undefined ? pairs : [largest, ...pairs.filter((pair) => pair !== largest)];
}

/** Returns the leading pairs that fit in `bytesMax`, but always at least one. */
function takeBytes(pairs: readonly Pair[], bytesMax: number): readonly Pair[] {
  let bytes = 0;
  return pairs.filter((pair, i) => {
    bytes += sizeOf(pair);
    return i === 0 || bytes <= bytesMax;
  });
}

function exceededLimit(error: unknown): 'ops' | 'bytes' | null {
  const text = Error.isError(error) ? error.message : '';
  if (text.includes(errors.tooManyOps.message)) return 'ops';
  const isTooLarge = text.includes(errors.requestTooLarge.message) || /larger than max/.test(text);
  return isTooLarge ? 'bytes' : null;
}

function progressText(written: number, all: number, batch: readonly Pair[], why: unknown): string {
  const [next = ['', '']] = batch;
  const text = `${written} of ${all} keys were written, stopping at key ${shownKey(next[0])}`;
  if (exceededLimit(why) === 'bytes') {
    return `${text}, whose ${sizeOf(next)} bytes need a higher --max-request-bytes`;
  }
  const isUncertain = why instanceof ClientError && why.isOutcomeUnknown;
  return isUncertain ? `${text}; ${batch.length} more may have been written` : text;
}
