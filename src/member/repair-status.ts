/** What the client ports serve during a repair: failing health checks, liveness and metrics. */

import { createServer, type Server } from 'node:http';
import { Code } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { CONTENT_TYPE } from '../metrics/exposition.ts';
import { STORAGE_DAMAGED } from '../server/http/health.ts';

const REASON = 'etcdserver: member is repairing its storage';

export function createRepairStatus(renderMetrics: () => Promise<string>): Server {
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
      // A liveness probe that restarted the process would only make the repair begin again.
      send(200, 'text/plain; charset=utf-8', 'ok\n');
    } else if (path === '/health') fail({ health: 'false', reason: STORAGE_DAMAGED });
    else fail({ error: REASON, code: Code.UNAVAILABLE, message: REASON });
  });
}
