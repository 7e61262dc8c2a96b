/**
 * Responds to `/v2/` requests when --enable-v2 is off. The body explains how to fix the
 * configuration, because Patroni prints it.
 */

import type { Log } from '../../log/log.ts';
import type { V2Api } from '../../server/http/http.ts';
import { respondText } from './call.ts';

const ADVICE =
  'the v2 API is off: start etcd with --enable-v2, or use the v3 API ' +
  '(in Patroni, rename the etcd: section to etcd3:)';

export function disabledV2Api(log: Log): V2Api {
  let isLogged = false;
  return {
    close() {},
    serve(exchange) {
      if (!isLogged)
        log.warn(`refused a v2 request; ${ADVICE}`, { 'remote-addr': exchange.client.peer });
      isLogged = true;
      respondText(exchange, 404, `404 page not found; ${ADVICE}`);
    },
  };
}
