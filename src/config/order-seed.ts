/** The seed with which members that behave as etcd 3.7 vary the order of calls and events. */

import type { Random } from '../base/ports.ts';
import { ValueError } from '../base/value-error.ts';

const VARIABLE = 'ETCD_NODE_ORDER_SEED';
export const ORDER_SEED_MAX = 2 ** 32 - 1;

/** Returns the given seed, or else that of the environment, or else a random one. */
export function chooseOrderSeed(
  given: number | undefined,
  env: Readonly<Record<string, string | undefined>>,
  random: Random,
): number {
  if (given !== undefined) return parseSeed('option orderSeed', String(given));
  const text = env[VARIABLE] ?? '';
  return text === '' ? 1 + random.below(999_999) : parseSeed(VARIABLE, text);
}

function parseSeed(source: string, text: string): number {
  if (/^\d+$/.test(text) && Number(text) <= ORDER_SEED_MAX) return Number(text);
  throw new ValueError(`${source} must be a whole number from 0 to ${ORDER_SEED_MAX}, not ${text}`);
}

/** Returns a hint on rerunning a test with the same order of calls, or '' without a seed. */
export function orderSeedLine(seed: number | null): string {
  if (seed === null) return '';
  return `etcd varied the order of calls and events. To repeat its choices, set ${VARIABLE}=${seed}\n`;
}
