/**
 * Admission control for KV calls: reads, and writes that return key-value pairs, reserve memory for
 * their responses.
 *
 * The size of a range is known only once it has been read, so a read reserves memory step by step.
 * If a reservation is refused, the read discards its rows, queues for memory without holding any,
 * and starts over.
 */

import type { Identity } from '../../auth/identity.ts';
import { EtcdError, errors } from '../../base/errors.ts';
import { classBytesMax } from '../../base/flow/size-class.ts';
import { limits } from '../../base/limits.ts';
import type { Steps } from '../../base/steps.ts';
import type { Revision } from '../../base/types.ts';
import type { RequestOp } from '../../codec/gen/etcdserverpb.ts';
import { type ReadOptions, type ReadSize, readOptions } from '../../mvcc/range.ts';
import type { View } from '../../replica/apply/state-machine.ts';
import type { Caller } from '../calls/access.ts';
import type { ServiceContext } from './context.ts';

export function hasRoom(caller: Caller | undefined, bytes: number): boolean {
  return caller?.account?.reserve(bytes) ?? true;
}

/** Waits for `bytes` of response memory. Resolves with false if the call is cancelled first. */
export async function waitForRoom(caller: Caller | undefined, bytes: number): Promise<boolean> {
  const account = caller?.account;
  if (caller === undefined || account === undefined) return true;
  if (caller.cancelled) return false;
  const stop = caller.onCancel(() => account.release());
  await account.wait(bytes).finally(stop);
  return !caller.cancelled && !account.isClosed;
}

interface ReadCall {
  /**
   * The revision that is protected from compaction while the read runs. Older revisions that a
   * transaction reads are not protected.
   */
  readonly revision: Revision;
  readonly caller: Caller | undefined;
}

/** One attempt at a read. `steps` becomes `null` if the attempt is refused response memory. */
interface Attempt<T> extends ReadSize {
  readonly view: View;
  steps: Steps<T> | null;
}

/**
 * The most memory that a read reserves on the basis of its estimated size, which may be far off.
 * Response memory is divided into size classes. This amount just lifts a long range out of the
 * class that reads of single values use, so that it does not compete with them.
 */
const FORECAST_BYTES_MAX = classBytesMax(limits.stepBytesMax) + 1;

function neededBy({ bytes, forecast }: ReadSize): number {
  return Math.max(bytes, Math.min(forecast, FORECAST_BYTES_MAX));
}

function advance<T>(attempt: Attempt<T>, caller: Caller | undefined): { value: T } | null {
  const step = attempt.steps?.next();
  if (hasRoom(caller, neededBy(attempt))) return step?.done === true ? step : null;
  attempt.steps = null;
  return null;
}

/** Runs a possibly long read. The first step runs synchronously, and completes most reads. */
export function readInSteps<T>(
  context: ServiceContext,
  call: ReadCall,
  begin: (view: View, size: ReadSize) => Steps<T>,
): T | Promise<T | EtcdError> {
  const attempt: Attempt<T> = { view: context.replica.view(), steps: null, bytes: 0, forecast: 0 };
  attempt.steps = begin(attempt.view, attempt);
  const done = advance(attempt, call.caller);
  return done === null ? continueRead(context, call, begin, attempt) : done.value;
}

/**
 * Runs the remaining steps of a read, and yields to the event loop between them. The read starts
 * over if it is refused memory, or if a snapshot is installed meanwhile.
 */
async function continueRead<T>(
  context: ServiceContext,
  call: ReadCall,
  begin: (view: View, size: ReadSize) => Steps<T>,
  attempt: Attempt<T>,
): Promise<T | EtcdError> {
  const { replica, yieldToLoop } = context;
  const { revision, caller } = call;
  const release = attempt.view.store.hold(revision);
  try {
    while (attempt.steps !== null) {
      await yieldToLoop();
      if (caller?.cancelled === true) return errors.contextCanceled;
      if (attempt.view !== replica.view()) break;
      const done = advance(attempt, caller);
      if (done !== null) return done.value;
    }
  } finally {
    release();
  }
  if (attempt.steps === null) {
    if (!(await waitForRoom(caller, neededBy(attempt)))) return errors.contextCanceled;
    await yieldToLoop();
  }
  return readInSteps(context, call, begin);
}

/** Returns the ranges whose key-value pairs may appear in the responses to `ops`. */
export function returnedBy(ops: readonly RequestOp[], reads: ReadOptions[] = []): ReadOptions[] {
  for (const { request } of ops) {
    if (request?.case === 'requestRange') {
      if (!request.value.countOnly) reads.push(request.value);
    } else if (request?.case === 'requestTxn') {
      returnedBy(request.value.failure, returnedBy(request.value.success, reads));
    } else if (request?.case === 'requestPut') {
      if (request.value.prevKv) reads.push(readOptions(request.value.key));
    } else if (request?.value.prevKv === true) {
      reads.push(readOptions(request.value.key, request.value.rangeEnd));
    }
  }
  return reads;
}

/**
 * Reserves response memory for writes that return key-value pairs. Once a write is applied, its
 * response cannot wait for memory, so the pairs are read beforehand to measure them. Most writes
 * skip that read, because their response would fit even if every value had the maximum size.
 */
export class WriteAdmission {
  readonly #context: ServiceContext;
  /** An upper bound on the total response size of the in-flight writes that reserved no memory. */
  #unreservedBytes = 0;

  constructor(context: ServiceContext) {
    this.#context = context;
  }

  run<T>(
    reads: readonly ReadOptions[],
    who: Identity,
    caller: Caller | undefined,
    propose: (who: Identity) => Promise<T>,
  ): Promise<T> {
    if (reads.length === 0 || caller?.account === undefined) return propose(who);
    caller.account.kind = 'write';
    const pairs = reads.reduce((sum, read) => sum + pairsMax(read), 0);
    const bytes = pairs * this.#context.config.maxRequestBytes;
    if (
      this.#context.responses.isTight ||
      this.#unreservedBytes + bytes > limits.unreservedWriteBytesMax
    ) {
      return this.#reserve(reads, who, caller, propose);
    }
    const proposed = propose(who);
    this.#unreservedBytes += bytes;
    const settle = (): void => {
      this.#unreservedBytes -= bytes;
    };
    proposed.then(settle, settle);
    return proposed;
  }

  #reserve<T>(
    reads: readonly ReadOptions[],
    who: Identity,
    caller: Caller,
    propose: (who: Identity) => Promise<T>,
  ): Promise<T> {
    const { access } = this.#context;
    // These reads only measure the response. Their results and errors are ignored, because the
    // outcome of the write is decided when its entry is applied.
    const measured = readInSteps(this.#context, { revision: 0, caller }, function* (view, size) {
      for (const read of reads) {
        if (access.enabled && access.auth.check(who, 'read', read.key, read.rangeEnd)) continue;
        yield* view.store.rangeSteps(read, view.store.revision, size);
      }
    });
    if (!(measured instanceof Promise)) return propose(who);
    return measured.then(async (end) => {
      if (end instanceof EtcdError) throw end;
      // Identify the caller again after the wait, because an entry is refused if users or roles
      // have changed since its caller was identified.
      return propose(await access.identify(caller));
    });
  }
}

function pairsMax({ rangeEnd, limit }: ReadOptions): number {
  if (rangeEnd === '') return 1;
  return limit > 0 ? limit : Number.POSITIVE_INFINITY;
}
