/** Fills stores as long use does. The contents are the same on every side and in every round. */

import { keyOf } from '../../src/client/kv/pairs.ts';
import { op } from '../../src/client/kv/txn.ts';
import { unaryMethods } from '../../src/client/rpc.ts';
import type { Member } from '../cluster.ts';
import { inParallel } from '../processes.ts';

/** The range of all keys but `RARE`. */
export const OBJECTS = { key: keyOf('/r/'), rangeEnd: keyOf('/r0') };
/** The key that a quiet watch waits for. */
export const RARE = { key: keyOf('rare') };
/** Each revision has this many puts, so that filling the larger stores takes only minutes. */
export const TXN_PUTS = 20;
const TXNS_IN_FLIGHT = 16;
const UPDATE_ROUNDS = 5;

/** A permutation of the 32-bit numbers. */
function scrambled(index: number): number {
  const round = (value: number): number => Math.imul(value ^ (value >>> 16), 0x45d9f3b);
  const value = round(round(index));
  return (value ^ (value >>> 16)) >>> 0;
}

const FIELDS = ['state', 'conn_url', 'namespace', 'resourceVersion', 'lastTransitionTime', 'uid'];
/** Values are pieces of this JSON-like text, which compresses to about a half. */
const TEXT = Buffer.from(
  Array.from({ length: 150_000 }, (_, i) => {
    const random = scrambled(i);
    return `"${FIELDS[random % FIELDS.length]}":"${random.toString(36)}",`;
  }).join(''),
);

export function orderedKey(index: number): string {
  return `/r/objects/default/item-${index.toString(16).padStart(8, '0')}`;
}

export function randomKey(index: number): string {
  return orderedKey(scrambled(index));
}

export function write(
  { connection }: Member,
  puts: number,
  valueBytes: number,
  keyAt: (index: number) => string,
): Promise<void> {
  return inParallel(Math.ceil(puts / TXN_PUTS), TXNS_IN_FLIGHT, (txn) => {
    const first = txn * TXN_PUTS;
    const length = Math.min(TXN_PUTS, puts - first);
    // A transaction may put a key only once.
    const keys = new Set(Array.from({ length }, (_, i) => keyAt(first + i)));
    const success = [...keys].map((key, i) => {
      const at = scrambled(first + i) % (TEXT.length - valueBytes);
      return op.put(key, TEXT.subarray(at, at + valueBytes)).request;
    });
    return connection.call(unaryMethods.txn, { success });
  });
}

/** Puts `RARE`, and returns that revision. */
export async function putRare({ connection }: Member): Promise<number> {
  return (await connection.call(unaryMethods.put, RARE)).header?.revision ?? 0;
}

/** Compacts at a new revision, and returns it. */
export async function compact(member: Member): Promise<number> {
  const revision = await putRare(member);
  await member.connection.call(unaryMethods.compact, { revision, physical: true });
  return revision;
}

/**
 * Creates keys in random order, and then makes as many random updates, with compactions between
 * them. The last fifth of the updates stays in the history, whose first revision is returned.
 */
export async function age(member: Member, keys: number, valueBytes: number): Promise<number> {
  await write(member, keys, valueBytes, randomKey);
  let compacted = 0;
  for (let round = 1; round <= UPDATE_ROUNDS; round++) {
    if (round > 1) compacted = await compact(member);
    const keyAt = (index: number): string => randomKey(scrambled(round * keys + index) % keys);
    await write(member, Math.ceil(keys / UPDATE_ROUNDS), valueBytes, keyAt);
  }
  return compacted + 1;
}
