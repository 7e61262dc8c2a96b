/** Auth for simulated members. Password hashes are fake: bcrypt needs threads and random salts. */

import { SimpleTokens } from '../../auth/simple-tokens.ts';
import type { Random } from '../../base/ports.ts';
import type { AuthProviders } from '../../member/auth-providers.ts';

export function simulatedAuth(random: Random, ttlSeconds: number, nowMs: number): AuthProviders {
  const hashNow = (password: string): string => `hash of ${password}`;
  return {
    tokens: new SimpleTokens({ random, ttlSeconds, nowMs }),
    passwords: {
      hashNow,
      hash: async (password) => hashNow(password),
      matches: async (password, hash) => hash === hashNow(password),
      close: async () => {},
    },
  };
}
