/** Decides who may use a lease. A lease has no owner, so only the permissions on its keys matter. */

import type { EtcdError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Steps } from '../base/steps.ts';
import type { Key } from '../base/types.ts';
import type { AuthStore } from './auth-store.ts';
import type { Identity } from './identity.ts';
import type { Access } from './permissions.ts';

/** Leases with their keys. `null` stands for a missing lease, which anyone may ask for. */
export type Leases = Iterable<{ readonly keys: Iterable<Key> } | null>;

/** Returns the error for the first key of `leases` on which `who` lacks `access`, or `null`. */
export function* checkLeaseKeys(
  auth: Pick<AuthStore, 'check'>,
  who: Identity,
  access: Access,
  leases: Leases,
): Steps<EtcdError | null> {
  let count = 0;
  for (const lease of leases) {
    for (const key of lease?.keys ?? []) {
      const refused = auth.check(who, access, key);
      if (refused !== null) return refused;
      if (++count % limits.stepKeysMax === 0) yield;
    }
  }
  return null;
}
