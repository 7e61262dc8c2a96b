/** The responses that Patroni needs from a member which is not yet, or no longer, able to serve. */

import { Code } from '../../base/errors.ts';
import { leavesUnavailableMember, patroniVersionOf } from '../../base/patroni-version.ts';
import type { Exchange, HttpRequest } from './http-exchange.ts';

export function isPatroni({ headers }: Pick<HttpRequest, 'headers'>): boolean {
  return patroniVersionOf(headers['user-agent']) !== null;
}

/**
 * The cluster version to tell Patroni. It is 3.0.0 until every initial member has run, and for some
 * seconds more. Patroni would then neither log in nor watch, and would exit if it had to log in.
 * 3.4 is the oldest release that can be in a cluster with this server (compat.md, A55).
 */
export function versionForPatroni(clusterVersion: string): string {
  return clusterVersion === '' || clusterVersion === '3.0.0' ? '3.4.0' : clusterVersion;
}

/**
 * Makes Patroni repeat its request on another member, and closes the connection.
 *
 * An older Patroni, and any with an `etcd:` section, stays with a member that responds with 503 until
 * it demotes its primary, and leaves only if the connection fails. But an HTTP proxy turns a
 * connection that closes without a response into a 502, which no Patroni repeats. So these get a 503
 * that lacks its last chunk, which proxies pass on as a failed connection.
 */
export function turnPatroniAway(
  { request, response }: Pick<Exchange, 'request' | 'response'>,
  error: string,
): void {
  if (response.destroyed || response.headersSent) return void response.destroy();
  const body = `${JSON.stringify({ error, code: Code.UNAVAILABLE, message: error })}\n`;
  const version = patroniVersionOf(request.headers['user-agent']) ?? '';
  const whole = ['Connection', 'close', 'Content-Length', `${body.length}`];
  const leaves = leavesUnavailableMember(version) && !request.url?.startsWith('/v2/');
  response.writeHead(503, ['Content-Type', 'application/json', ...(leaves ? whole : [])]);
  response.write(body, () => response.destroy());
}
