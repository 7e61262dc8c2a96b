/** Randomness: the system's for real members, a seeded sequence for tests and simulation. */

import { assert } from '../base/assert.ts';
import { hostProcess } from '../base/host.ts';
import type { Random } from '../base/ports.ts';

const TWO_32 = 0x1_0000_0000;
const GOLDEN_GAMMA = 0x9e37_79b9_7f4a_7c15n;

/** An integer in [0, n) from uniform 64-bit values, without the bias of a plain remainder. */
function belowFrom(u64: () => bigint, n: number): number {
  assert(Number.isSafeInteger(n) && n > 0, 'a random choice has at least one outcome');
  const size = BigInt(n);
  const fair = (1n << 64n) - ((1n << 64n) % size);
  for (;;) {
    const value = u64();
    if (value < fair) return Number(value % size);
  }
}

const entropy = Buffer.alloc(8);

function systemU64(): bigint {
  // Loaded on first use: it takes milliseconds, and most commands need no randomness.
  return hostProcess.getBuiltinModule('node:crypto').randomFillSync(entropy).readBigUInt64LE();
}

export const systemRandom: Random = {
  below: (n) => belowFrom(systemU64, n),
  u64: systemU64,
};

/** A reproducible generator: xoshiro128**, seeded through splitmix64. */
export function seededRandom(seed: number | bigint): Random {
  const a = splitmix(BigInt(seed), 1n);
  const b = splitmix(BigInt(seed), 2n);
  let s0 = Number(a & 0xffff_ffffn);
  let s1 = Number(a >> 32n);
  let s2 = Number(b & 0xffff_ffffn);
  let s3 = Number(b >> 32n);

  const u32 = (): number => {
    const result = Math.imul(rotate(Math.imul(s1, 5), 7), 9) >>> 0;
    const shifted = s1 << 9;
    s2 ^= s0;
    s3 ^= s1;
    s1 ^= s2;
    s0 ^= s3;
    s2 ^= shifted;
    s3 = rotate(s3, 11);
    return result;
  };
  const u64 = (): bigint => (BigInt(u32()) << 32n) | BigInt(u32());
  const below = (n: number): number => {
    if (n > TWO_32) return belowFrom(u64, n);
    assert(Number.isInteger(n) && n > 0, 'a random choice has at least one outcome');
    const fair = TWO_32 - (TWO_32 % n);
    for (;;) {
      const value = u32();
      if (value < fair) return value % n;
    }
  };
  return { below, u64 };
}

function rotate(value: number, bits: number): number {
  return (value << bits) | (value >>> (32 - bits));
}

/**
 * Returns the `step`-th output of splitmix64. Outputs 1 and 2 are never both zero, so they can seed
 * xoshiro, whose state must not be all zeros.
 */
function splitmix(seed: bigint, step: bigint): bigint {
  let z = BigInt.asUintN(64, seed + step * GOLDEN_GAMMA);
  z = BigInt.asUintN(64, (z ^ (z >> 30n)) * 0xbf58_476d_1ce4_e5b9n);
  z = BigInt.asUintN(64, (z ^ (z >> 27n)) * 0x94d0_49bb_1331_11ebn);
  return z ^ (z >> 31n);
}
