/**
 * The HTTP server that answers on the client ports while the member rebuilds its backend or joins
 * its cluster. `/metrics` and `/livez` work as usual. `/health` and all other paths return 503,
 * except that an older Patroni's calls are disconnected.
 */

import { createServer, type IncomingMessage, type Server } from 'node:http';
import { Code } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { isOlder, patroniVersionOf } from '../../base/patroni-version.ts';
import { CONTENT_TYPE } from '../../metrics/prom-registry.ts';
import { STORAGE_DAMAGED } from '../../server/http/health.ts';
import { isPatroniCall } from '../../server/http/patroni-on-learner.ts';

const REPAIRING = { error: 'etcdserver: member is repairing its storage', reason: STORAGE_DAMAGED };
const JOINING = { error: 'etcdserver: member is joining its cluster', reason: 'JOINING' };

/**
 * Whether the caller may be a Patroni that retries a 503 on the same member until it demotes its
 * primary. 4.1.5 is known to move on, and needs the 503 behind an HTTP proxy, which would turn a
 * closed connection into a 502.
 */
const wouldRetryHere = (request: IncomingMessage): boolean =>
  isPatroniCall(request) && isOlder(patroniVersionOf(request.headers['user-agent']) ?? '', '4.1.5');

export function createRepairStatus(renderMetrics: () => Promise<string>, why?: 'joining'): Server {
  const { error, reason } = why === 'joining' ? JOINING : REPAIRING;
  const options = { headersTimeout: limits.httpHeadersTimeoutMs };
  return createServer(options, (request, response) => {
    const send = (status: number, type: string, body: string): void => {
      response.writeHead(status, { Connection: 'close', 'Content-Type': type }).end(body);
    };
    const fail = (body: object): void => send(503, 'application/json', `${JSON.stringify(body)}\n`);
    const path = request.url?.split('?')[0];
    if (path === '/metrics') {
      renderMetrics().then(
        (text) => send(200, CONTENT_TYPE, text),
        () => response.destroy(),
      );
    } else if (path === '/livez') {
      // Report the process as alive. If a failed liveness probe restarted it, the member would only
      // have to begin its repair or its join again.
      send(200, 'text/plain; charset=utf-8', 'ok\n');
    } else if (path === '/health') fail({ health: 'false', reason });
    else if (wouldRetryHere(request)) response.destroy();
    else fail({ error, code: Code.UNAVAILABLE, message: error });
  });
}
