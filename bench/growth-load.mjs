// The loads of growth.mjs, on a store of `size` small keys: filling it in transactions, and reading
// and overwriting all over it.
// Checked: every transaction succeeds as a whole and has a revision of its own, a range brings
// exactly the stored bytes, and what was acknowledged last is read back.
// It refuses to know which servers there are, and how large they become.

import { setTimeout as sleep } from 'node:timers/promises';
import {
  benchKey,
  benchValue,
  closeAll,
  closedLoop,
  each,
  openConnections,
  RevisionSet,
  request,
  storedKeys,
} from './grpc-load.mjs';
import { Samples } from './run.mjs';
import { Call } from './wire/http2.mjs';
import {
  answerRevision,
  PUT,
  putRequest,
  putsRequest,
  RANGE,
  rangeAnswer,
  rangeRequest,
  TXN,
  txnAnswer,
} from './wire/messages.mjs';

/** @typedef {import('./run.mjs').Run} Run */
/** @typedef {import('./wire/http2.mjs').Http2Connection} Http2Connection */

export const TXN_PUTS = 1000;
const FILL_IN_FLIGHT = 8;
const DIGITS = 10;
const SMALL_VALUE_BYTES = 16;
const PROBE_MS = 5;

/** @param {Run} run */
function valueBytesOf(run) {
  return run.options.valueBytes || SMALL_VALUE_BYTES;
}

/** The requests of a filling differ in digits alone, which are written into one that is there. */
class FillRequest {
  #valueBytes;
  #message;
  /** Where the digits of each put are: those of the key, and the value. */
  #places;

  /** @param {number} valueBytes */
  constructor(valueBytes) {
    this.#valueBytes = valueBytes;
    const value = benchValue(0, valueBytes);
    this.#message = putsRequest(
      Array.from({ length: TXN_PUTS }, () => putRequest({ key: benchKey(0), value })),
    );
    const length = this.#message.length / TXN_PUTS;
    const valueAt = length - valueBytes;
    // Its tag and its length are in between.
    const digitsAt = valueAt - (valueBytes < 128 ? 2 : 3) - DIGITS;
    this.#places = Array.from({ length: TXN_PUTS }, (_, i) => ({
      key: i * length + digitsAt,
      value: i * length + valueAt,
    }));
  }

  /**
   * Valid until the next call.
   * @param {number} first
   */
  from(first) {
    for (const [i, { key, value }] of this.#places.entries()) {
      let rest = first + i;
      for (let digit = DIGITS - 1; digit >= 0; digit--) {
        const octet = 48 + (rest % 10);
        rest = Math.floor(rest / 10);
        this.#message[key + digit] = octet;
        for (let at = digit; at < this.#valueBytes; at += DIGITS) this.#message[value + at] = octet;
      }
    }
    return this.#message;
  }
}

/**
 * Puts the keys from `from` to `size`, while one client reads a key every few milliseconds: its
 * latencies are in `meanwhile`.
 * @param {Run} run
 */
export async function fillInTransactions(run) {
  const { from = 0, size = 0 } = run.options;
  const [connection, reader] = await openConnections(run, 2);
  const revisions = new RevisionSet();
  const message = new FillRequest(valueBytesOf(run));
  let next = from;
  let filling = true;
  const slot = () => {
    let startedAt = 0;
    const call = new Call(
      (buffer, start, end) => {
        const { revision, succeeded, responses } = txnAnswer(buffer, start, end);
        if (!succeeded || responses !== TXN_PUTS) run.fault('wrong', `${responses} puts made`);
        if (!revisions.add(revision)) run.fault('wrong', `revision ${revision} given twice`);
      },
      () => {
        if (call.status === 0) run.completed(startedAt, TXN_PUTS);
        else run.fault('error', `status ${call.status} ${call.statusMessage}`);
        send();
      },
    );
    const send = () => {
      if (next >= size || run.stopping) {
        run.slotStopped();
        return;
      }
      startedAt = performance.now();
      connection.unary(call, TXN, Buffer.from(message.from(next)));
      next += TXN_PUTS;
    };
    run.slotStarted();
    send();
  };
  const reads = new Samples();
  const reading = (async () => {
    while (filling) {
      const startedAt = performance.now();
      await request(reader, RANGE, rangeRequest({ key: benchKey(0) }), rangeAnswer);
      reads.add(performance.now() - startedAt);
      await sleep(PROBE_MS);
    }
  })();
  const result = await run.measure(() => {
    for (let i = 0; i < FILL_IN_FLIGHT; i++) slot();
  });
  filling = false;
  await reading;
  const stored = await storedKeys(connection);
  if (stored !== size) run.fault('wrong', `${size} keys put, ${stored} stored`);
  closeAll([connection, reader]);
  return { ...result, meanwhile: reads.summary() };
}

/** @param {number} below */
function randomPlaces(below) {
  let seed = 1;
  return () => {
    seed = (Math.imul(seed, 1_103_515_245) + 12_345) >>> 0;
    return Math.floor((seed / 2 ** 32) * below);
  };
}

/**
 * Overwrites keys anywhere in the store with what they hold.
 * @param {Run} run
 * @param {{ connections: number, streams: number }} shape
 */
export async function putAnywhere(run, shape) {
  const { size = 0 } = run.options;
  const revisions = new RevisionSet();
  const place = randomPlaces(size);
  /** @type {{ index: number, revision: number }[]} The last acknowledged put of each slot. */
  const last = [];
  const { connections, result } = await closedLoop(run, shape, () => {
    const mine = { index: 0, revision: 0 };
    let index = 0;
    last.push(mine);
    return {
      path: PUT,
      next: () => {
        index = place();
        return putRequest({ key: benchKey(index), value: benchValue(index, valueBytesOf(run)) });
      },
      check: (buffer, start, end) => {
        const revision = answerRevision(buffer, start, end);
        if (revision <= mine.revision) return `revision ${revision} after ${mine.revision}`;
        mine.index = index;
        mine.revision = revision;
        return revisions.add(revision) ? null : `revision ${revision} given twice`;
      },
    };
  });
  await each(last.length, async (slot) => {
    const { index, revision } = last[slot];
    const message = rangeRequest({ key: benchKey(index) });
    const [kv] = (await request(connections[0], RANGE, message, rangeAnswer)).kvs;
    // Another slot may have put the same key since.
    const isSame = kv?.value === benchValue(index, valueBytesOf(run));
    if (!isSame || kv.modRevision < revision)
      run.fault('wrong', `${kv?.key} acknowledged at ${revision} is not there`);
  });
  closeAll(connections);
  return result;
}

/**
 * Linearizable ranges of `keys` neighbours anywhere in the store.
 * @param {Run} run
 * @param {{ connections: number, streams: number, keys: number }} shape
 */
export async function rangeAnywhere(run, shape) {
  const { size = 0 } = run.options;
  const { keys } = shape;
  const place = randomPlaces(size - keys + 1);
  const { connections, result } = await closedLoop(run, shape, () => {
    let from = 0;
    return {
      path: RANGE,
      next: () => {
        from = place();
        const key = benchKey(from);
        return rangeRequest(keys === 1 ? { key } : { key, rangeEnd: benchKey(from + keys) });
      },
      check: (buffer, start, end) => {
        const { kvs, count } = rangeAnswer(buffer, start, end);
        if (count !== keys || kvs.length !== keys) return `${kvs.length} keys, count ${count}`;
        const wrong = kvs.findIndex(
          ({ key, value }, i) =>
            key !== benchKey(from + i) || value !== benchValue(from + i, valueBytesOf(run)),
        );
        return wrong < 0 ? null : `key ${wrong} from ${from} is ${kvs[wrong].key}`;
      },
    };
  });
  closeAll(connections);
  return result;
}
