/**
 * Suggests `--ext-old-patroni` when a Patroni that needs it calls. Such a Patroni can run for
 * months before its token is refused, so it is recognized by its User-Agent, not by a refusal.
 */

import { needsOlderEtcd, patroniVersionOf } from '../../base/patroni-version.ts';
import { type Caller, tokenOf } from '../calls/access.ts';
import type { ServiceContext } from './context.ts';

/** Returns a function that looks at a caller, and warns at most once. */
export function oldPatroniHint(
  context: Pick<ServiceContext, 'config' | 'access' | 'log'>,
): (caller: Caller | undefined) => void {
  const { config, access, log } = context;
  let hasWarned = false;
  return (caller) => {
    if (hasWarned || !caller?.overGateway || !access.enabled || config.extOldPatroni) return;
    // A login by certificate has no token that could expire.
    if (caller.commonName !== '' && tokenOf(caller) === null) return;
    const version = patroniVersionOf(caller.metadata('grpcgateway-user-agent'));
    if (version === null || !needsOlderEtcd(version)) return;
    hasWarned = true;
    log.warn('this Patroni needs --ext-old-patroni on every member', {
      'patroni-version': version,
      'remote-addr': caller.address,
      advice:
        'it does not log in to list the members or to renew its lease, so it may not start, and ' +
        'demotes its primary when a member fails. Upgrade it, or set that flag, which opens ' +
        'both calls to all clients of the JSON API',
    });
  };
}
