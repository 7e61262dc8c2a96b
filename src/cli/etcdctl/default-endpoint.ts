/** Keeps a command that was meant for another cluster away from the default endpoint. */

import { DISTANCE_MAX, distance } from '../../base/spelling.ts';
import { CommandError, Exit } from '../commands/command.ts';

const ENDPOINTS = 'ETCDCTL_ENDPOINTS';
const DISCOVERY = 'ETCDCTL_DISCOVERY_SRV';
const DEFAULT = /^(https?:\/\/)?(127\.0\.0\.1|localhost|0\.0\.0\.0|\[::1\]):2379\/?$/;

/**
 * Throws if a variable that is not read seems meant to choose the cluster. Call it when nothing
 * else has chosen one.
 */
export function checkDefaultIsMeant(environment: NodeJS.ProcessEnv): void {
  for (const [name, value = ''] of Object.entries(environment)) {
    // Only the v2 commands read ETCDCTL_PEERS.
    const meant =
      name === 'ETCDCTL_PEERS'
        ? ENDPOINTS
        : [ENDPOINTS, DISCOVERY].find((one) => isTypo(name, one));
    if (meant === undefined || value === '') continue;
    if (value.split(',').some((endpoint) => DEFAULT.test(endpoint.trim()))) continue;
    const cause = `${name} is not read, so this command would go to 127.0.0.1:2379`;
    throw new CommandError(Exit.BAD_ARGS, `${cause}: rename it to ${meant}, or give --endpoints`);
  }
}

/** A numbered or extended name, such as `ETCDCTL_ENDPOINTS_B`, was chosen on purpose. */
function isTypo(name: string, meant: string): boolean {
  if (name.includes(meant) || /\d/.test(name)) return false;
  return distance(name.toUpperCase(), meant) <= DISTANCE_MAX;
}
