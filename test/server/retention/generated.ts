// Seeded values and unrelated allocation, and the limit that retained buffers are held to.
import type { Random } from '../../../src/base/ports.ts';

export const SEED = Number(process.env['SEED'] ?? 1);
/** Buffers may take this many times what the budgets count. */
export const FACTOR = 2;

/** Mostly short, and otherwise around 4 KiB, or the 32 KiB up to which Node pools buffers. */
export function valueSize(random: Random, step: number): number {
  if (step % 10 !== 0) return 1 + random.below(300);
  const limit = step % 50 === 0 ? 32 * 1024 : 4 * 1024;
  const distance = 200 + random.below(200);
  return step % 20 === 0 ? limit + distance : limit - distance;
}

/** Fills the current slab of Node's pool with garbage, as a busy member does between two writes. */
export function allocateUnrelated(): void {
  for (let i = 0; i < 4; i++) Buffer.allocUnsafe(Buffer.poolSize / 4);
}
