/** Creates the `OrderPolicy` of a member from its settings. */

import { OrderPolicy } from '../base/order-policy.ts';
import type { Clock } from '../base/ports.ts';
import { behaviorOf } from '../config/behavior.ts';
import type { Settings } from '../config/flags.ts';
import { seededRandom } from '../platform/random.ts';

export function orderPolicyOf(config: Settings, clock: Clock): OrderPolicy | undefined {
  if (behaviorOf(config).keepsOrder) return undefined;
  return new OrderPolicy(clock, (topic) => {
    // The members of a cluster share the seed, but must not make the same choices.
    const salt = Buffer.from(`${config.name}/${topic}`);
    const mix = (seed: bigint, byte: number): bigint => seed * 257n + BigInt(byte);
    return seededRandom(salt.reduce(mix, BigInt(config.extOrderSeed)));
  });
}
