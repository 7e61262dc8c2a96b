/**
 * Recognizes a Patroni that lists the members before it logs in, and does not log in again when the
 * renewal of its lease is refused. With etcd's errors, it would not start, or would demote its
 * primary for good (compat.md, A62).
 *
 * Safety: anyone can send Patroni's User-Agent, so it must neither change anything nor show more
 * than the client URLs.
 */

import { errors } from '../../base/errors.ts';
import { needsOlderEtcd, patroniVersionOf } from '../../base/patroni-version.ts';
import { behaviorOf } from '../../config/behavior.ts';
import type { Settings } from '../../config/flags.ts';
import type { Caller } from '../calls/access.ts';

type Config = Pick<Settings, 'extBehaveAs'>;

const CURED_BY_LOGIN: readonly unknown[] = [
  errors.userEmpty,
  errors.invalidAuthToken,
  errors.authOldRevision,
];

export function isOldPatroni(config: Config, caller: Caller | undefined): boolean {
  if (!caller?.overGateway || !behaviorOf(config).hasLenientGateway) return false;
  const version = patroniVersionOf(caller.metadata('grpcgateway-user-agent'));
  return version !== null && needsOlderEtcd(version);
}

/** Whether `error` only means that such a Patroni has no valid token. */
export function oldPatroniLacksLogin(
  config: Config,
  caller: Caller | undefined,
  error: unknown,
): boolean {
  return CURED_BY_LOGIN.includes(error) && isOldPatroni(config, caller);
}
