/** A member's token provider and password hasher. */

import type { Passwords, TokenProvider } from '../auth/token-provider.ts';
import type { Clock } from '../base/ports.ts';
import type { Settings } from '../config/flags.ts';
import { openTokenProvider } from '../credentials/auth-token.ts';
import { BcryptPasswords } from '../credentials/passwords.ts';
import type { Log } from '../log/log.ts';
import { systemRandom } from '../platform/random.ts';

export interface AuthProviders {
  readonly tokens: TokenProvider;
  readonly passwords: Passwords;
}

/** Creates the token provider and password hasher. Throws `ValueError` for a bad `--auth-token`. */
export function openAuth(config: Settings, clock: Clock, log: Log): AuthProviders {
  const { authToken, authTokenTtl, bcryptCost: cost } = config;
  return {
    tokens: openTokenProvider({ authToken, authTokenTtl, random: systemRandom, clock, log }),
    passwords: new BcryptPasswords({ cost, log }),
  };
}
