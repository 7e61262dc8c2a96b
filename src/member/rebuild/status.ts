/**
 * The HTTP server that answers on the client ports while the member rebuilds its backend or joins
 * its cluster. `/metrics` and `/livez` work as usual. `/health` and all other paths return 503,
 * and Patroni is sent on to another member.
 */

import { createServer, type Server } from 'node:http';
import { Code } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { CONTENT_TYPE } from '../../metrics/prom-registry.ts';
import { STORAGE_DAMAGED } from '../../server/http/health.ts';
import { versionText } from '../../server/http/http.ts';
import { isPatroni, turnPatroniAway, versionForPatroni } from '../../server/http/patroni.ts';

const REPAIRING = { error: 'etcdserver: member is repairing its storage', reason: STORAGE_DAMAGED };
const JOINING = { error: 'etcdserver: member is joining its cluster', reason: 'JOINING' };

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
    else if (!isPatroni(request)) fail({ error, code: Code.UNAVAILABLE, message: error });
    // A Patroni that starts with `use_proxies` exits if it cannot read the version.
    else if (path === '/version') send(200, 'application/json', versionText(versionForPatroni('')));
    else turnPatroniAway({ request, response }, error);
  });
}
