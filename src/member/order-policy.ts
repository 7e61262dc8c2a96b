/**
 * Creates the `OrderPolicy` of a member from its settings. The policy adds seeded scheduling
 * jitter: it varies the order of calls, responses and events wherever etcd guarantees none, so that
 * tests notice a client that depends on one. A member that keeps a fixed order has no policy.
 */

import { OrderPolicy } from '../base/order-policy.ts';
import type { Clock } from '../base/ports.ts';
import { behaviorOf } from '../config/behavior.ts';
import type { Settings } from '../config/flags.ts';
import { seededRandom } from '../platform/random.ts';

export function orderPolicyOf(config: Settings, clock: Clock): OrderPolicy | undefined {
  if (behaviorOf(config).keepsOrder) return undefined;
  return new OrderPolicy(clock, (topic) => {
    // All members of a cluster get the same seed, but must not make the same random choices. The
    // member's name is therefore mixed into the seed, along with the kind of choice (`topic`).
    const salt = Buffer.from(`${config.name}/${topic}`);
    const mix = (seed: bigint, byte: number): bigint => seed * 257n + BigInt(byte);
    return seededRandom(salt.reduce(mix, BigInt(config.extOrderSeed)));
  });
}
