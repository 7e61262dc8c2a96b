/** Loads that the runner sends itself: filling a store, and puts at a steady rate. */

import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { keyOf } from '../src/client/kv/pairs.ts';
import { op } from '../src/client/kv/txn.ts';
import { unaryMethods } from '../src/client/rpc.ts';
import type { Member } from './cluster.ts';
import { elapsedMs, inParallel } from './processes.ts';
import { check } from './row.ts';

const TXN_PUTS = 100;
const TXNS_IN_FLIGHT = 16;
const PUT_INTERVAL_MS = 2;
const PUTS_IN_FLIGHT_MAX = 2000;

/** Writes new keys in order, a thousand to a prefix, and checks their number. */
export async function fill(member: Member, keys: number, valueBytes: number): Promise<void> {
  const value = randomBytes(valueBytes);
  await inParallel(Math.ceil(keys / TXN_PUTS), TXNS_IN_FLIGHT, (txn) => {
    const length = Math.min(TXN_PUTS, keys - txn * TXN_PUTS);
    const success = Array.from({ length }, (_, i) => {
      const digits = String(txn * TXN_PUTS + i).padStart(9, '0');
      return op.put(`fill/${digits.slice(0, 6)}/${digits.slice(6)}`, value).request;
    });
    return member.connection.call(unaryMethods.txn, { success });
  });
  check('keys', (await member.state()).keys - 1, keys);
}

/**
 * The latencies of puts that are sent about every 2 ms while `work` runs. A put does not wait for
 * the one before, so a stall shows in all that it delays.
 */
export async function putsDuring(member: Member, work: Promise<unknown>): Promise<number[]> {
  const request = { key: keyOf('paced'), value: Buffer.alloc(64) };
  const put = (): Promise<unknown> => member.connection.call(unaryMethods.put, request);
  const latencies: number[] = [];
  const puts: Promise<unknown>[] = [];
  let isOver = false;
  const end = (): void => {
    isOver = true;
  };
  work.then(end, end);
  do {
    if (puts.length - latencies.length < PUTS_IN_FLIGHT_MAX) {
      const sent = elapsedMs(put).then((ms) => latencies.push(ms));
      sent.catch(end);
      puts.push(sent);
    }
    await sleep(PUT_INTERVAL_MS);
  } while (!isOver);
  await Promise.all([work, ...puts]);
  return latencies;
}
